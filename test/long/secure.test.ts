/** Secure networks in rarer situations, which take too long for every run. */
import { afterEach, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { allVote, joinServer } from "../support/servers.ts"
import { PingStream, pings, putBehindNat, untilPath, wgShow } from "../support/tunnel.ts"

const WAIT_MS = 60_000
const ROTATIONS = 10
/** With the 3 s of an attach, this ends before WireGuard itself replaces a silent session, after 15 s. */
const BEFORE_OWN_HANDSHAKE_MS = 8_000
setDefaultTimeout(300_000)

/**
 * The node begins every handshake, and gets no data in its first session: as if the peer sent with another key.
 * A message's first byte is its type, and data name their session in the second word (the WireGuard paper, 5.4).
 */
const FIRST_SESSION_IS_ONE_WAY = `table ip one-way {
  set first { typeof @th,96,32; size 1; flags dynamic; }
  chain in {
    type filter hook prerouting priority raw;
    udp dport 4794 @th,64,8 1 drop
    udp dport 4794 @th,64,8 4 add @first { @th,96,32 } counter drop
  }
}
`

describeAsRoot("the tunnel", () => {
  let cluster: TestCluster
  afterEach(() => cluster.close())

  const hosts = async <const Names extends string[]>(nodes: Names, start = true) => {
    cluster = await TestCluster.start({ nodes, start })
    return [...cluster.nodes] as { [At in keyof Names]: TestNode }
  }
  /** Each node gets a workload of its own name. */
  const connect = (nodes: TestNode[], options = "") => {
    nodes[0]!.ovl(`network create vault --secure ${options}`)
    for (const node of nodes) node.ovl(`run -d --network vault --name ${node.name}`)
  }
  const rotate = async (node: TestNode, which: string) =>
    expect(await node.machine.start([...node.program, "node", "rotate-key", which]).ended).toMatchObject({ status: 0 })
  const untilPings = (from: TestNode, to: TestNode) =>
    until(() => pings(from, from.name, to.name, { waitSeconds: 1 }), `${from.name} reaches ${to.name}`, WAIT_MS)

  test("carries a multicast network over IPv6, and loses nothing in many rotations", async () => {
    const [a, b] = await hosts(["a", "b"], false)
    for (const [at, { machine }] of [a, b].entries())
      machine.sh(`ip -4 addr flush dev eth0; ip addr add fd00:1::${at + 1}/64 dev eth0 nodad`)
    await a.launch(["serve", "--advertise", "fd00:1::1"])
    await b.launch(["join", "fd00:1::1", "--token", a.ovl("token create"), "--advertise", "fd00:1::2"])
    connect([a, b], "--multicast --internal")
    expect([a.network("vault").mtu, pings(a, "a", "b", { mtu: 1370 })]).toEqual([1370, true])
    const stream = new PingStream(a, "a", "b", { perSecond: 500 })
    for (let round = 0; round < ROTATIONS; round++) await rotate(a, "--all")
    expect(await stream.stop()).toEqual([])
    expect(wgShow(a, "peers")).toEqual(wgShow(b, "public-key"))
  })

  test("names a port that is in use, and changes keys although the standby port is blocked", async () => {
    const [a, b] = await hosts(["a", "b"])
    b.machine.run("ip link add other up type vxlan id 1 dstport 4794")
    connect([a])
    expect(b.try("run -d --network vault --name b").stderr).toContain("UDP port 4794 is in use")
    b.machine.run("ip link del other")
    b.ovl("run -d --network vault --name b")
    expect(pings(a, "a", "b")).toBe(true)
    b.machine.run("iptables -I INPUT -p udp --dport 4795 -j DROP")
    const stream = new PingStream(a, "a", "b", { perSecond: 10 })
    await rotate(a, "b")
    await stream.stop()
    expect(b.daemon!.stderr).toContain("key rotation continues without a handshake")
  })

  test.each(["a", "b"])("replaces a first session in which %s receives no data", async (name) => {
    const [a, b] = await hosts(["a", "b"])
    const { machine } = cluster.node(name)
    machine.run("nft -f -", { input: FIRST_SESSION_IS_ONE_WAY })
    connect([a, b])
    const passes = () => pings(b, "b", "a", { waitSeconds: 1 })
    expect(passes() || b.ovl("events --type nodes_lagging").includes("has no tunnel yet to a")).toBe(true)
    await until(passes, "the next session carries packets", BEFORE_OWN_HANDSHAKE_MS)
    expect(machine.run("nft list chain ip one-way in")).toMatch(/counter packets [1-9]/)
  })

  test("returns after a restore from a backup that is older than the network and its keys", async () => {
    const [lost, a, b] = await hosts(["lost", "a", "b"])
    const file = join(cluster.scratch, "cluster.age")
    const passphrase = join(cluster.scratch, "passphrase")
    writeFileSync(passphrase, "a passphrase for a test\n", { mode: 0o600 })
    lost.ovl(`backup save ${file} --passphrase-file ${passphrase}`, { timeoutMs: WAIT_MS })
    connect([a, b])
    lost.ovl("down --all")
    await lost.serve({ extra: ["--restore", file, "--passphrase-file", passphrase] })
    await until(() => lost.status().endpoints === 2, "the endpoints are registered again", WAIT_MS)
    lost.ovl("run -d --network vault --name lost")
    await untilPings(a, b)
    await untilPings(lost, b)
  })

  test("keeps a direct path through rotations and restarts, and changes to another relay", async () => {
    const [s1, s2, s3, a, b] = await hosts(["s1", "s2", "s3", "a", "b"], false)
    const router = await putBehindNat(cluster, a)
    await putBehindNat(cluster, b)
    await s1.serve()
    for (const server of [s2, s3]) await joinServer(server, s1)
    await allVote([s1, s2, s3])
    for (const node of [a, b]) await node.launch(["join", s2.address, "--token", s1.ovl("token create")])
    connect([a, b])
    const stream = new PingStream(a, "a", "b")
    await untilPath(a, b, "direct")
    await rotate(s1, "--all")
    await a.launch(["join"])
    await untilPath(a, b, "direct")
    expect(await stream.stop()).toEqual([])
    router.run(`iptables -A FORWARD -d ${cluster.node("b-router").address} -j DROP`)
    await untilPath(a, b, "relay")
    const relayed = new PingStream(a, "a", "b")
    s1.machine.run("ip link set eth0 down")
    await relayed.stop()
    await until(() => a.ovl("node ls").includes("relay through s2"), "the next server relays", WAIT_MS)
  })
})
