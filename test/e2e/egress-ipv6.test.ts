/** IPv6 egress and published ports of workloads, and that nothing else is reachable. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { resolve } from "node:path"
import { PacketSocket } from "../../src/linux/net/packet-socket.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { ethernet, routerAdvertisement } from "../support/frames.ts"
import type { TestHost } from "../support/host.ts"
import { until, untilSync } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { describeFirewalls } from "../support/firewalls.ts"
import { expectToOutlastFlush } from "../support/open-connections.ts"
import { ServicePeer, targetsOf } from "../support/service-peer.ts"

const NODE = "2001:db8:1::51"
const OUTSIDE = "2001:db8:1::1"
/** Reachable only by the default route, and without a route back to workloads. */
const FAR = "2001:db8:2::1"
const GATEWAY = "fd6f:766c:6777:12::1"
/** Timeout for expected answers, and for those that must not arrive; a permitted one takes milliseconds. */
const PATIENCE_S = 2
const SILENCE_S = 0.5
const FLUSH_RULESET = `${process.execPath} ${resolve(import.meta.dir, "../support/flush-ruleset.ts")}`

/** Answers each connection and datagram with a word and the source address. */
const SERVER = `
const port = Number(process.argv.at(-2)), word = process.argv.at(-1)
require("net").createServer((s) => s.on("error", () => {}).end(word + " to " + s.remoteAddress)).listen(port, "::")
const udp = require("dgram").createSocket("udp6")
udp.on("message", (_, who) => udp.send(word + " to " + who.address, who.port, who.address))
udp.bind(port, "::")
`

