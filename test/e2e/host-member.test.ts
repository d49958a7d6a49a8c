/** `ovl attach --host`: what the host reaches, each path that its guard closes, overlaps, names and repairs. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { withNamespace } from "../../src/linux/namespaces.ts"
import type { TraceView } from "../../src/model/diagnostics/trace.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { addressesIn, ask } from "../support/dns.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { keepersOf } from "../support/keeper.ts"

/** The host `two` on red, and its member `far` on `one`. */
const OWN = { 4: "10.65.10.9", 6: "fd00:65::9" }
const FAR = { 4: "10.65.10.3", 6: "fd00:65::3" }
/** The host's LAN, with the outside host as a neighbour. */
const LAN = { 4: "192.168.1.52", 6: "fd00:1::52" }
const NEIGHBOUR = { 4: "192.168.1.1", 6: "fd00:1::1" }
const FORGED = { 4: "198.18.0.7", 6: "fd00:99::7" }
const EXPOSED = 7000

let cluster: TestCluster
let one: TestNode
let two: TestNode

const hostNamespace = (machine: { fd: number }) => `/proc/self/fd/${machine.fd}`
const namespaceOf = (node: TestNode, workload: string) => node.machine.file(`/run/netns/ovl-${workload}`)
const problems = () => two.status().problems.flatMap(({ code }) => (code === "single_server" ? [] : code))
const guard = () => two.machine.try("nft list table inet ovl-host").stdout
const hasAddresses = () => {
  const { stdout } = two.machine.try("ip addr show dev ovlh-red up")
  return stdout.includes(`${OWN[4]}/24`) && stdout.includes(`${OWN[6]}/64`)
}

interface Path {
  name: string
  from: string
  source?: string
  to: [address: string, port: number]
  /** The namespace and port at which it arrives. */
  at: [netns: string, port: number]
}

function closedPaths(family: 4 | 6): Path[] {
  const far = namespaceOf(one, "far")
  const blue = namespaceOf(two, "blue")
  const host = hostNamespace(two.machine)
  const lan = hostNamespace(cluster.outside)
  const paths: Path[] = [
    { name: "a listener of the host", from: far, to: [OWN[family], 7001], at: [host, 7001] },
    { name: "another address of the host", from: far, to: [LAN[family], EXPOSED], at: [host, EXPOSED] },
    { name: "a forged source", from: far, source: FORGED[family], to: [OWN[family], EXPOSED], at: [host, EXPOSED] },
    { name: "a published port", from: far, to: [OWN[family], 8080], at: [blue, 80] },
    { name: "through the host to its LAN", from: far, to: [NEIGHBOUR[family], 7002], at: [lan, 7002] },
    { name: "from another network", from: blue, to: [FAR[family], 7003], at: [far, 7003] },
    { name: "from the LAN to a member", from: lan, to: [FAR[family], 7003], at: [far, 7003] },
    { name: "from the LAN to the host's address", from: lan, to: [OWN[family], EXPOSED], at: [host, EXPOSED] },
  ]
  return paths.map((path) => ({ ...path, name: `IPv${family}: ${path.name}` }))
}

/** Collects the datagrams that arrive at the ends of these paths. */
async function listenOn(paths: readonly Path[]) {
  const arrived = new Set<string>()
  const socket = { data: (_: unknown, bytes: Buffer) => void arrived.add(bytes.toString().trim()) }
  const places = new Map(paths.map(({ at }) => [at.join(), at]))
  const open = ([netns, port]: Path["at"]) =>
    withNamespace(netns, () => Bun.udpSocket({ hostname: "::", port, socket }))
  const sockets = await Promise.all([...places.values()].map(open))
  return { arrived, [Symbol.dispose]: () => sockets.map((each) => each.close()) }
}

/** Each datagram is fragmented. */
async function send(paths: readonly Path[], prefix: string): Promise<void> {
  for (const { name, from, source, to } of paths) {
    const hostname = source ?? (to[0].includes(":") ? "::" : "0.0.0.0")
    const socket = await withNamespace(from, () => Bun.udpSocket({ hostname }))
    socket.send(`${prefix}${name}`.padEnd(3_000), to[1], to[0])
    socket.close()
  }
}

