/** Published ports of services on plain networks: families, addresses, sizes, changes, faults and repairs. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { ask, type Client, Flow, runMember, serveIn } from "../../support/service-ports.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"

setDefaultTimeout(120_000)

const UDP = { protocol: "udp" } as const
const LOST = { waitSeconds: 1 }
const OUTSIDE6 = "2001:db8:1::1"
const PORTS = "--check none --port 80 --port 53:80/udp -p 8080:80 -p 5300:53/udp"

/** 16 connections at a time, until stdin ends. Prints the members that have answered, and the failures. */
const LOAD = `
import os, socket, sys, threading
seen, stop = set(), threading.Event()
def load(address):
  while not stop.wait(0.02):
    try:
      with socket.create_connection((address, 8080), 15) as s:
        s.sendall(b"?\\n")
        name = s.makefile().readline().split()[0]
    except Exception as error: name = repr(error)
    if name not in seen: os.write(1, f"{name}\\n".encode())
    seen.add(name)
for n in range(16): threading.Thread(target=load, args=[sys.argv[1 + n % (len(sys.argv) - 1)]]).start()
sys.stdin.read()
stop.set()
`

describeUnless(NOT_ROOT, notInstalled("python3", "conntrack", "nft"))("ports of services", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let empty: TestNode
  let outside: Client

  const ipv6Of = ({ address }: TestNode) => `2001:db8:1::${address.split(".")[3]}`
  const nameIn = (answer: string) => answer.split(" ")[0]!
  const problemsOf = (node: TestNode) =>
    node.status().problems.flatMap(({ code, message }) => (code.startsWith("service_") ? `${code} ${message}` : []))
  const create = (options: string) =>
    expect(one.json(`service create web --select label:app=web ${options}`)).not.toHaveProperty("problems")
  const member = (node: TestNode, name: string, network = "red") =>
    runMember(node, name, `--network ${network} --label app=web`)
  const answers = (name: string, node = empty) =>
    until(() => nameIn(ask(outside, node.address, 8080, LOST)) === name, `${name} answers on ${node.name}`)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["one", "two", "empty"] })
    ;[one, two, empty] = cluster.nodes as [TestNode, TestNode, TestNode]
    outside = { machine: cluster.outside, source: OUTSIDE }
    cluster.outside.run(`ip addr add ${OUTSIDE6}/64 dev eth0 nodad`)
    for (const node of cluster.nodes)
      node.machine.sh(`sysctl -qw net.ipv4.conf.all.rp_filter=1; ip addr add ${ipv6Of(node)}/64 dev eth0 nodad`)
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("network create dual --subnet 10.65.20.0/24 --subnet fd00:65:20::/64")
  })
  afterEach(() => {
    for (const { name } of one.json<{ name: string }[]>("service ls")) one.ovl(`service rm ${name}`)
    for (const node of cluster.nodes)
      for (const { name } of node.json<{ name: string }[]>("ps -a")) node.ovl(`rm -f ${name}`)
  })
  afterAll(() => cluster.close())

  test("members get equal shares, however they are spread over the nodes", async () => {
    await Promise.all([member(one, "a"), member(two, "b"), member(two, "c")])
    create(`--network red ${PORTS}`)
    const names = Array.from({ length: 6 }, () => nameIn(ask(outside, empty.address, 8080)))
    expect(names.sort()).toEqual(["a", "a", "b", "b", "c", "c"])
  })

  test("one source port has separate connections by each node", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    const flows = cluster.nodes.map(({ address }) => new Flow({ ...outside, sourcePort: 20_000 }, address, 8080))
    for (const flow of [...flows, ...flows]) expect(await flow.ask()).toBe(`a ${OUTSIDE} 1`)
    for (const flow of flows) flow[Symbol.dispose]()
  })

  test("IPv6, also on ::1; a node that forwards for this is no router", async () => {
    await member(two, "a", "dual")
    create(`--network dual ${PORTS} -p [::1]:8081:80`)
    const client = { machine: cluster.outside }
    for (const node of [empty, two]) {
      expect(ask(client, ipv6Of(node), 8080)).toBe(`a ${OUTSIDE6} 1`)
      expect(ask(client, ipv6Of(node), 5300, UDP)).toBe(`a ${OUTSIDE6} 1`)
      for (const port of [8080, 8081]) expect(ask(node, "::1", port)).toBe("a fd6f:766c:696e::1:1 1")
      expect(ask(client, ipv6Of(node), 8081)).toBe("ECONNREFUSED")
    }
    expect(ask({ ...two, netns: "/run/netns/ovl-a" }, ipv6Of(two), 8080)).toBe("a fd6f:766c:696e::1:1 1")
    const pingsBy = (address: string, via: string) =>
      cluster.outside.try(["sh", "-c", `ip route add ${address} via ${via}; ping -c1 -W1 ${address}`]).status === 0
    expect([pingsBy(one.address, empty.address), pingsBy(ipv6Of(one), ipv6Of(empty))]).toEqual([false, false])
    cluster.outside.sh(`ip route del ${one.address}; ip route del ${ipv6Of(one)}`)
    one.ovl("service rm web")
    expect(empty.machine.run("sysctl -n net.ipv6.conf.all.forwarding net.ipv4.conf.eth0.forwarding")).toBe("0\n0\n")
    expect(empty.machine.sh("ip -6 rule | wc -l")).toBe("2\n")
  })

  test("a network with IPv6 only is published in both families, and doctor has no complaint", async () => {
    const findings = () =>
      empty
        .try("doctor -v")
        .stdout.split("\n")
        .filter((line) => /^(warn|fail)/i.test(line))
    const before = findings()
    one.ovl("network create six --subnet fd00:65:30::/64")
    await member(two, "a", "six")
    create(`--network six ${PORTS}`)
    expect(ask({ machine: cluster.outside }, ipv6Of(empty), 8080)).toBe(`a ${OUTSIDE6} 1`)
    expect(ask(outside, empty.address, 8080)).toBe(`a ${OUTSIDE} 1`)
    expect(findings()).toEqual(before)
  })

  test("a service with IPv6 comes and goes beside one without", async () => {
    await Promise.all([member(two, "a", "dual"), runMember(two, "other", "--network red")])
    one.ovl("service create other --network red --check none --port 80 -p 8081:80")
    using tcp = new Flow(outside, empty.address, 8081)
    await tcp.ask()
    const repairs = () => cluster.nodes.map((node) => node.status().kernel.repairs)
    const before = repairs()
    create(`--network dual ${PORTS}`)
    expect(ask({ machine: cluster.outside }, ipv6Of(empty), 8080)).toBe(`a ${OUTSIDE6} 1`)
    one.ovl("service rm web")
    expect([nameIn(await tcp.ask()), repairs()]).toEqual(["other", before])
  })

  test("a node that joins later answers, and a member on a second network is reached by its egress", async () => {
    await member(two, "a", "dual,red")
    create(`--network red ${PORTS}`)
    const late = await cluster.addNode("late")
    await late.join(one)
    await answers("a", late)
    await runMember(late, "b", "--network red --label app=web")
    one.ovl("service drain web a")
    expect(nameIn(ask(outside, empty.address, 8080))).toBe("b")
    late.ovl("rm -f b")
    late.ovl("leave")
    await late.stop()
    expect(late.machine.sh("ip -br link | wc -l; ip rule | wc -l; nft list tables")).toBe("2\n3\n")
    await cluster.powerOff(cluster.nodes.pop()!)
  })

  test("a port on one address, and the same port of another address for another service", async () => {
    await Promise.all([member(two, "a"), runMember(two, "other", "--network red")])
    create(`--network red --check none --port 80 -p ${empty.address}:8080:80 -p 127.0.0.1:8081:80`)
    one.ovl(`service create other --network red --check none --port 80 -p ${one.address}:8080:80`)
    const byNode = cluster.nodes.map(({ address }) => nameIn(ask(outside, address, 8080)))
    expect(byNode).toEqual(["other", "ECONNREFUSED", "a"])
    expect([ask(outside, empty.address, 8081), ask(empty, "127.0.0.1", 8081)].map(nameIn)).toEqual([
      "ECONNREFUSED",
      "a",
    ])
  })

  test("fragments pass, and so does TCP of a client that gets no ICMP errors or is behind a narrow link", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    const message = "x".repeat(5_000)
    cluster.outside.run("sysctl -qw net.ipv4.ip_no_pmtu_disc=1")
    for (const { address } of [empty, two])
      expect(ask(outside, address, 5300, { ...UDP, message })).toBe(`a ${OUTSIDE} 5000`)
    cluster.outside.sh("sysctl -qw net.ipv4.ip_no_pmtu_disc=0; iptables -A INPUT -p icmp -j DROP")
    expect(ask(outside, empty.address, 8080, { message })).toBe(`a ${OUTSIDE} 5000`)
    cluster.outside.run("iptables -F INPUT")
    for (const [at, { address, machine }] of [empty, two].entries()) {
      const source = `203.0.113.${10 + at}`
      cluster.outside.run(`ip addr add ${source} dev lo`)
      machine.run(`ip route add ${source} via ${OUTSIDE_UNDERLAY} mtu lock 1000`)
      expect(ask({ ...outside, source }, address, 8080, { message: "get 50000" })).toBe(`a ${source} 9`)
    }
  })

  test("a member's node needs no route to the client, and a second uplink gets its replies", async () => {
    await member(two, "a")
    two.machine.run("ip route del default")
    empty.machine.connect("eth1", cluster.outside, "second")
    cluster.outside.sh("ip addr add 192.168.2.1/24 dev second; iptables -A INPUT -s 192.168.2.2 ! -i second -j DROP")
    empty.machine.sh(`set -e; ip addr add 192.168.2.2/24 dev eth1; sysctl -qw net.ipv4.conf.eth1.rp_filter=2
      ip route add default via 192.168.2.1 table 7; ip rule add from 192.168.2.2 table 7`)
    create(`--network red ${PORTS}`)
    expect(ask(outside, "192.168.2.2", 8080)).toBe(`a ${OUTSIDE} 1`)
    two.machine.run(`ip route add default via ${OUTSIDE_UNDERLAY}`)
    empty.machine.sh("ip rule del table 7; ip link del eth1")
  })

  test("a rolling update fails no request", async () => {
    const nodes = [one, two, two]
    await Promise.all(nodes.map((node, at) => member(node, `old${at}`)))
    create("--network red --port 80 -p 8080:80 --interval 100ms")
    const load = cluster.outside.start(["python3", "-uSc", LOAD, ...cluster.nodes.map(({ address }) => address)])
    for (const [at, node] of nodes.entries()) {
      await load.waitForOutput(`old${at}`)
      one.ovl(`service drain web old${at}`)
      const open = () => node.machine.run(`ip netns exec ovl-old${at} ss -Htn state connected exclude time-wait`)
      await until(() => open() === "", "its connections have ended")
      node.ovl(`rm -f old${at}`)
      await member(node, `new${at}`)
      await load.waitForOutput(`new${at}`)
    }
    load.closeInput()
    expect([...new Set((await load.ended).stdout.trim().split("\n"))].sort()).toEqual([
      "new0",
      "new1",
      "new2",
      "old0",
      "old1",
      "old2",
    ])
  })

  test("open connections survive a drain and restarts, and work while the daemons are down", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    using tcp = new Flow(outside, empty.address, 8080)
    using udp = new Flow(outside, empty.address, 5300, UDP)
    const both = async () => [await tcp.ask(), await udp.ask()].map(nameIn)
    expect(await both()).toEqual(["a", "a"])
    await member(one, "b")
    one.ovl("service drain web a")
    expect(await both()).toEqual(["a", "a"])
    for (const node of [empty, two, one]) await node.stop()
    expect([...(await both()), nameIn(ask(outside, empty.address, 8080))]).toEqual(["a", "a", "b"])
    for (const node of [one, two, empty]) await node.resume()
    one.ovl("service update web --interval 3s")
    expect(await both()).toEqual(["a", "a"])
    for (const node of cluster.nodes) expect(node.status().kernel.repairs).toBe(0)
  })

  test("UDP follows the members from none to one to another; TCP to a removed one is reset", async () => {
    using udp = new Flow(outside, empty.address, 5300, { ...UDP, ...LOST })
    const reaches = (name: string) =>
      eventually(`UDP gets ${name}`, async () => nameIn(await udp.ask()) === name, WAIT_TIMEOUT_MS)
    empty.machine.sh("iptables -A INPUT -m conntrack --ctstate INVALID")
    await reaches("ECONNREFUSED")
    create("--network red --port 80 --port 53:80/udp -p 8080:80 -p 5300:53/udp --interval 100ms")
    await member(two, "a")
    await reaches("a")
    using tcp = new Flow(outside, empty.address, 8080)
    expect(nameIn(await tcp.ask())).toBe("a")
    const b = await member(two, "b")
    two.ovl("rm -f a")
    await reaches("b")
    expect(await tcp.ask()).toMatch(/^(ECONNRESET|EPIPE)$/)
    await member(one, "c")
    b.signal("SIGKILL")
    await reaches("c")
    one.ovl("service rm web")
    await reaches("ECONNREFUSED")
    empty.machine.run("iptables -F INPUT")
  })

  test("an idle connection is kept for days, and without its entries it does not hang", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    using tcp = new Flow(outside, empty.address, 8080)
    await tcp.ask()
    for (const { machine } of [empty, two]) {
      const seconds = () => Number(machine.run("conntrack -L -p tcp --dport 8080 --state ESTABLISHED").split(/ +/)[2])
      await until(() => seconds() > 400_000, "the entry lasts for days")
      machine.run("conntrack -F")
    }
    expect(await tcp.ask()).not.toBe("timeout")
  })

  test("a segment outside of the window does not reset its connection", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    using tcp = new Flow({ ...outside, sourcePort: 20_001 }, empty.address, 8080)
    await tcp.ask()
    // Newer kernels count only a segment ahead of the window as invalid, and one of these two is.
    const once = "tcp sport 20001 tcp flags & psh != 0 limit rate 1/day burst 1 packets"
    const rules = [1, 2 ** 31].map((sequence) => `${once} tcp sequence set ${sequence} counter accept;`).join(" ")
    cluster.outside.run(["nft", `table ip late { chain out { type filter hook output priority 0; ${rules} }; }`])
    expect(nameIn(await tcp.ask())).toBe("a")
    expect(cluster.outside.sh("nft list table ip late; nft delete table ip late")).not.toContain("packets 0 ")
  })

  test("a guest and an attached namespace are members; one without a way out is left out, and status says why", async () => {
    const mac = two.json<{ mac: string }>("attach --network red --tap vm1 --name vm --label app=web").mac
    const guest = await TapGuest.start(two.machine, { tap: "vm1", mac })
    await guest.lease(4)
    await serveIn(two, "/run/netns/in-vm1", "vm")
    for (const [name, options] of [
      ["mine", ""],
      ["closed", " --no-egress"],
    ] as const) {
      one.machine.run(`ip netns add ${name}`)
      one.ovl(`attach --network red --netns ${name} --name ${name} --label app=web${options}`)
      await serveIn(one, `/run/netns/${name}`, name)
    }
    create(`--network red ${PORTS}`)
    expect(problemsOf(one)).toEqual([
      expect.stringMatching(/^service_member_unreachable .* closed .* no default route/),
    ])
    const four = () => Array.from({ length: 4 }, () => ask(outside, empty.address, 8080)).sort()
    const wanted = ["mine", "mine", "vm", "vm"].map((name) => `${name} ${OUTSIDE} 1`)
    await until(() => Bun.deepEquals(four(), wanted), "two members share the connections")
    one.ovl("detach mine")
    expect(four()).toEqual(Array(4).fill(`vm ${OUTSIDE} 1`))
    await guest.stop()
    two.ovl("detach vm")
    one.ovl("detach closed")
  })

  test("a program of the host keeps its port", async () => {
    await member(two, "a")
    const program = await serveIn(empty, "/proc/1/ns/net", "sshd")
    const refused = empty.try("service create web --network red --port 80 -p 80:80")
    expect([refused.status, refused.stderr]).toEqual([4, expect.stringContaining("a program of this host")])
    create("--network red --check none --port 80 -p 80:80")
    expect(cluster.nodes.map(({ address }) => nameIn(ask(outside, address, 80)))).toEqual(["a", "a", "sshd"])
    expect(problemsOf(empty)).toEqual([expect.stringMatching(/^service_port_taken .* does not publish it/)])
    program.signal("SIGKILL")
    await until(() => nameIn(ask(outside, empty.address, 80)) === "a", "the service has the port")
  })

  test("doctor finds a forward chain that closes the port, and its hint opens it", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    const chain = "chain forward { type filter hook forward priority 0; policy drop; ct state established accept; }"
    empty.machine.run("nft -f -", { input: `table inet own {\n${chain}\n}\n` })
    expect(ask(outside, empty.address, 8080, LOST)).toBe("timeout")
    const { stdout } = empty.try("doctor -v")
    expect(stdout).toContain("TCP port 0.0.0.0:8080 of service web is closed to other hosts")
    empty.machine.sh(/is closed to other hosts.*\n.*?(nft insert .*)/.exec(stdout)![1]!)
    expect(nameIn(ask(outside, empty.address, 8080))).toBe("a")
    expect(empty.ovl("doctor -v")).toMatch(/^ok +published ports/m)
    empty.machine.run("nft delete table inet own")
  })

  test("a client that another program masquerades gets its answers", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    const masquerade = `POSTROUTING -s ${OUTSIDE} ! -o ovl_gwbridge -j MASQUERADE`
    for (const { address, machine } of [empty, two]) {
      machine.run(`iptables -t nat -A ${masquerade}`)
      expect(nameIn(ask(outside, address, 8080))).toBe("a")
      machine.run(`iptables -t nat -D ${masquerade}`)
    }
  })

  test("OVL-USER applies on the entry node and on the member's", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    const rules = [
      [empty, "-o ovl_ingress+ -m conntrack --ctorigdstport 8080 --ctdir ORIGINAL"],
      [two, "-o ovl_gwbridge -p tcp --dport 80"],
    ] as const
    for (const [{ machine }, match] of rules) {
      machine.run(`iptables -A OVL-USER -s ${OUTSIDE} ${match} -j DROP`)
      expect(ask(outside, empty.address, 8080, LOST)).toBe("timeout")
      expect(ask({ machine: cluster.outside }, empty.address, 8080)).toBe(`a ${OUTSIDE_UNDERLAY} 1`)
      machine.run("iptables -F OVL-USER")
    }
  })

  test("the transit's addresses and its VNI serve nothing else", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    cluster.outside.run(`ip route add 247.112.0.0/15 via ${two.address}`)
    for (const client of [outside, two, { ...two, netns: "/run/netns/ovl-a" }])
      expect(ask(client, "247.112.0.0", 8080, LOST)).toBe("timeout")
    expect(one.try("network create late --vni 255").stderr).toContain("in use by the ports of services")
    // As seen from two, the entry node is no member any more.
    two.machine.sh(`nft 'table ip other { chain in { type filter hook prerouting priority -400;
      ip saddr ${empty.address} udp dport 4789 ip saddr set ${OUTSIDE_UNDERLAY}; }; }'`)
    expect(ask(outside, empty.address, 8080, LOST)).toBe("timeout")
    two.machine.run("nft delete table ip other")
  })

  test.each([
    "nft flush ruleset",
    "nft flush map inet ovl-ingress targets4",
    "ip link del ovl_ingress",
    "ip link set ovl_ingress down",
    "ip -n 1-0000000001 link del vxlan1",
    "ip netns exec 1-0000000001 nft flush ruleset",
    "ip rule del priority 103",
    "ip route flush table 4792",
    "sysctl -qw net.ipv4.conf.ovl_ingress.forwarding=0",
  ])("is repaired after `%s`", async (damage) => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    const before = two.status().kernel.repairs
    for (const { machine } of [empty, two]) machine.run(damage)
    await answers("a")
    expect(two.status().kernel.repairs).toBeGreaterThan(before)
  })

  test("a node that boots without a server publishes from its cache, and down removes everything", async () => {
    await member(two, "a")
    create(`--network red ${PORTS}`)
    await empty.stop()
    await cluster.powerOff(empty)
    await one.stop()
    await cluster.powerOn(empty)
    const kernel = () => empty.machine.sh("ip -br link; ip rule; ip netns; nft list tables; sysctl -ar forwarding")
    const before = kernel()
    await empty.resume()
    await answers("a")
    await one.resume()
    await empty.stop()
    empty.ovl("down")
    expect(kernel()).toBe(before)
    await empty.resume()
  })
})
