/** `make test SUITE=services`: the address of a service on every kind of network, and with faults. */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { runBlocking } from "../../../src/base/steps.ts"
import { allConnections, deleteConnections, type TrackedConnection } from "../../../src/kernel/firewall/conntrack.ts"
import { bareIp } from "../../../src/model/addresses/ip.ts"
import { addressesOf } from "../../../src/model/endpoints/endpoint.ts"
import type { KernelView } from "../../../src/model/kernel/kernel-view.ts"
import type { ServiceView } from "../../../src/model/services/service.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { ROOT } from "../../support/environment.ts"
import { inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { namespaceText, ServicePeer, type Target, targetsOf } from "../../support/service-peer.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"

setDefaultTimeout(120_000)
const DUAL = "--subnet 10.65.10.0/24 --subnet fd00:65::/64"
const PORTS = "--port 80:8080 --port 80:8080/udp"
const REFUSED = "ECONNREFUSED"
const CONNECT_AND_RESET = `import socket, struct
with socket.create_connection(("10.65.10.254", 80), 5, ("", 20000)) as flow:
    flow.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))`
const isUdp = ([, , protocol]: Target) => protocol === "udp"
const names = (answers: string[]) => answers.map((answer) => answer.split(" ")[0])

describeAsRoot("the address of a service", () => {
  let cluster: TestCluster
  /** The server. */
  let two: TestNode
  let one: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
  })
  afterAll(() => cluster.close())

  const kernelOf = (net: string) => one.get<{ kernel: KernelView }>(`networks/${net}?kernel=true`).kernel
  const vipsOf = (net: string) => {
    const { vip, vip6 } = two.get<ServiceView>(`services/${net}`)
    return [...new Set([vip, vip6 ?? vip])]
  }

  /** A network and a service of this name, with the client and one member on n1, and one member on n2. */
  async function setUp(net: string, options = DUAL, remote = "") {
    one.ovl(`network create ${net} ${options}`)
    const client = await ServicePeer.run(one, `${net}-client`, `--network ${net}`)
    const a = await ServicePeer.run(one, `${net}-a`, `--network ${net} --alias ${net}`, [8080, 8081])
    const b = await ServicePeer.run(two, `${net}-b`, `--network ${net} --alias ${net} ${remote}`, [8080, 8081])
    const before = namespaceText(one, net)
    two.ovl(`service create ${net} --network ${net} ${PORTS} --check none`)
    const inside = (script: string) => one.machine.run(["ip", "netns", "exec", one.hidden(net), "sh", "-ec", script])
    return { client, a, b, before, inside, targets: targetsOf(vipsOf(net)) }
  }

  async function expectBalanced(client: ServicePeer, targets: Target[], members: ServicePeer[]): Promise<void> {
    for (const target of targets)
      expect([target, names(await client.ask(target, members.length))]).toEqual([
        target,
        members.map(({ name }) => name).sort(),
      ])
  }

  test.each([
    ["four", "--subnet 10.65.10.0/24", ""],
    ["six", "--subnet fd00:65::/64", ""],
    ["multicast", `${DUAL} --multicast`, ""],
    ["secure", `${DUAL} --secure`, ""],
    ["bare", `${DUAL} --gateway none`, ""],
    ["segment", `${DUAL} --gateway none --multicast --allow-spoof`, ""],
    ["subnets", `${DUAL} --subnet 10.65.11.0/24 --subnet fd00:66::/64`, "--ip 10.65.11.7 --ip6 fd00:66::7"],
  ])("works on the network %s, and leaves nothing behind", async (net, options, remote) => {
    const { client, a, b, before, targets } = await setUp(net, options, remote)
    inNetns(one, `ovl-${client.name}`, "sysctl -w net.ipv4.conf.all.rp_filter=1")
    for (const each of [client, a, b]) await expectBalanced(each, targets, [a, b])
    for (const target of targets.filter(isUdp))
      expect(names(await client.ask(target, 2, 5_000))).toEqual([a.name, b.name])
    for (const target of targetsOf(vipsOf(net), 81))
      expect(await client.ask(target, 20)).toEqual(Array(20).fill(REFUSED))
    expect(kernelOf(net).rows.filter(({ state }) => state !== "ok")).toEqual([])
    two.ovl(`service rm ${net}`)
    expect(namespaceText(one, net)).toBe(before)
    expect(one.status().kernel).toMatchObject({ inSync: true, repairs: 0 })
    two.ovl(`network rm --force ${net}`)
  })

  test("two networks have the same address, and a port does not get its own broadcasts back", async () => {
    const red = await setUp("red")
    const green = await setUp("green", `${DUAL} --multicast`)
    expect(red.targets).toEqual(green.targets)
    for (const { client, a, b, targets } of [red, green]) {
      const received = () => inNetns(one, `ovl-${a.name}`, "nft list table netdev probe").match(/packets (\d+)/g)
      const own = one.endpoint(a.name).mac
      const chain = `chain in { type filter hook ingress device eth0 priority 0; ether saddr ${own} counter; }`
      one.machine.run(`ip netns exec ovl-${a.name} nft -f -`, { input: `table netdev probe { ${chain}\n}` })
      // Its requests for the client's MAC are broadcasts.
      inNetns(one, `ovl-${a.name}`, `ping -c1 -W5 ${one.endpoint(client.name).ip!.split("/")[0]}`)
      expect(received()).toEqual(["packets 0"])
      await expectBalanced(a, targets, [a, b])
      expect(received()).not.toEqual(["packets 0"])
    }
  })

  test("the first service and the last leave the flows between members alone", async () => {
    const { client, a, b } = await setUp("calm", `${DUAL} --multicast`)
    const toMembers = [a, b].flatMap(({ name }) => targetsOf(addressesOf(one.endpoint(name)).map(bareIp), 8080))
    const exchange = await client.open(toMembers)
    for (const change of ["rm calm", `create calm --network calm ${PORTS} --check none`, "rm calm"]) {
      two.ovl(`service ${change}`)
      expect(await exchange()).toEqual([a, b].flatMap(({ name }) => Array(4).fill(name)))
    }
  })

  test.each([
    ["strict", ""],
    ["lax", "--allow-spoof --multicast"],
    ["routed", "--router 10.65.10.200"],
  ])("on the network %s the gateway forwards nothing, and a client's mark chooses no member", async (net, options) => {
    const { a, b, targets, inside } = await setUp(net, `${DUAL} ${options}`)
    const client = await ServicePeer.run(one, `${net}-own`, `--network ${net} --ip 10.65.10.200`)
    const asClient = (script: string) => one.machine.sh(`ip netns exec ovl-${client.name} sh -ec '${script}'`)
    asClient(`nft "table inet own { chain out { type filter hook output priority 0; meta mark set 1; }; }"`)
    await expectBalanced(client, targets, [a, b])
    asClient("ping -c1 -W5 10.65.10.1; ip route add 10.65.10.3 via 10.65.10.1; ip route add 10.9.9.9 via 10.65.10.1")
    asClient("for to in 10.65.10.3 10.9.9.9; do ! ping -c1 -W0.2 $to || exit 1; done")
    expect(inside("nstat -asz IpForwDatagrams")).toMatch(/IpForwDatagrams +0 /)
  })

  test("a member's number does not choose the route of the VXLAN packet", async () => {
    const { client, a, b, targets, inside } = await setUp("marks")
    // The bridge's own MLD reports have a mark too: the kernel keeps their `reserved_tailroom` in the same field.
    const marked = "meta mark != 0 icmpv6 type mld2-listener-report accept; meta mark != 0 counter"
    const chain = `chain late { type filter hook postrouting priority 0; ${marked}; }`
    inside(`nft 'table bridge seen { ${chain}; }'`)
    await expectBalanced(client, targets, [a, b])
    expect(inside("nft list table bridge seen")).toContain("packets 0")
  })

  test("a packet whose number has no member goes to the first one", async () => {
    const { client, a, targets, inside } = await setUp("raced")
    inside("nft 'table inet race { chain early { type filter hook prerouting priority -150; meta mark set 7; }; }'")
    two.ovl(`service update raced --select ${a.name}`)
    await expectBalanced(client, targets, [a])
  })

  test("on a multicast network only the client's node answers for the address", async () => {
    const { client } = await setUp("asked", "--subnet 10.65.10.0/24 --multicast")
    const chain = "chain in { type filter hook ingress device eth0 priority 0; arp saddr ip 10.65.10.254 counter; }"
    one.machine.sh(`ip netns exec ovl-${client.name} nft 'table netdev seen { ${chain}; }'`)
    await client.ask(["10.65.10.254", 80, "udp"], 2)
    expect(inNetns(one, `ovl-${client.name}`, "nft list table netdev seen")).toContain("packets 1 ")
  })

  test("nft can load the table that it prints", async () => {
    const { a, b, targets, inside } = await setUp("printed", `${DUAL} --gateway none`)
    const table = inside("nft list table inet ovl")
    one.machine.run(`ip netns exec ${one.hidden("printed")} nft -f -`, { input: `delete table inet ovl\n${table}` })
    await expectBalanced(a, targets, [a, b])
    expect([kernelOf("printed").inSync, one.status().kernel.repairs]).toEqual([true, 0])
  })

  test("a guest is a client and a member", async () => {
    const { client, a, b, targets } = await setUp("guests")
    const device = { tap: "vm1", mac: "52:54:00:00:00:09" }
    one.ovl(`attach --network guests --tap vm1 --name vm --mac ${device.mac}`)
    two.ovl("service update guests --select any")
    const guest = await TapGuest.start(one.machine, device)
    for (const family of [4, 6] as const) await guest.lease(family)
    await until(() => guest.sh("ip -6 route").includes("fd00:65::/64"))
    const vm = await ServicePeer.start(one, "in-vm1", "vm")
    for (const each of [client, vm]) await expectBalanced(each, targets, [a, b, client, vm])
  })

  test("a member's own refusals reach the client", async () => {
    const { client, targets } = await setUp("deaf")
    two.ovl("service update deaf --port 80:9 --port 80:9/udp")
    for (const target of targets) expect(await client.ask(target, 2)).toEqual([REFUSED, REFUSED])
  })

  test("flows follow a changed target, a removed port and a changed address", async () => {
    const { client, b, targets, inside } = await setUp("changed")
    two.ovl(`service update changed --select ${b.name}`)
    const exchange = await client.open(targets)
    expect(await exchange()).toEqual(Array(4).fill(b.name))
    two.ovl("service update changed --port 80:8081 --port 80:8081/udp")
    expect(await exchange()).toEqual(Array(4).fill(b.name))
    expect(
      inside("grep 'dport=80 ' /proc/net/nf_conntrack | grep -oE 'tcp|udp|sport=808.\\b' | paste - - | sort -u"),
    ).toBe("tcp\tsport=8080\nudp\tsport=8081\n")
    two.ovl("service update changed --port 80:8081/udp")
    expect(await exchange()).toEqual(["ECONNRESET", b.name, "ECONNRESET", b.name])
    two.ovl("service update changed --vip 10.65.10.100 --vip fd00:65::100")
    expect(inside("grep dport=80.src /proc/net/nf_conntrack || true")).toBe("")
    await expectBalanced(client, targetsOf(vipsOf("changed")).filter(isUdp), [b])
  })

  test("datagrams from before the service are translated", async () => {
    const { client, a } = await setUp("early")
    const owner = await ServicePeer.run(two, "owner", "--network early --ip 10.65.10.77", [80])
    const exchange = await client.open([["10.65.10.77", 80, "udp"]])
    expect(await exchange()).toEqual([owner.name])
    two.ovl("stop owner")
    two.ovl(`service create later --network early --port 80:8080/udp --select ${a.name} --vip 10.65.10.77`)
    expect(await exchange()).toEqual([a.name])
  })

  test("a member that turns critical keeps its TCP connections, and loses its UDP flows", async () => {
    const { client, a, b, targets } = await setUp("checked")
    two.ovl("service update checked --check tcp --interval 200ms")
    const healthOfB = () => two.get<ServiceView>("services/checked").members[1]!.health
    await until(() => healthOfB() === "passing")
    two.ovl(`service drain checked ${a.name}`)
    const exchange = await client.open(targets)
    expect(await exchange()).toEqual(Array(4).fill(b.name))
    for (const program of ["iptables", "ip6tables"])
      inNetns(two, `ovl-${b.name}`, `${program} -A INPUT -p tcp --syn -j REJECT`)
    await until(() => healthOfB() === "critical")
    two.ovl(`service drain checked ${a.name} --undo`)
    expect(await exchange()).toEqual([b.name, a.name, b.name, a.name])
  })

  test("an idle connection is kept for days, and is reset and does not hang without its entry", async () => {
    const { client, a, b, targets, inside } = await setUp("idle")
    two.ovl(`service drain idle ${a.name}`)
    const exchange = await client.open(targets.filter((each) => !isUdp(each)))
    expect(await exchange()).toEqual([b.name, b.name])
    const seconds = inside("awk '/ESTABLISHED/ { print $5 }' /proc/net/nf_conntrack").trim().split("\n")
    expect(seconds.map((each) => Math.round(Number(each) / 86_400))).toEqual([5, 5])
    two.ovl(`service drain idle ${b.name}`)
    expect(await exchange()).toEqual([b.name, b.name])
    inside(`${process.execPath} ${join(ROOT, "test/support/conntrack-table.ts")} flush`)
    expect(await exchange()).toEqual(["ECONNRESET", "ECONNRESET"])
  })

  test("a segment outside the window is translated", async () => {
    const { client, a, b, inside } = await setUp("window", "--subnet 10.65.10.0/24")
    two.ovl(`service drain window ${b.name}`)
    const exchange = await client.open([["10.65.10.254", 80, "tcp"]])
    expect(await exchange()).toEqual([a.name])
    // Of the member's next segment and its first repetition, one is far behind the window and one far ahead.
    const rules = ["0x40", "0xc0"].map(
      (bits, at) => `tcp sport 8080 tcp flags & psh == psh numgen inc mod 1000 ${at} @th,32,8 set @th,32,8 ^ ${bits}`,
    )
    const table = `table ip far { chain out { type filter hook output priority 0; ${rules.join("; ")}; }\n}`
    one.machine.run(`ip netns exec ovl-${a.name} nft -f -`, { input: table })
    inside("nft add table ip seen; nft 'add chain ip seen late { type filter hook postrouting priority 200; }'")
    inside("nft add rule ip seen late tcp sport 8080 counter")
    expect(await exchange()).toEqual([a.name])
    expect(inside("nft list table ip seen")).toContain("packets 0")
  })

  test("a new connection is not deleted for the closed one whose port it has taken", async () => {
    const { client, inside } = await setUp("reused", "--subnet 10.65.10.0/24")
    const connect = () =>
      one.machine.run(["ip", "netns", "exec", `ovl-${client.name}`, "python3", "-Sc", CONNECT_AND_RESET])
    connect()
    // It connects again between the listing and the deletion, and gets the other member.
    const isStale = ({ originalPort }: TrackedConnection) => originalPort === 80 && connect() === ""
    const netns = one.machine.file(`/run/netns/${one.hidden("reused")}`)
    expect(runBlocking(deleteConnections(allConnections([4]), isStale, netns))).toBe(0)
    expect(inside("grep -c sport=20000 /proc/net/nf_conntrack")).toBe("1\n")
  })

  describe("drift", () => {
    let net: Awaited<ReturnType<typeof setUp>>
    beforeAll(async () => {
      // The scrub compares two networks at a time.
      for (const name of two.ovl("network ls -q").split("\n").filter(Boolean)) two.ovl(`network rm --force ${name}`)
      net = await setUp("drift", `${DUAL} --multicast`)
    })

    test.each([
      "nft flush ruleset",
      "nft flush table inet ovl",
      "nft flush chain inet ovl vip-10.65.10.254",
      "nft delete chain inet ovl refuse",
      "nft delete element inet ovl members4 { 10.65.10.254 . 1 }",
      "nft flush set inet ovl self6",
      "nft add element inet ovl vips4 { 10.65.10.2 }",
      "ip link set br0 type bridge nf_call_ip6tables 0",
      "ip link set br0 down",
      "ip link del br0",
      "ip link del responder",
      "ip link set responder nomaster",
      "ip -6 route del default",
      "ip neigh del 10.65.10.254 dev vxlan1",
      "ip neigh flush dev br0 nud permanent",
      "bridge link set dev veth3 hairpin off",
      "sysctl -w net.ipv4.conf.br0.forwarding=0",
      "sysctl -w net.netfilter.nf_conntrack_tcp_be_liberal=0",
    ])("`%s` is shown, repaired and reported", async (damage) => {
      const { repairs } = one.status().kernel
      net.inside(damage)
      await until(() => one.status().kernel.repairs > repairs && kernelOf("drift").inSync)
      await expectBalanced(net.a, net.targets, [net.a, net.b])
    })

    test("a full table of connections is a problem, and has a metric", () => {
      const table = `${process.execPath} ${join(ROOT, "test/support/conntrack-table.ts")}`
      const problems = () => one.status().problems.filter(({ code }) => code === "conntrack_full")
      const max = Number(net.inside("cat /proc/sys/net/netfilter/nf_conntrack_max"))
      net.inside(`${table} fill`)
      expect(problems()).toHaveLength(1)
      const metrics = one.machine.run("curl -s --unix-socket /run/ovl/ovl.sock localhost/metrics")
      expect(metrics).toContain(`ovl_tracked_connections_limit{network="drift"} ${max}\n`)
      expect(Number(/^ovl_tracked_connections\{network="drift"\} (\d+)/m.exec(metrics)![1])).toBeGreaterThan(max * 0.9)
      net.inside(`${table} flush`)
      expect(problems()).toEqual([])
    })
  })

  test("it works while the daemons are down, and their restart moves no flow", async () => {
    const { client, a, b, targets } = await setUp("restart")
    const exchange = await client.open([...targets, ...targets, ...targets])
    const before = await exchange()
    await Promise.all([one.stop("SIGKILL"), two.stop()])
    await expectBalanced(client, targets, [a, b])
    await two.resume()
    await one.resume()
    // It returns when both nodes have followed.
    expect(two.try(`service drain restart ${a.name} --undo`)).toMatchObject({ status: 0, stderr: "" })
    expect(await exchange()).toEqual(before)
    expect(one.status().kernel).toMatchObject({ inSync: true, repairs: 0 })
  })

  test("a daemon that was down deletes the flows of a removed member, and the objects of a removed service", async () => {
    const moved = await setUp("moved")
    const gone = await setUp("gone", `${DUAL} --multicast`)
    two.ovl(`service update moved --select ${moved.b.name}`)
    const exchange = await moved.client.open(moved.targets.filter(isUdp))
    expect(await exchange()).toEqual([moved.b.name, moved.b.name])
    await one.stop()
    two.ovl(`service update moved --select ${moved.a.name}`)
    two.ovl("service rm gone")
    expect(await exchange()).toEqual([moved.b.name, moved.b.name])
    await one.resume()
    await eventually(
      "the flows move",
      async () => (await exchange()).every((name) => name === moved.a.name),
      WAIT_TIMEOUT_MS,
    )
    expect(namespaceText(one, "gone")).toBe(gone.before)
  })

  test("after a reboot without a server, the cluster state from the disk restores it", async () => {
    const { b, targets } = await setUp("boot")
    two.ovl(`service update boot --select ${b.name}`)
    one.ovl("run -d --network boot --name kept --restart always -- sleep 1000")
    await Promise.all([one.stop(), two.stop()])
    await reboot(one)
    await one.resume()
    await until(() => one.machine.try("ip -n ovl-kept link show eth0").stdout.includes("UP"))
    await expectBalanced(await ServicePeer.start(one, "ovl-kept", "kept"), targets, [b])
  })
})
