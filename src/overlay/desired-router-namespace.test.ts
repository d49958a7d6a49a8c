import { expect, test } from "bun:test"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"
import { routeGroups } from "../model/routing/router-namespace.ts"
import type { RouteRecord } from "../model/routing/route.ts"
import { desiredRouterNamespace } from "./desired-router-namespace.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, RED } from "./fixture.ts"

test("a router on a LAN reaches its host's addresses there, as prefixes of both families", () => {
  const route = {
    id: "1".repeat(64),
    networkId: RED,
    to: "192.168.7.0/24",
    nodeIds: [NODE_1],
    relay: "r",
    device: "lan",
  }
  const egress = { gateway: "172.18.0.1", gateway6: "fd00:e::1" } as EndpointRecord["egress"]
  const state = desiredRouterNamespace(
    clusterStateOf({ nodes: [], networks: [networkRecord(RED, 256)], endpoints: [] }),
    {
      group: routeGroups([route as RouteRecord])[0]!,
      endpoint: endpointRecord(1, RED, NODE_1, "192.168.7.8/24", { egress }),
      carried: ["192.168.7.0/24", "fd00:7::/64"],
      hostAddresses: ["192.168.7.52", "fd00:7::52", "203.0.113.9"],
      onLink: [],
    },
  )
  expect(state.translated).toEqual(["192.168.7.52/32", "fd00:7::52/128"])
})
