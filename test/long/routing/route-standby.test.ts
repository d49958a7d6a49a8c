/** A second `--node` stands by for a route. */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import type { TestHost } from "../../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import {
  inside,
  LAN,
  LAN6,
  lanAddressOf,
  NAS,
  NAS6,
  plugIntoLan,
  refusal,
  routerNamespacesOn,
  removeRoutes,
  routesOf,
  setUnderlay,
  startLan,
} from "../../support/router-namespaces.ts"
import { raftOf, startServers } from "../../support/servers.ts"
import { ask } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"

const ELECTION_AND_TAKEOVER_MS = 60_000

describeUnless(NOT_ROOT, notInstalled("python3"))("a node that stands by", () => {
  let cluster: TestCluster
  let nas: TestHost
  let server: TestNode
  let first: TestNode
  let second: TestNode
  const fromApp = (to = NAS, waitSeconds = 1) => ask(inside(server, "app"), to, 80, { waitSeconds })
  const by = (node: TestNode, family: 4 | 6 = 4) => `nas ${lanAddressOf(node, family)} 1`
  const add = (nodes = "--node first --node second", to = LAN) =>
    server.json<RouteView>(`route add red --to ${to} ${nodes}`)
  const router = () => server.endpoint(routesOf(server)[0]!.relay!)
  const codesOf = (node: TestNode) => node.status().problems.map(({ code }) => code)

  beforeAll(async () => {
    ;[cluster, nas] = await Promise.all([TestCluster.start({ nodes: ["server", "first", "second"] }), startLan()])
    ;[server, first, second] = cluster.nodes as [TestNode, TestNode, TestNode]
    for (const node of [first, second]) plugIntoLan(nas, node)
    server.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    server.ovl("run -d --network red --name app")
  })
  afterEach(() => removeRoutes(server))
  afterAll(() => Promise.all([cluster.close(), nas.close()]))

  test("takes the router of a failed node with its addresses, and keeps it when that node returns", async () => {
    expect(add()).not.toHaveProperty("problems")
    add(undefined, LAN6)
    expect([fromApp(NAS, 5), routerNamespacesOn(second)]).toEqual([by(first), []])
    const { ip, ip6, mac } = router()
    const routes = server.exec("app", "ip route show table all")
    expect(routes).not.toContain("nexthop")
    setUnderlay(cluster, first, "down")
    await until(() => fromApp() === by(second), "the second node forwards")
    expect(fromApp(NAS6, 5)).toBe(by(second, 6))
    expect(router()).toMatchObject({ node: "second", ip, ip6, mac })
    expect(server.exec("app", "ip route show table all")).toBe(routes)
    setUnderlay(cluster, first, "up")
    await until(
      () => routerNamespacesOn(first).length + server.get<[]>("takeovers").length === 0,
      "the first node has let go",
    )
    expect([fromApp(NAS, 5), routesOf(server)[0]!.node]).toEqual([by(second), "second"])
    expect(codesOf(first)).not.toContain("endpoint_taken_over")
  })

  test("a daemon that is away for long loses the router, and stands by afterwards", async () => {
    add()
    await first.stop()
    await until(() => fromApp() === by(second), "the second node forwards")
    await first.resume()
    await until(() => routerNamespacesOn(first).length === 0, "the first node has let go")
    expect(routesOf(server)).toMatchObject([{ node: "second", state: "up" }])
    await second.stop("SIGKILL")
    await until(() => fromApp() === by(first), "the first node forwards")
    await second.resume()
  })

  test("a lost carrier hands the router over, shows in status, and its return moves nothing", async () => {
    add()
    const { ip } = router()
    nas.run("ip link set first down")
    await until(() => fromApp() === by(second), "the second node forwards")
    expect(router().ip).toBe(ip)
    const problem = first.status().problems.find(({ code }) => code === "route_no_standby")
    expect(problem?.message).toEndWith("node first has no carrier on lan")
    nas.run("ip link set first up")
    await until(() => !codesOf(first).includes("route_no_standby"), "the first node stands by")
    expect(add()).toMatchObject({ node: "second", state: "up" })
  })

  test("a lost route hands the router over", async () => {
    add()
    first.machine.run(`ip route del ${LAN}`)
    await until(() => fromApp() === by(second), "the second node forwards")
    first.machine.run(`ip route add ${LAN} dev lan`)
  })

  test("the router begins on a node that reaches the LAN, and stays where none does", async () => {
    nas.run("ip link set first down")
    expect(add()).toMatchObject({ node: "second", state: "up", problems: [{ code: "route_no_standby" }] })
    const { id } = router()
    nas.run("ip link set second down")
    await until(() => codesOf(second).includes("route_down"), "the node notices")
    expect(add()).toMatchObject({ node: "second", state: "down", reason: "node second has no carrier on lan" })
    expect(router().id).toBe(id)
    nas.sh("ip link set first up; ip link set second up")
  })

  test("route add warns if no leader would be left for a takeover", () => {
    const { problems } = add("--node server --node second")
    expect(problems).toMatchObject([
      { code: "route_no_standby", message: expect.stringContaining("no leader") },
      { code: "route_by_default_gateway", message: expect.stringContaining("node server") },
    ])
  })

  test("a limited node forwards for its tenant, and is asked while other networks change", async () => {
    server.ovl("tenant create acme")
    const limited = await cluster.addNode("limited")
    const token = server.ovl("token create --limited --tenant acme")
    await limited.launch([
      "join",
      server.address,
      "--token",
      token,
      "--name",
      "limited",
      "--advertise",
      limited.address,
    ])
    plugIntoLan(nas, limited)
    server.ovl("network create own --tenant acme")
    server.ovl("run -d --network own --name own --tenant acme")
    expect(refusal(server, `route add red --to ${LAN} --node limited`)).toBe("2 route_invalid")
    server.ovl(`route add own --tenant acme --to ${LAN} --node limited --node second`)
    expect(server.try(`exec --tenant acme own ping -c1 -W5 ${NAS}`).status).toBe(0)
    const route = () => server.json<RouteView[]>("route ls --tenant acme")[0]!
    expect(route().node).toBe("limited")
    nas.sh("ip link set second down; ip link set limited down")
    await until(() => codesOf(limited).includes("route_down"), "the node notices")
    server.ovl("run -d --network red --name other")
    expect(route().reason).toBe("node limited has no carrier on lan")
    nas.run("ip link set second up")
    await until(() => route().node === "second", "the other node has the router")
    server.ovl("tenant rm acme --force")
  })

  test("takes over from a node that is removed", async () => {
    add()
    await cluster.powerOff(first)
    await until(() => server.try("node rm first").status === 0, "the node is removed")
    await until(() => fromApp() === by(second), "the second node forwards")
  })
})

describeUnless(NOT_ROOT)("a router on the leader", () => {
  test("moves after the election", async () => {
    const cluster = await startServers(["s1", "s2", "s3"])
    try {
      const leader = cluster.node(raftOf(cluster.nodes[0]!).leader!)
      const [standby, other] = cluster.nodes.filter((each) => each !== leader) as [TestNode, TestNode]
      other.ovl("network create red --internal")
      other.ovl("run -d --network red --name app")
      const added = other.json(`route add red --to ${OUTSIDE} --node ${leader.name} --node ${standby.name}`)
      expect(added).not.toHaveProperty("problems")
      expect(added).toMatchObject({ node: leader.name })
      await cluster.powerOff(leader)
      const passes = () => other.machine.try(`ip netns exec ovl-app ping -c1 -W0.2 ${OUTSIDE}`).status === 0
      await until(passes, "the standby forwards", ELECTION_AND_TAKEOVER_MS)
      expect(routesOf(other)).toMatchObject([{ node: standby.name, state: "up" }])
    } finally {
      await cluster.close()
    }
  })
})
