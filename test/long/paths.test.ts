/** Paths between nodes in rarer situations, which take too long for every run. */
import { afterEach, expect, setDefaultTimeout, test } from "bun:test"
import { PASSTHROUGH_PORTS } from "../../src/model/tunnel/passthrough.ts"
import { LAST_RELEASE, releasedProgram } from "../compat/released.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot, isRoot, testUnless } from "../support/needs.ts"
import { allVote, joinServer } from "../support/servers.ts"
import {
  carriesTcp,
  dropInput,
  PingStream,
  pings,
  putBehindNat,
  SECRET,
  UnderlayTap,
  untilPair,
  untilPath,
} from "../support/tunnel.ts"
import { holdFault, until } from "../support/wait.ts"

const WAIT_MS = 60_000
/** A daemon that stands still this long misses a step of a key rotation, but its node does not count as failed. */
const LATE_MS = 4_000
setDefaultTimeout(300_000)

const released = isRoot ? releasedProgram(LAST_RELEASE) : { missing: "needs root" }
const withRelease = testUnless("missing" in released ? released.missing : null)
const OLD = "path" in released ? [released.path] : []

describeAsRoot("paths", () => {
  let cluster: TestCluster
  afterEach(() => cluster.close())

  const hosts = async <const Names extends string[]>(nodes: Names, start = true) => {
    cluster = await TestCluster.start({ nodes, start })
    return [...cluster.nodes] as { [At in keyof Names]: TestNode }
  }
  /** Each node gets a workload of its own name. */
  const connect = (nodes: TestNode[], options = "") => {
    cluster.nodes[0]!.ovl(`network create red ${options}`.trim())
    for (const node of nodes) node.ovl(`run -d --restart always --network red --name ${node.name}`)
  }
  const untilPings = (from: TestNode, to: TestNode, mtu?: number) =>
    until(
      () => pings(from, from.name, to.name, { waitSeconds: 1, mtu }),
      () => `${from.name} reaches ${to.name}: ${from.try("status").stdout}${to.try("status").stdout}`,
      WAIT_MS,
    )
  const codes = (node: TestNode) => node.status().problems.map(({ level, code }) => `${level} ${code}`)
  const rotateAll = async (node: TestNode) =>
    expect(await node.machine.start([...node.program, "node", "rotate-key", "--all"]).ended).toMatchObject({
      status: 0,
    })
  const onlyIpv6 = ({ machine }: TestNode, number: number) =>
    machine.sh(`ip -4 addr flush dev eth0; ip addr add fd00:1::${number}/64 dev eth0 nodad`)

  test("a switch that drops large packets: TCP passes on every kind of network, and an explicit MTU stays", async () => {
    const [a, b] = await hosts(["a", "b"])
    const networks = {
      auto: "",
      fixed: "--mtu 1450",
      vault: "--secure",
      six: "--subnet 10.6.0.0/24 --subnet fd00:6::/64",
    }
    for (const [name, options] of Object.entries(networks)) {
      a.ovl(`network create ${name} ${options}`.trim())
      for (const node of [a, b]) node.ovl(`run -d --network ${name} --name ${node.name}-${name}`)
    }
    cluster.underlay.run("ip link set p52 mtu 1300")
    await until(() => a.network("vault").mtu < 1200 && a.network("auto").mtu < 1200, "the MTUs follow", 2 * WAIT_MS)
    for (const name of Object.keys(networks)) {
      const both = [carriesTcp(a, `a-${name}`, b, `b-${name}`), carriesTcp(b, `b-${name}`, a, `a-${name}`)]
      expect([name, ...(await Promise.all(both))]).toEqual([name, true, true])
    }
    expect(a.exec("a-six", "ping -6 -c3 -i0.2 -W5 -M do -s 1232 b-six")).toContain(" 3 received")
    expect(pings(a, "a-vault", "b-vault", { mtu: a.network("vault").mtu })).toBe(true)
    expect([a.exec("a-fixed", "ip link show eth0"), a.network("six").mtu]).toEqual([
      expect.stringContaining("mtu 1450"),
      1280,
    ])
    await until(() => codes(a).includes("warning tunnel_mtu"), "hellos have found the narrow tunnel", WAIT_MS)
    expect(a.status().health).toBe("ok")
    cluster.underlay.run("ip link set p52 mtu 1500")
    await until(() => a.network("vault").mtu === 1390 && a.network("auto").mtu === 1450, "the MTUs return", WAIT_MS)
    await until(() => !a.machine.run("ip route").includes(" mtu "), "the route's limit is gone")
  })

  test("the relay is a server that both reach, and another one when that is lost; a server's own pair is relayed too", async () => {
    const [s1, s2, s3, a, b] = await hosts(["s1", "s2", "s3", "a", "b"], false)
    await s1.serve()
    for (const server of [s2, s3]) await joinServer(server, s1)
    await allVote([s1, s2, s3])
    for (const node of [a, b]) await node.join(s1)
    connect([s1, a, b], "--secure")
    const stream = new PingStream(a, "a", "b")
    await stream.flows()
    const ends = [s1, s3, a].map(({ address }) => dropInput(b, `-s ${address}`))
    await Promise.all([untilPair(a, b, "relay s2"), untilPair(s1, b, "relay s2")])
    expect([pings(a, "a", "b", { mtu: 1390 }), pings(s1, "s1", "b", { mtu: 1390 })]).toEqual([true, true])
    await stream.stop()
    const relayed = new PingStream(a, "a", "b")
    await s2.resume()
    await rotateAll(s2)
    expect(await relayed.stop()).toEqual([])
    ends[1]!()
    await cluster.powerOff(s2)
    await untilPair(a, b, "relay s3")
    await untilPings(a, b)
  })

  test("keys change without loss while a daemon is late, if the relay shares no network with the pair", async () => {
    const [s1, s2, s3, a, b] = await hosts(["s1", "s2", "s3", "a", "b"], false)
    await s1.serve()
    for (const node of [a, b]) await node.join(s1)
    for (const server of [s2, s3]) await joinServer(server, s1)
    await allVote([s1, s2, s3])
    for (const { address } of [s1, s3, a]) dropInput(b, `-p udp -s ${address}`)
    connect([a, b], "--secure")
    await untilPair(a, b, "relay s2")
    const lostInRotation = async (rotating: TestNode, late: TestNode) => {
      const stream = new PingStream(a, "a", "b")
      await stream.flows()
      const keyFile = () => rotating.machine.run(`cksum ${rotating.dataDir}/wireguard.json`)
      const before = keyFile()
      late.daemon!.signal("SIGSTOP")
      const rotation = s1.machine.start([...s1.program, "node", "rotate-key", rotating.name])
      await until(() => keyFile() !== before, "the rotation has begun")
      await holdFault(LATE_MS)
      late.daemon!.signal("SIGCONT")
      expect(await rotation.ended).toMatchObject({ status: 0 })
      return stream.stop()
    }
    const ofNode = await lostInRotation(a, s2)
    s2.machine.run(`iptables -t raw -I PREROUTING -p udp --dport ${PASSTHROUGH_PORTS.join(":")} -j DROP`)
    const isNested = (node: TestNode) => !node.status().tunnel!.peers.some(({ passthrough }) => passthrough)
    await until(() => [a, b].every(isNested), "the pair has left the passthrough", WAIT_MS)
    await untilPair(a, b, "relay s2")
    const ofRelay = await lostInRotation(s2, a)
    expect({ ofNode, ofRelay }).toEqual({ ofNode: [], ofRelay: [] })
  })

  test("keys change over a TLS link without loss, and the path returns after a reboot of both ends", async () => {
    const [hub, a, b] = await hosts(["hub", "a", "b"])
    dropInput(b, "-p udp")
    connect([hub, a, b])
    await Promise.all([untilPair(a, b, "tls hub"), untilPair(hub, b, "tls hub")])
    const streams = [new PingStream(a, "a", "b"), new PingStream(hub, "hub", "b")]
    await Promise.all(streams.map((stream) => stream.flows()))
    await rotateAll(hub)
    expect(await Promise.all(streams.map((stream) => stream.stop()))).toEqual([[], []])
    for (const node of [hub, b]) await cluster.powerOff(node)
    for (const node of [hub, b]) await cluster.powerOn(node)
    dropInput(b, "-p udp")
    for (const node of [hub, b]) await node.resume()
    await untilPings(a, b)
    await untilPings(hub, b)
  })

  test("a pair without any path makes both nodes degraded, and heals", async () => {
    const [, a, b] = await hosts(["hub", "a", "b"], false)
    await cluster.nodes[0]!.serve()
    await a.join(cluster.nodes[0]!)
    await b.join(cluster.nodes[0]!, { extra: ["--no-fallback"] })
    connect([a, b])
    const open = dropInput(b, "-p udp")
    await untilPair(a, b, "none")
    await until(() => a.try("status").status === 7 && b.try("status").status === 7, "both are degraded", WAIT_MS)
    // The frames stay on VXLAN, because no probe has passed the tunnel.
    expect(a.network("red").mtu).toBe(1450)
    open()
    await untilPair(a, b, "vxlan")
    await untilPings(a, b, 1450)
  })

  test.each([4, 6])("nodes of one family each meet through a server that advertises IPv%d", async (family) => {
    const [hub, four, six] = await hosts(["hub", "four", "six"], false)
    const tap = await UnderlayTap.start(cluster)
    hub.machine.run("ip addr add fd00:1::1/64 dev eth0 nodad")
    onlyIpv6(six, 3)
    for (const { machine } of [hub, four, six]) machine.run("sysctl -qw net.ipv4.conf.all.rp_filter=1")
    await hub.launch(["serve", "--advertise", family === 4 ? hub.address : "fd00:1::1"])
    await four.join(hub)
    await six.launch(["join", "fd00:1::1", "--token", hub.ovl("token create")])
    connect([hub, four, six])
    await Promise.all([untilPair(four, six, "relay hub"), untilPair(hub, six, "wireguard")])
    await untilPair(hub, four, family === 4 ? "vxlan" : "wireguard")
    for (const peer of [hub, four]) expect(pings(six, "six", peer.name, { mtu: 1370 })).toBe(true)
    expect([await carriesTcp(four, "four", six, "six"), await tap.contains(SECRET)]).toEqual([true, false])
    expect([hub, four, six].map(codes)).toEqual([hub, four, six].map(() => ["warning single_server"]))
    six.ovl("leave")
    await six.daemon!.ended
    expect(six.machine.run("ip rule")).not.toContain("247.110")
    await untilPings(hub, four)
  })

  test("a cluster with IPv6 addresses uses the tunnel while VXLAN is blocked", async () => {
    const [a, b] = await hosts(["a", "b"], false)
    for (const [at, node] of [a, b].entries()) onlyIpv6(node, at + 1)
    await a.launch(["serve"])
    await b.launch(["join", "fd00:1::1", "--token", a.ovl("token create")])
    connect([a, b])
    const open = dropInput(b, "-p udp --dport 4789", "ip6tables")
    await untilPair(a, b, "wireguard")
    await untilPings(a, b, 1370)
    open()
    await untilPair(a, b, "vxlan")
    await untilPings(a, b, 1430)
  })

  withRelease(
    "nodes behind NAT meet the last release directly and by the relay, and upgrade without loss",
    async () => {
      const [hub, home, old, far] = await hosts(["hub", "home", "old", "far"], false)
      for (const node of [home, old]) await putBehindNat(cluster, node)
      ;(await putBehindNat(cluster, far)).run("iptables -t nat -I POSTROUTING -o eth0 -j MASQUERADE --random-fully")
      old.program = OLD
      await hub.serve()
      for (const node of [home, old, far]) await node.launch(["join", hub.address, "--token", hub.ovl("token create")])
      connect([hub, home, far])
      await old.untilHasNetwork("red")
      old.ovl("run -d --restart always --network red --name old")
      await Promise.all([untilPath(home, old, "direct"), untilPath(old, home, "direct"), untilPath(far, old, "relay")])
      const streams = [hub, home, far].map((node) => new PingStream(node, node.name, "old"))
      await Promise.all(streams.map((stream) => stream.flows()))
      for (const program of [ovlCommand(), OLD, ovlCommand()]) {
        old.program = program
        await old.launch(["join"])
        await Promise.all(streams.map((stream) => stream.flows(400)))
      }
      await Promise.all([untilPair(home, old, "wireguard"), untilPair(far, old, "relay hub")])
      expect(await Promise.all(streams.map((stream) => stream.stop()))).toEqual([[], [], []])
    },
  )

  test("a rule that drops VXLAN inside the tunnel too leaves no path", async () => {
    const [a, b] = await hosts(["a", "b"])
    const rule = "INPUT -p udp --dport 4789 -j DROP"
    const errors = (node: TestNode) =>
      node.status().problems.flatMap(({ level, message }) => (level === "error" ? message : []))
    dropInput(b, "-p udp --dport 4789")
    a.ovl("network create red")
    for (const node of [a, b]) node.ovl(`run -d --network red --name ${node.name}`)
    await untilPair(a, b, "wireguard")
    b.machine.run(`iptables -I ${rule}`)
    const blocked = "VXLAN between a and b (UDP port 4789) is blocked inside their WireGuard tunnel"
    await until(() => errors(a).join().includes(blocked), "a reports the fault", 2 * WAIT_MS)
    expect([pings(a, "a", "b", { waitSeconds: 1 }), a.try("status").status]).toEqual([false, 7])
    expect(a.ovl("metrics")).toContain('ovl_paths{kind="none"} 1\n')
    expect(a.try("doctor -v").stdout).not.toContain("frames use WireGuard instead")
    b.machine.run(`iptables -D ${rule}`)
    await until(() => errors(a).length === 0, "the fault ends", WAIT_MS)
    expect(pings(a, "a", "b")).toBe(true)
  })
})
