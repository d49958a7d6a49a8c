/** `ovl route add --node`: a LAN behind a node, and one egress address for a network. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { RouteView } from "../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import type { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { untilObserved } from "../support/observed.ts"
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
  startLan,
} from "../support/router-namespaces.ts"
import { ask, serveIn } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"

const NOTICED_MS = 40_000

describeUnless(NOT_ROOT, notInstalled("python3", "nft"))("a route by a node", () => {
  let cluster: TestCluster
  let nas: TestHost
  let one: TestNode
  let two: TestNode
  const fromApp = (to: string) => ask(inside(one, "app"), to, 80, { waitSeconds: 5 })

  beforeAll(async () => {
    ;[cluster, nas] = await Promise.all([TestCluster.start({ nodes: ["n1", "n2"] }), startLan()])
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    plugIntoLan(nas, two)
    await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
    await serveIn(two, "/proc/1/ns/net", "n2")
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    one.ovl("run -d --network red --name app")
  })
  afterAll(() => Promise.all([cluster.close(), nas.close()]))

  test("reaches a LAN and the node's own address on it at once, in both families", () => {
    const added = one.json<RouteView>(`route add red --to ${LAN} --node n2`)
    expect(fromApp(NAS)).toBe(`nas ${lanAddressOf(two)} 1`)
    expect(added).toMatchObject({ nodes: ["n2"], node: "n2", state: "up" })
    expect(added).not.toHaveProperty("problems")
    one.ovl(`route add red --to ${LAN6} --node n2`)
    expect(fromApp(NAS6)).toBe(`nas ${lanAddressOf(two, 6)} 1`)
    expect(fromApp(lanAddressOf(two))).toStartWith("n2 ")
    expect(fromApp(lanAddressOf(two, 6))).toStartWith("n2 ")
    expect(routerNamespacesOn(two)).toHaveLength(1)
  })

  test("is down and an error while a firewall of its host drops the packets, in each family by itself", async () => {
    const states = () =>
      routesOf(one)
        .map(({ state }) => state)
        .join()
    // The failure is an error only after a probe has passed. A router shows that until a workload gets an answer.
    removeRoutes(one)
    for (const to of [LAN, LAN6]) one.ovl(`route add red --to ${to} --node n2`)
    await untilObserved(two, `red to ${LAN6}`, /^a probe has passed/)
    two.machine.sh("nft 'table ip6 other { chain passing { type filter hook forward priority 0; policy drop; }; }'")
    await until(() => states() === "up,down", states, NOTICED_MS)
    const problem = two.status().problems.find(({ code }) => code === "route_blocked")
    expect(problem).toMatchObject({ level: "error", message: expect.stringContaining("table ip6 other") })
    two.machine.run("nft delete table ip6 other")
    await until(() => states() === "up,up", states)
  })

  test("a member's own route leads no further than the routes", () => {
    const router = one.endpoint(routesOf(one)[0]!.relay!).ip!.split("/")[0]!
    for (const address of [OUTSIDE, two.address]) {
      one.exec("app", `ip route add ${address} via ${router}`)
      expect(fromApp(address)).toBe("EHOSTUNREACH")
      one.exec("app", `ip route del ${address}`)
    }
  })

  test("the router and its name belong to the routes", () => {
    const { relay } = routesOf(one)[0]!
    one.ovl("network create blue")
    for (const line of [`detach ${relay}`, `network disconnect red ${relay}`, `network connect blue ${relay}`])
      expect(refusal(two, line)).toBe("4 endpoint_of_route")
    expect(refusal(one, `endpoint rm ${relay}`)).toBe("4 node_not_failed")
    two.machine.run("ip netns add mine")
    expect(refusal(two, `attach --network blue --netns mine --name ${relay}`)).toBe("4 name_taken")
    expect(refusal(two, `attach --network blue --netns ${routerNamespacesOn(two)[0]}`)).toEndWith("netns_is_hidden")
  })

  test("the last route takes the router with it", () => {
    removeRoutes(one)
    expect(routerNamespacesOn(two)).toEqual([])
    expect(one.ovl("endpoint ls")).not.toContain("route-")
  })

  test("a node that would send a private destination to its default gateway is named", () => {
    const { problems } = one.json<RouteView>(`route add red --to ${LAN} --node n1`)
    removeRoutes(one)
    expect(problems).toMatchObject([
      { code: "route_by_default_gateway", message: expect.stringContaining("node n1 sends") },
    ])
  })

  test("a default route leaves by the node's address, refuses the family that it lacks, and keeps the host closed", () => {
    const { state, problems } = one.json<RouteView>("route add red --to default --node n2")
    expect(fromApp(OUTSIDE)).toBe(`outside ${two.address} 1`)
    expect([state, problems?.[0]?.message]).toEqual(["up", expect.stringMatching(/refuses IPv6: node n2 has no IPv6/)])
    expect(fromApp("2001:db8::1")).toMatch(/^E(HOST|NET)UNREACH$/)
    expect(fromApp(two.address)).toBe("EHOSTUNREACH")
    expect(two.status().problems.map(({ code }) => code)).not.toContain("route_down")
  })

  test("a default route does not lead to the node's LAN, which needs its own route", () => {
    const byDefault = fromApp(NAS)
    const { id } = one.json<RouteView>(`route add red --to ${LAN} --node n2`)
    const byOwnRoute = fromApp(NAS)
    one.ovl(`route rm ${id}`)
    expect({ byDefault, byOwnRoute, afterRemoval: fromApp(NAS) }).toEqual({
      byDefault: "EHOSTUNREACH",
      byOwnRoute: `nas ${lanAddressOf(two)} 1`,
      afterRemoval: "EHOSTUNREACH",
    })
  })

  test("a default route does not lead to a LAN with public addresses either", async () => {
    const publicNas = "198.51.100.20"
    nas.run(`ip addr add ${publicNas}/32 dev lo`)
    two.machine.run("ip route add 198.51.100.0/24 dev lan")
    await until(() => fromApp(publicNas) === "EHOSTUNREACH", "the router refuses the LAN's prefix")
    one.ovl(`route add red --to ${publicNas} --node n2`)
    expect(fromApp(publicNas)).toBe(`nas ${lanAddressOf(two)} 1`)
  })

  test("down removes the router", () => {
    two.ovl("down --all")
    expect(routerNamespacesOn(two)).toEqual([])
  })
})
