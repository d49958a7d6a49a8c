import { expect, test } from "bun:test"
import { clusterStateOf, NODE_1, networkRecord, nodeRecord, RED } from "../src/overlay/fixture.ts"
import type { RouteRecord } from "../src/model/routing/route.ts"
import { routeProblem, routeView } from "../src/model/routing/view.ts"
import { viaText } from "../src/model/routing/settings.ts"

test("the hint for a route that is down fits its kind of router", () => {
  const nodes = [nodeRecord(NODE_1, "192.168.1.51")]
  const clusterState = clusterStateOf({ nodes, networks: [networkRecord(RED, 256, { name: "red" })], endpoints: [] })
  const route = { id: "1".repeat(16), networkId: RED, to: "10.8.0.0/24", from: "any", created: "" }
  const hintOf = (router: Partial<RouteRecord>) => routeProblem(clusterState, { ...route, ...router })?.hint
  expect(hintOf({ via: "gw" })).toBe(
    `start gw on network red, or let its traffic leave another way: \`ovl route rm ${route.id}\``,
  )
  expect(hintOf({ nodeIds: [NODE_1], relay: "route-00000001" })).toBe(
    `see \`ovl status\` on its nodes, or let its traffic leave another way: \`ovl route rm ${route.id}\``,
  )
})

test("a route names its removed node, and the command that binds it to the new one", () => {
  const nodes = [{ ...nodeRecord(NODE_1, "192.168.1.51"), name: "pi" }]
  const clusterState = clusterStateOf({ nodes, networks: [networkRecord(RED, 256, { name: "red" })], endpoints: [] })
  const former = { nodeIds: ["f".repeat(64)], nodeNames: ["pi"], relay: "route-00000001" }
  const route = { id: "1".repeat(16), networkId: RED, to: "10.8.0.0/24", from: "web", created: "", ...former }
  expect(viaText(routeView(clusterState, route))).toBe("node pi (removed)")
  expect(routeProblem(clusterState, route)).toMatchObject({
    message: expect.stringContaining("is down: node pi has joined again"),
    hint: expect.stringContaining("`ovl route add red --to 10.8.0.0/24 --node pi --from web`"),
  })
})
