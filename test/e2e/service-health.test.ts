/** Services while members fail, daemons stop and hosts die, with and without a server. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { healthBecomes, healthOf, serviceOf, warningsOf } from "../support/service-health.ts"
import { ServicePeer, type Target } from "../support/service-peer.ts"
import { ask } from "../support/service-ports.ts"
import { eventually, outlast, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"

const WEB: Target = ["10.65.10.100", 80, "tcp"]
const WEB6: Target = ["fd00:65::100", 80, "tcp"]
const VAULT: Target = ["fd00:66::100", 80, "tcp"]
const PUBLISHED = 8000

describeAsRoot("the health of members", () => {
  let cluster: TestCluster
  /** `far` has the members that fail. `near` has the client and the other members, and `server` no endpoint. */
  let server: TestNode
  let near: TestNode
  let far: TestNode
  let client: ServicePeer
  let remote: ServicePeer

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "near", "far"] })
    ;[server, near, far] = cluster.nodes as [TestNode, TestNode, TestNode]
    near.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64")
    near.ovl("network create safe --subnet fd00:66::/64 --secure --internal --closed")
    near.ovl("rule add safe --from client --to vault")
    client = await ServicePeer.run(near, "client", "--network red,safe")
    await ServicePeer.run(near, "a", "--network red --alias web")
    remote = await ServicePeer.run(far, "b", "--network red,safe --alias web --restart always")
    const common = "--port 80:8080 --interval 1s"
    near.ovl(`service create web --network red ${common} --vip ${WEB[0]} --vip ${WEB6[0]} -p ${PUBLISHED}:80`)
    near.ovl(`service create vault --network safe ${common} --vip ${VAULT[0]} --select b`)
    await healthBecomes(near, "web", "a passing, b passing")
    await healthBecomes(near, "vault", "b.safe passing")
  })
  afterAll(() => cluster.close())

  const membersAt = async (target: Target) => (await client.ask(target, 4)).map((each) => each.split(" ")[0]).join("")
  const published = (entry: TestNode) =>
    Array.from({ length: 2 }, () => ask({ machine: cluster.outside, source: OUTSIDE }, entry.address, PUBLISHED))
      .map((answer) => answer.split(" ")[0])
      .sort()
      .join("")
  const inFar = (command: string) => far.machine.run(`ip netns exec ovl-b ${command}`)

  test("a member that fails in one family loses only that one, and stays passing", async () => {
    inFar("ip6tables -A INPUT -p tcp -j REJECT --reject-with tcp-reset")
    await until(() => serviceOf(near, "web")!.members[1]!.failsIn === 6)
    expect([healthOf(near, "web"), await membersAt(WEB), await membersAt(WEB6)]).toEqual([
      "a passing, b passing",
      "aabb",
      "aaaa",
    ])
    near.ovl("service drain web a")
    expect(near.ovl("service ls")).toContain("1/2 (none in IPv6)")
    expect(warningsOf(near, "service_unavailable").join()).not.toContain("service web")
    inFar("ip6tables -F")
    inFar("iptables -A INPUT -p tcp -j REJECT --reject-with tcp-reset")
    await until(() => warningsOf(near, "service_unavailable").join().includes("no member is passing in IPv4"))
    expect(near.try("wait --for service=web").stderr).toContain("none in IPv4")
    inFar("iptables -F")
    near.ovl("service drain web a --undo")
    await until(() => serviceOf(near, "web")!.members[1]!.failsIn === undefined)
    await healthBecomes(near, "vault", "b.safe passing")
  })

  test("the members of a stopped daemon keep their traffic, and are reported as unknown", async () => {
    // A firewall must not make the host look dead.
    far.machine.run("iptables -I INPUT -p icmp -j DROP")
    const exchange = await client.open([WEB, WEB, VAULT])
    const before = await exchange()
    await far.stop("SIGKILL")
    await until(() => serviceOf(near, "web")!.members[1]!.unverified === true, "far counts as failed")
    expect([await membersAt(WEB), await membersAt(VAULT), published(server)]).toEqual(["aabb", "bbbb", "ab"])
    expect(await exchange()).toEqual(before)
    expect([near, server].flatMap((node) => warningsOf(node, "service_host_silent"))).toEqual([])
    expect(near.ovl("service ls")).toContain("1/2 (1 unknown)")
    for (const condition of ["service=vault", "member=web/b", "endpoint=b.red:up"])
      expect(near.try(`wait --for ${condition} --timeout 1s`).stderr).toContain("unknown")

    // The kernel of `far` cannot answer an endpoint that is newer.
    for (const node of [near, server]) node.ovl(`run -d --network red --name late-${node.name}`)
    for (const node of [near, server]) await healthBecomes(node, "web", "a passing, b critical")
    expect(serviceOf(near, "web")!.members[1]!.output).toContain("cannot answer the newer endpoints")
    expect(near.try("service ls").stderr).toMatch(/^web: member b fails: .*cannot answer the newer endpoints/m)
    expect([await membersAt(WEB), await exchange()]).toEqual(["aaaa", before])
    expect([near, server].flatMap((node) => warningsOf(node, "service_host_silent"))).toEqual([])
    await far.resume()
    await until(() => !serviceOf(near, "web")!.members[1]!.unverified)
    for (const node of [near, server]) await healthBecomes(node, "web", "a passing, b passing")
    for (const node of [near, server]) node.ovl(`rm -f late-${node.name}`)
  })

  test("a daemon that returns after its node has failed does not take its own members out", async () => {
    await far.stop("SIGKILL")
    await until(() => serviceOf(near, "web")!.members[1]!.unverified === true, "far counts as failed")
    await far.resume()
    await until(() => !serviceOf(server, "web")!.members[1]!.unverified, "far has reported its checks")
    await healthBecomes(far, "web", "a passing, b passing")
    expect(far.daemon!.stderr).toContain("node far is alive")
    expect(far.daemon!.stderr).not.toContain("member b of service web is critical")
  })

  test("a daemon that returns after its node has failed vouches for no member before its first check", async () => {
    near.ovl("service update web --interval 1m --check-timeout 1m")
    await far.stop("SIGKILL")
    await until(() => serviceOf(near, "web")!.members[1]!.unverified === true, "far counts as failed")
    // A second later the leader marks the stored result as stale, which no view shows.
    await outlast(3_000)
    for (const program of ["iptables", "ip6tables"]) inFar(`${program} -A INPUT -p tcp -j DROP`)
    await far.resume()
    await until(() => far.daemon!.stderr.includes("node far is alive"))
    const view = serviceOf(far, "web")!.members[1]!
    const waited = far.try("wait --for member=web/b --timeout 1s")
    for (const program of ["iptables", "ip6tables"]) inFar(`${program} -F`)
    near.ovl("service update web --interval 1s --check-timeout 1s")
    for (const node of [far, near, server]) await until(() => !serviceOf(node, "web")!.members[1]!.unverified)
    await healthBecomes(near, "web", "a passing, b passing")
    await healthBecomes(near, "vault", "b.safe passing")
    expect([view.unverified, waited.status]).toEqual([true, 1])
  })

  test("down returns when no node sends new connections to its members", async () => {
    far.ovl("down")
    expect([await membersAt(WEB), published(server)]).toEqual(["aaaa", "aa"])
    expect(serviceOf(near, "web")!.members[1]!.output).toBe("its node is going down")
    await far.resume()
    await until(() => far.try("exec b -- true").status === 0, "b runs again")
    remote = await ServicePeer.start(far, "ovl-b", "b")
    await healthBecomes(near, "web", "a passing, b passing")
  })

  test("without a server, a member that fails its check is left out by all nodes, and returns", async () => {
    await server.stop()
    await remote.stop()
    for (const node of [near, far]) await healthBecomes(node, "web", "a passing, b critical")
    expect([await membersAt(WEB), published(far)]).toEqual(["aaaa", "aa"])
    await ServicePeer.start(far, "ovl-b", "b")
    await healthBecomes(near, "web", "a passing, b passing")
    await healthBecomes(near, "vault", "b.safe passing")
    expect(await membersAt(WEB)).toBe("aabb")
  })

  test("without a server, a dead host's members are left out and their connections reset; the last one is tried", async () => {
    const exchange = await client.open([WEB, WEB])
    const visitor = await ServicePeer.clientOn(cluster.outside)
    const port: Target = [near.address, PUBLISHED, "tcp"]
    // Of each pair, one goes to b.
    const idle = [
      { at: WEB, peer: client, receive: await client.openIdle([WEB, WEB]) },
      { at: WEB6, peer: client, receive: await client.openIdle([WEB6, WEB6]) },
      { at: port, peer: visitor, receive: await visitor.openIdle([port, port]) },
    ]
    // It now has only the cluster state on its disk.
    await near.stop()
    await near.resume()
    expect((await exchange()).sort()).toEqual(["a", "b"])
    await cluster.powerOff(far)
    await healthBecomes(near, "web", "a passing, b critical")
    expect([await membersAt(WEB), await membersAt(WEB6), published(near)]).toEqual(["aaaa", "aaaa", "aa"])
    expect(warningsOf(near, "service_host_silent")).toEqual([expect.stringMatching(/: far$/)])
    for (const condition of ["endpoint=b.red:up", "node=far:alive", "nodes=2"])
      expect(near.try(`wait --for ${condition} --timeout 200ms`).stderr).toContain("unknown")
    for (const listing of ["node ls", "endpoint ls"]) expect(near.try(listing).stderr).toContain("the last ones known")
    near.ovl("wait --for endpoint=a:up")
    await near.stop()
    await near.resume()
    expect([await membersAt(WEB), published(near)]).toEqual(["aaaa", "aa"])
    await healthBecomes(near, "vault", "b.safe critical")
    expect(await client.briefly(() => client.ask(VAULT))).toEqual(["timeout"])
    expect(near.try("wait --for service=vault --timeout 1s").stderr).toContain("0 of 1 members")
    const isReset = async () => (await client.briefly(exchange)).sort().join() === "ECONNRESET,a"
    await eventually("the connection to b is reset", isReset, 2 * WAIT_TIMEOUT_MS)
    for (const { at, peer, receive } of idle) {
      const isOneReset = async () => (await peer.briefly(receive)).sort().join() === "ECONNRESET,timeout"
      await eventually(`a client that only waits at ${at} is reset`, isOneReset, WAIT_TIMEOUT_MS)
    }
  })
})