describeFirewalls("egress by IPv6", ({ prepare, either }) => {
  let cluster: TestCluster
  let one: TestNode
  let before: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    one = cluster.node("n1")
    one.machine.run(`ip -6 addr add ${NODE}/64 dev eth0 nodad`)
    one.machine.run(`ip -6 route add default via ${OUTSIDE}`)
    cluster.outside.run(`ip -6 addr add ${OUTSIDE}/64 dev eth0 nodad`)
    cluster.outside.run(`ip -6 addr add ${FAR}/128 dev lo nodad`)
    prepare(one.machine)
    before = state()
    await one.serve()
    one.ovl("network create both --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    one.ovl("network create six --subnet fd00:65:20::/64")
    one.ovl("network create four --subnet 10.65.30.0/24")
    one.ovl("network create inner --subnet 10.65.40.0/24 --subnet fd00:65:40::/64 --internal")
    one.ovl("run -d --network four --name f")
    one.ovl("run -d --network both --name a -p 8080:80,5300:53/udp,[::1]:8081:80,9000-9009:7000-7009")
    one.ovl("run -d --network six --name b")
    one.ovl("run -d --network inner --name c")
    for (const port of [80, 53, 7004]) listen("a", port)
    cluster.outside.start([process.execPath, "-e", SERVER, "7001", "outside"])
    await until(() => cluster.outside.run("ss -Hltn sport = 7001").includes("7001"), "the outside listens")
  })
  afterAll(() => cluster.close())

  const state = () =>
    one.machine.sh(
      "ip -br link | awk '{print $1}'; ip -6 route show default; nft list ruleset | grep -i ovl-;" +
        "sysctl -a 2>/dev/null | grep -E '^net.ipv6.conf.*(forwarding|accept_ra|disable_ipv6) ' | sort; true",
    )
  const listen = (workload: string, port: number) => {
    one.machine.start(["ip", "netns", "exec", `ovl-${workload}`, process.execPath, "-e", SERVER, String(port), "web"])
    untilSync(() => one.machine.run(`ip netns exec ovl-${workload} ss -Hltn sport = ${port}`).includes(String(port)))
  }
  const reaches = (workload: string, target: string) =>
    one.try(["exec", workload, "ping", "-c1", "-W1", target]).status === 0
  const fromMachine = (machine: TestHost, address: string, port: number, patience = PATIENCE_S) =>
    machine.try(["bash", "-c", ask(address, port, patience)]).stdout
  const fromWorkload = (workload: string, address: string, port: number, patience = PATIENCE_S) =>
    one.try(["exec", workload, "bash", "-c", ask(address, port, patience)]).stdout
  const address = (workload: string) => one.endpoint(workload).egress!.ip6!.split("/")[0]!

  test("the workload has the expected addresses and routes", () => {
    expect(one.endpoint("a").egress).toEqual({
      ifname: "eth1",
      ip: "172.18.0.3/16",
      gateway: "172.18.0.1",
      ip6: "fd6f:766c:6777:12::3/64",
      gateway6: GATEWAY,
    })
    expect(one.endpoint("b").egress).toMatchObject({ ip6: "fd6f:766c:6777:12::4/64", gateway6: GATEWAY })
    expect(one.endpoint("f").egress).toMatchObject({ ip: "172.18.0.2/16", ip6: null, gateway6: null })
    expect(one.endpoint("c").egress).toBeNull()
    expect(one.exec("a", "ip -6 route show default")).toContain(`default via ${GATEWAY} dev eth1`)
    expect(one.exec("f", "ip -6 route show default")).toBe("")
  })

  test("the outside sees the node's address as source, also from an IPv6-only network", () => {
    for (const workload of ["a", "b"]) {
      expect(reaches(workload, OUTSIDE)).toBe(true)
      expect(reaches(workload, FAR)).toBe(true)
      expect(fromWorkload(workload, FAR, 7001)).toBe(`outside to ${NODE}`)
    }
    expect(reaches("c", OUTSIDE)).toBe(false)
    expect(reaches("f", OUTSIDE)).toBe(false)
  })

  test("neighbours, the gateway and the node's addresses are not reachable", () => {
    for (const closed of [address("b"), GATEWAY, NODE])
      expect(`${closed} ${reaches("a", closed)}`).toBe(`${closed} false`)
    expect(fromWorkload("b", address("a"), 80, SILENCE_S)).toBe("")
    // Also with permanent neighbour entries.
    const [mac] = one.exec("b", "ip link show eth1").match(/02:42:[0-9a-f:]+/)!
    one.exec("a", `ip neigh replace ${address("b")} lladdr ${mac} dev eth1 nud permanent`)
    expect(reaches("a", address("b"))).toBe(false)
  })

  test("the outside cannot reach workloads, and the node does not route for others", async () => {
    expect(one.machine.run("sysctl -n net.ipv6.conf.all.forwarding").trim()).toBe("1")
    cluster.outside.run(`ip -6 route add fd6f:766c:6777::/48 via ${NODE}`)
    cluster.outside.run(`ip -6 route add 2001:db8:3::/64 via ${NODE}`)
    expect(cluster.outside.try(`ping -c1 -W1 ${address("a")}`).status).not.toBe(0)
    expect(fromMachine(cluster.outside, address("a"), 80, SILENCE_S)).toBe("")
    // Another network of this host.
    one.machine.sh(
      "ip netns add ovl-e6-side; ip link add side type veth peer name eth0 netns ovl-e6-side; ip link set side up;" +
        "ip -n ovl-e6-side link set eth0 up; ip addr add 2001:db8:3::1/64 dev side nodad;" +
        "ip -n ovl-e6-side addr add 2001:db8:3::2/64 dev eth0 nodad; ip -n ovl-e6-side route add default via 2001:db8:3::1",
    )
    const routed = () => cluster.outside.try("ping -c1 -W1 2001:db8:3::2").status === 0
    expect(one.machine.try("ping -c1 -W1 2001:db8:3::2").status).toBe(0)
    expect(routed()).toBe(false)
    const accept = (from: string, to: string) =>
      either(
        `ip6tables -I FORWARD -i ${from} -o ${to} -j ACCEPT`,
        `nft insert rule ip6 ovl-filter FORWARD iifname ${from} oifname ${to} accept`,
      )
    one.machine.sh(`${accept("eth0", "side")}; ${accept("side", "eth0")}`)
    expect(routed()).toBe(true)
    one.machine.run(either("ip6tables -F FORWARD", "nft flush chain ip6 ovl-filter FORWARD"))
    await until(() => !routed(), "the guard is back")
    one.machine.sh("ip link del side; ip netns del ovl-e6-side")
  })

  test("published ports: from outside, from the host, from a neighbour, from itself", () => {
    expect(fromMachine(cluster.outside, NODE, 8080)).toBe(`web to ${OUTSIDE}`)
    expect(fromMachine(cluster.outside, NODE, 9004)).toBe(`web to ${OUTSIDE}`)
    expect(cluster.outside.run(["bash", "-c", askUdp(NODE, 5300)])).toBe(`web to ${OUTSIDE}`)
    expect(fromMachine(cluster.outside, NODE, 8081)).toBe("")
    expect(fromMachine(one.machine, NODE, 8080)).toBe(`web to ${NODE}`)
    expect(fromMachine(one.machine, GATEWAY, 8080)).toBe(`web to ${GATEWAY}`)
    // IPv4 is unchanged.
    expect(fromMachine(cluster.outside, one.address, 8080)).toContain("web to")
    expect(fromMachine(cluster.outside, one.address, 8081)).toBe("")
  })

  test("published ports on ::1", () => {
    expect(fromMachine(one.machine, "::1", 8081)).toBe(`web to ${GATEWAY}`)
    expect(fromMachine(one.machine, "::1", 8080)).toBe(`web to ${GATEWAY}`)
    expect(one.machine.run(["bash", "-c", askUdp("::1", 5300)])).toBe(`web to ${GATEWAY}`)
    expect(one.machine.run("ss -Hltn src [::1]")).toContain("[::1]:9009")
  })

  test("published ports are reachable from workloads, with and without br_netfilter", async () => {
    const isMade = (on: boolean) => () =>
      one.machine.run(either("ip6tables-save", "nft list ruleset")).includes("bridged, not forwarded") === on
    for (const on of [false, true]) {
      one.machine.run(`sysctl -qw net.bridge.bridge-nf-call-iptables=${on ? 1 : 0}`)
      one.machine.run(`sysctl -qw net.bridge.bridge-nf-call-ip6tables=${on ? 1 : 0}`)
      await until(isMade(on), `bridged frames pass the rules: ${on}`, 15_000)
      await until(() => fromWorkload("b", NODE, 8080) === `web to ${GATEWAY}`, "a neighbour reaches it", 15_000)
      expect(fromWorkload("b", NODE, 8080)).toBe(`web to ${GATEWAY}`)
      expect(fromWorkload("a", NODE, 8080)).toBe(`web to ${GATEWAY}`)
      expect(fromWorkload("b", address("a"), 80, SILENCE_S)).toBe("")
    }
  })

  test("with br_netfilter, the frames of another bridge pass, and nothing is routed from one bridge to another", async () => {
    one.machine.sh(`set -e
for bridge in 1 2; do
  ip link add br$bridge up type bridge mcast_snooping 0; ip route add 2001:db8:b$bridge::/64 dev br$bridge
  ip addr add fe80::1/64 dev br$bridge nodad
done
for guest in 1:1 1:2 2:3; do
  bridge=\${guest%:*} name=g\${guest#*:}
  ip netns add $name; ip link add $name up master br$bridge type veth peer name eth0 netns $name
  ip -n $name link set eth0 up; ip -n $name addr add 2001:db8:b$bridge::\${guest#*:}/64 dev eth0 nodad
  ip -n $name route add default via fe80::1 dev eth0
done`)
    const answers = (to: string) => one.machine.try(`ip netns exec g1 ping -c1 -W1 ${to}`).status === 0
    expect(one.machine.run("sysctl -n net.bridge.bridge-nf-call-ip6tables").trim()).toBe("1")
    await until(() => answers("2001:db8:b1::2"), "the neighbour on the bridge answers")
    expect(answers("2001:db8:b2::3")).toBe(false)
    one.machine.sh("for name in g1 g2 g3; do ip netns del $name; done; ip link del br1; ip link del br2")
  })

  if (either(false, true))
    test("nft can load the native tables that it lists", () => {
      const tables = one.machine.run("nft list tables").match(/ip6? ovl-\w+/g)!
      expect(tables).toHaveLength(5)
      const listed = tables.map((table) => one.machine.run(`nft list table ${table}`)).join("")
      one.machine.run("unshare --net nft -f -", { input: listed })
    })

  test("impossible combinations are rejected", () => {
    const refused = (line: string) => {
      const done = one.try(`run -d --name late ${line} --json`)
      return [done.status, (JSON.parse(done.stderr) as { error: { code: string } }).error.code]
    }
    expect(refused("--network four -p [::1]:81:81")).toEqual([2, "port_without_egress"])
    expect(refused("--network both -p [2001:db8:1::99]:81:81")).toEqual([2, "address_not_here"])
    expect(refused("--network both -p [::1]:8080:81")).toEqual([4, "port_taken"])
    expect(one.try("network create x --subnet fd6f:766c:6777:12::/64").status).toBe(4)
  })

  test("open connections to the ports of a workload and of a service outlast `nft flush ruleset`", async () => {
    const echo = await ServicePeer.run(one, "echo", "--network both -p 8091:8080 -p 8091:8080/udp")
    one.ovl("service create echo --network both --check none --port 8080 --port 8080/udp -p 8092:8080 -p 8092:8080/udp")
    await expectToOutlastFlush(cluster.outside, [one], [...targetsOf([NODE], 8091), ...targetsOf([NODE], 8092)])
    await echo.stop()
    one.ovl("service rm echo")
    one.ovl("rm --force echo")
  })

  test("removed rules, addresses, routes and sysctls are restored and reported", async () => {
    const outside = () => fromMachine(cluster.outside, NODE, 8080) !== "" && reaches("a", FAR)
    const repairs = () => one.status().kernel.repairs
    for (const harm of [
      either("ip6tables -F", "nft flush table ip6 ovl-filter"),
      either("ip6tables -t nat -F", "nft flush table ip6 ovl-nat"),
      FLUSH_RULESET,
      "sysctl -qw net.ipv6.conf.all.forwarding=0",
      "sysctl -qw net.ipv6.conf.ovl_gwbridge.disable_ipv6=1",
      `ip addr del ${GATEWAY}/64 dev ovl_gwbridge`,
      "ip -n ovl-a -6 route del default",
      "ip -n ovl-a addr flush dev eth1 scope global",
    ]) {
      const reported = repairs()
      one.machine.run(harm)
      await until(() => repairs() > reported, `${harm} is told`)
      await until(outside, `the way is open again after ${harm}`)
    }
    one.machine.run("sysctl -qw net.ipv6.conf.ovl_gwbridge.accept_ra=1")
    const takes = () => one.machine.run("sysctl -n net.ipv6.conf.ovl_gwbridge.accept_ra").trim()
    await until(() => takes() === "0", "the bridge takes no router advertisements")
    await until(() => one.status().kernel.inSync, "in sync")
  })

  test("a further egress interface has IPv6 at once, as after a restart of the daemon", () => {
    one.ovl("network create only4 --subnet 10.99.0.0/24")
    one.ovl("run -d --network six --name twice")
    one.ovl("network connect only4 twice --egress")
    expect(one.ovl("exec twice ip -6 addr show dev eth3 scope global")).toContain("inet6")
    expect(reaches("twice", FAR)).toBe(true)
    one.ovl("rm --force twice")
    one.ovl("network rm only4")
  })

  test("a device that accepts router advertisements keeps accepting them", () => {
    expect(one.machine.run("sysctl -n net.ipv6.conf.eth0.accept_ra").trim()).toBe("2")
    expect(before).toContain("net.ipv6.conf.eth0.accept_ra = 1")
  })

  test("down restores the host", async () => {
    one.ovl("rm --force a b c f")
    expect(one.machine.run("sysctl -n net.ipv6.conf.all.forwarding").trim()).toBe("0")
    expect(one.machine.run("sysctl -n net.ipv6.conf.eth0.accept_ra").trim()).toBe("1")
    expect(one.machine.run("nft list ruleset")).not.toContain("OVL-")
    one.ovl("run -d --network six --name b")
    expect(reaches("b", FAR)).toBe(true)
    await one.stop()
    one.ovl("down")
    expect(state()).toBe(before)
  })
})

