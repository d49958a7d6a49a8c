import { expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { ROUTE_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routeGroups } from "../../model/routing/router-namespace.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import type { RouteObstacles } from "./route-obstacles.ts"
import { RouterNamespace, type RouterNamespaceOptions } from "./router-namespace.ts"

const ROUTE = { id: "1".repeat(64), networkId: RED, to: "192.168.7.0/24", nodeIds: [NODE_1], relay: "router" }

test.each(["isAttaching", "isDeferred"] as const)(
  "a router whose interfaces are still to come (%s) has no obstacle, and is set up afterwards",
  (reason) => {
    const group = routeGroups([ROUTE as RouteRecord])[0]!
    const owner = { program: ROUTE_PROGRAM } as EndpointRecord["owner"]
    const clusterState = clusterStateOf({
      nodes: [nodeRecord(NODE_1, "192.0.2.1")],
      networks: [networkRecord(RED, 256)],
      endpoints: [endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { workload: group.relay, owner })],
    })
    const pending = { isAttaching: false, isDeferred: false, [reason]: true }
    const kernel = new FakeKernel()
    const ensure = spyOn(kernel.routerNamespaces, "ensure").mockImplementation(() => {
      if (pending[reason]) throw new Error("no such device")
      return []
    })
    const options = {
      nodeId: NODE_1,
      clusterState,
      kernel,
      clock: new ManualClock(),
      log: silentLog,
      watching: { clock: new ManualClock(), routeProbes: [] },
      dataplane: { reconciler: pending, presence: { isAttaching: () => pending.isAttaching } },
    }
    const router = new RouterNamespace(options as unknown as RouterNamespaceOptions, {} as RouteObstacles, group)
    router.program()
    expect(router.obstacles()).toEqual([])
    pending[reason] = false
    router.program()
    expect(ensure).toHaveBeenCalledTimes(1)
  },
)