describeAsRoot("the host as a member", () => {
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["one", "two"], start: false })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    // As on a host with Docker.
    two.machine.sh(`sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
      ip addr add ${LAN[6]}/64 dev eth0 nodad`)
    cluster.outside.sh(`ip addr add ${NEIGHBOUR[6]}/64 dev eth0 nodad
      ip route add 10.65.10.0/24 via ${LAN[4]}; ip route add fd00:65::/64 via ${LAN[6]}`)
    await one.serve()
    await two.join(one)
    // Anti-spoofing would close some of the paths by itself.
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64 --allow-spoof --multicast")
    one.ovl("network create blue --subnet 10.66.0.0/24 --subnet fd00:66::/64")
    one.ovl(`run -d --network red --name far --ip ${FAR[4]} --ip6 ${FAR[6]}`)
    two.ovl("run -d --network blue --name blue -p 8080:80/udp")
    two.ovl(`attach --network red --host --ip ${OWN[4]} --ip6 ${OWN[6]} --expose ${EXPOSED}/udp --expose 9100`)
  })
  afterAll(() => cluster.close())

  test("is an endpoint with the node's name, without egress, and no address of the node", () => {
    const expose = [
      { port: EXPOSED, protocol: "udp" as const },
      { port: 9100, protocol: "tcp" as const },
    ]
    expect(one.endpoint("two")).toMatchObject({ node: "two", ifname: "ovlh-red", egress: null, host: { expose } })
    expect(one.ovl("endpoint ls")).toMatch(/^two +red .* ovlh-red +up +host 7000\/udp 9100\/tcp$/m)
    expect(two.machine.run("ip -4 route show dev ovlh-red")).toMatch(/^10\.65\.10\.0\/24 proto kernel [^\n]*\s*$/)
    const keys =
      "net.ipv4.conf.ovlh-red.arp_ignore net.ipv4.conf.ovlh-red.arp_announce net.ipv6.conf.ovlh-red.accept_ra"
    expect(two.machine.run(`sysctl -n ${keys}`).trim().split("\n")).toEqual(["1", "2", "0"])
    expect(problems()).toEqual([])
    expect(two.try("doctor -v").stdout).not.toContain("ovlh-red")
    expect(JSON.stringify(two.nodes())).not.toMatch(/10\.65\.10\.9|fd00:65::9/)
  })

  test("ping and trace work in both directions, and trace names a port that is not exposed", () => {
    for (const pair of ["two far", "far two", "-6 two far", "-6 far two"])
      expect(one.ovl(`ping -c1 ${pair}`)).toContain("1 answered")
    const places = (line: string) => one.json<TraceView>(`trace ${line}`).hops.map(({ at }) => at)
    expect(places("two far").slice(0, 4)).toEqual(["ovlh-red", "veth9", "br0", "vxlan1"])
    expect(places("far two").slice(10, 14)).toEqual(["veth9", "ovlh-red", "ovlh-red", "veth9"])
    expect(one.try("trace far two --port 22").stderr).toContain("two is a host, and does not expose TCP port 22")
    expect(one.try("trace far two --port 9100").stderr).toContain("no program in two listens on TCP port 9100")
  })

  test("the gateway answers the host for members, and forwards none of its queries", async () => {
    const query = (name: string) => ask(hostNamespace(two.machine), "10.65.10.1", name)
    expect(addressesIn(await query("far.red"))).toEqual([FAR[4]])
    expect(await query("nobody.red")).toStartWith("NXDOMAIN")
    expect(await query("example.org")).toStartWith("REFUSED")
    expect(addressesIn(await ask(namespaceOf(one, "far"), "10.65.10.1", "two"))).toEqual([OWN[4]])
  })

  test("a network that overlaps the host's addresses, routes or other networks is refused", () => {
    two.machine.sh("ip route add 10.70.0.0/16 via 192.168.1.1; ip -6 route add blackhole fd00:71::/48 table 7")
    const overlaps = {
      "10.65.10.0/24": "network red, which the host is on",
      "192.168.1.48/28": "the host's address 192.168.1.52/24",
      "10.70.1.0/24": "the host's route to 10.70.0.0/16",
      "fd00:71::/64": "the host's route to fd00:71::/48",
    }
    for (const [at, [subnet, what]] of Object.entries(overlaps).entries()) {
      two.ovl(`network create green${at} --subnet ${subnet}`)
      const { status, stderr } = two.try(`attach --network green${at} --host`)
      expect([status, stderr]).toEqual([4, expect.stringContaining(`(${subnet}) overlaps ${what}`)])
    }
    expect(two.try("attach --network red --host --name again").stderr).toMatch(
      /already, as two\n.*network disconnect red two/,
    )
    expect(two.try("attach --network blue --host -p 80:80").stderr).toContain("publish cannot be used with host")
  })

  test("status reports an overlap that appears later", () => {
    two.machine.run("ip route add 10.65.10.128/25 via 192.168.1.1")
    expect(problems()).toEqual(["host_subnet_overlap"])
    two.machine.run("ip route del 10.65.10.128/25")
  })

  test("the guard returns after a flush, and the interface after it was renamed or set down", async () => {
    const before = guard()
    expect(before).toContain("ovlh-")
    two.machine.run("nft flush ruleset")
    await until(() => guard() === before, "the guard is back")
    two.machine.sh("ip link set ovlh-red down; ip link set ovlh-red name mine up || true")
    await until(() => hasAddresses() && two.machine.try("ip link show mine").status !== 0, "the interface is replaced")
    two.machine.run("ip link set ovlh-red down")
    await until(hasAddresses, "the interface is up")
    await until(() => two.machine.try("iptables -S OVL-INPUT").stdout.includes("ovlh-"), "iptables has its rules")
  })

  test("without a daemon the guard closes each path, and nothing else does", async () => {
    await two.stop()
    const routes = ([4, 6] as const).map(
      (family) => `ip route add ${LAN[family]} via ${OWN[family]}; ip route add ${NEIGHBOUR[family]} via ${OWN[family]}
        ip addr add ${FORGED[family]} dev lo`,
    )
    one.machine.run(["ip", "netns", "exec", "ovl-far", "sh", "-ec", routes.join("\n")])
    // Only the table is tested: the keeper has a copy, and iptables repeats a part of it.
    two.machine.run(["kill", ...keepersOf(two.machine)])
    await until(() => !two.machine.run("nft list tables").includes("ovl-keep"), "the copy is gone")
    two.machine.sh("iptables -F OVL-INPUT; ip6tables -F OVL-INPUT")
    const closed = [...closedPaths(4), ...closedPaths(6)]
    const from = namespaceOf(one, "far")
    const at: Path["at"] = [hostNamespace(two.machine), EXPOSED]
    const open = Object.values(OWN).map((address): Path => ({ name: address, from, to: [address, EXPOSED], at }))
    using listeners = await listenOn(closed)
    const haveArrived = (paths: Path[], prefix = "") => paths.filter(({ name }) => listeners.arrived.has(prefix + name))
    await send([...closed, ...open], "guarded ")
    await until(() => haveArrived(open, "guarded ").length === open.length, "the exposed port is reached")
    // The answers show that the host has handled what its neighbours sent before.
    for (const address of Object.values(LAN)) cluster.outside.run(`ping -c1 -W10 ${address}`)
    for (const address of Object.values(NEIGHBOUR)) two.machine.run(`ip netns exec ovl-blue ping -c1 -W10 ${address}`)
    two.machine.run("nft delete table inet ovl-host")
    await send(closed, "")
    await until(() => haveArrived(closed).length === closed.length, "all paths are open without the guard")
    expect(haveArrived(closed, "guarded ")).toEqual([])
  })

  test("a start restores the guard, and detach removes it with the interface", async () => {
    await two.resume()
    expect(guard()).toContain("ovlh-")
    two.ovl("detach two")
    expect(two.machine.sh("ip link; nft list ruleset")).not.toMatch(/ovlh-|ovl-host/)
  })
})