describeAsRoot("a host that already is a router", () => {
  let cluster: TestCluster
  afterAll(() => cluster.close())

  test("stays one with its administrator's settings, and workloads stay unreachable", async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    const one = cluster.node("n1")
    one.machine.sh(`ip -6 addr add ${NODE}/64 dev eth0 nodad; sysctl -qw net.ipv6.conf.all.forwarding=1`)
    // The subnet is in use, so the next one is taken.
    one.machine.run("ip -6 route add fd6f:766c:6777:12::/64 dev eth0")
    cluster.outside.run(`ip -6 addr add ${OUTSIDE}/64 dev eth0 nodad`)
    cluster.outside.run(`ip -6 route add fd6f:766c:6777::/48 via ${NODE}`)
    await one.serve()
    one.ovl("network create six --subnet fd00:65:20::/64")
    one.ovl("run -d --network six --name a")
    expect(one.endpoint("a").egress).toMatchObject({ ip6: "fd6f:766c:6777:13::2/64", gateway6: "fd6f:766c:6777:13::1" })
    one.exec("a", `ping -c1 -W1 ${OUTSIDE}`)
    const comesIn = () => cluster.outside.try("ping -c1 -W1 fd6f:766c:6777:13::2").status === 0
    expect(comesIn()).toBe(false)
    one.machine.run("ip6tables -A OVL-USER -o ovl_gwbridge -j ACCEPT")
    expect(comesIn()).toBe(true)
    one.machine.run("ip6tables -F OVL-USER")
    const switches = () => one.machine.run("sysctl -n net.ipv6.conf.all.forwarding net.ipv6.conf.eth0.accept_ra")
    expect(switches()).toBe("1\n1\n")
    expect(one.machine.run("ip6tables-save")).not.toContain("OVL-GUARD")
    // A restart changes nothing.
    await one.stop()
    await one.resume()
    await until(() => one.status().kernel.inSync, "in sync")
    expect(one.status().kernel.repairs).toBe(0)
    one.exec("a", `ping -c1 -W1 ${OUTSIDE}`)
    one.ovl("rm --force a")
    expect(switches()).toBe("1\n1\n")
    expect(one.machine.run("ip6tables-save")).not.toContain("OVL-")
  })
})

