import { expect, test } from "bun:test"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { serviceRecord } from "../../model/services/fixture.ts"
import { transitOf } from "../../model/services/transit.ts"
import type { TrackedService } from "../../model/services/tracker.ts"
import { endpointRecord, networkRecord, NODE_1, NODE_2, nodeRecord, RED } from "../../overlay/fixture.ts"
import { peerPaths } from "./peer-paths.ts"

test("a node that is limited to tenants polls the host of a published service's member", () => {
  const self = nodeRecord(NODE_1, "192.0.2.1", { tenants: ["acme"] })
  const host = nodeRecord(NODE_2, "192.0.2.2", { tunnel: { address: "247.111.0.2" } as never })
  const clusterState = new ClusterState()
  const changes: Change[] = [
    ...[self, host].map((value): Change => ({ type: "node", id: value.id, value })),
    { type: "network", id: RED, value: networkRecord(RED, 256, { tenant: "acme" }) },
  ]
  clusterState.apply({ revision: 1, snapshot: true, changes })
  const publish = [{ protocol: "tcp", address: null, hostPort: 8080, port: 80, count: 1 } as const]
  const members = [{ endpoint: endpointRecord(1, RED, NODE_2, "10.65.10.2/24") }]
  const services = [{ service: serviceRecord(1, RED, { publish }), members, standbys: [] } as unknown as TrackedService]
  const transits = [{ ...transitOf({ secure: true }), number: 2, families: [4 as const], vni: 1, mtu: 1_390 }]
  expect(peerPaths({ clusterState, self, services, transits })).toHaveLength(1)
})