describeAsRoot("a host with a default route from router advertisements", () => {
  let cluster: TestCluster
  afterAll(() => cluster.close())

  test("keeps the route and accepts further advertisements while it forwards for workloads", async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    const one = cluster.node("n1")
    const { outside } = cluster
    one.machine.run(`ip -6 addr add ${NODE}/64 dev eth0 nodad`)
    outside.sh(`ip -6 addr add ${OUTSIDE}/64 dev eth0 nodad; ip -6 addr add ${FAR}/128 dev lo nodad`)
    outside.run("ip -6 addr add fe80::aa/64 dev eth0 nodad")
    const advertise = (from: string) => {
      using socket = PacketSocket.open({ namespace: outside.netns, device: "eth0" })
      const mac = outside.run("cat /sys/class/net/eth0/address").trim()
      const ends = { from: mac, to: "33:33:00:00:00:01" }
      socket.send(ethernet(ends, 0x86dd, routerAdvertisement(from, "ff02::1", 1800)))
    }
    const defaults = () => one.machine.run("ip -6 route show default")
    advertise("fe80::aa")
    await until(() => defaults().includes("fe80::aa"), "the host has a default route")
    await one.serve()
    one.ovl("network create six --subnet fd00:65:20::/64")
    one.ovl("run -d --network six --name a")
    expect(one.machine.run("sysctl -n net.ipv6.conf.all.forwarding").trim()).toBe("1")
    expect(defaults()).toContain("fe80::aa")
    one.exec("a", `ping -c1 -W1 ${FAR}`)
    advertise("fe80::bb")
    await until(() => defaults().includes("fe80::bb"), "the host hears of another router")
    // Also on a device that appears later.
    one.machine.sh("ip link add later type veth peer name later2; ip link set later up")
    const listens = () => one.machine.run("sysctl -n net.ipv6.conf.later.accept_ra").trim()
    await until(() => listens() === "2", "a later device goes on listening", 15_000)
    expect(one.status().kernel.repairs).toBe(0)
    one.machine.run("sysctl -qw net.ipv6.conf.later.accept_ra=1")
    await until(() => one.status().kernel.repairs === 1, "a change by another program is a repair")
    one.ovl("rm --force a")
    expect(defaults()).toContain("proto ra")
    expect(listens()).toBe("1")
  })
})

describeAsRoot("a host without IPv6", () => {
  let cluster: TestCluster
  afterAll(() => cluster.close())

  test("continues with IPv4, reports it, and rejects IPv6-only networks", async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    const one = cluster.node("n1")
    one.machine.run("sysctl -qw net.ipv6.conf.all.disable_ipv6=1")
    await one.serve()
    one.ovl("network create both --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    one.ovl("network create six --subnet fd00:65:20::/64")
    one.ovl("run -d --network both --name a")
    expect(one.endpoint("a").egress).toMatchObject({ ip: "172.18.0.2/16", ip6: null, gateway6: null })
    one.exec("a", "ping -c1 -W1 203.0.113.1")
    await until(() => JSON.stringify(one.status()).includes("no_ipv6_egress"), "the status warns", 15_000)
    one.ovl("network create sixes --subnet fd00:65:21::/64 --subnet fd00:65:22::/64")
    for (const network of ["six", "sixes"]) {
      const done = one.try(`run -d --network ${network} --name b --json`)
      expect([done.status, JSON.parse(done.stderr).error.code]).toEqual([4, "no_ipv6_egress"])
    }
    one.ovl("rm --force a")
  })
})

/** Bash command that prints the answer of a TCP server. */
function ask(address: string, port: number, patience: number): string {
  return `timeout ${patience} bash -c 'exec 3<>/dev/tcp/${address}/${port}; cat <&3' 2>/dev/null`
}

function askUdp(address: string, port: number): string {
  return `exec 3<>/dev/udp/${address}/${port}; printf x >&3; timeout 2 dd bs=100 count=1 status=none <&3 || true`
}
