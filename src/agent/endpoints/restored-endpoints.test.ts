import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { RECORD_RETRY_MS, RestoredEndpoints, type RestoredEndpointsOptions } from "./restored-endpoints.ts"

/** The number of calls that record a new namespace, if the cluster answers them with these errors and then accepts. */
async function callsAfter(...errors: OvlError[]): Promise<number> {
  const clock = new ManualClock()
  const clusterState = new ClusterState()
  const value = { id: "e", nodeId: "n", workload: "web", name: "web", origin: "run", netns: "/ns", netnsId: "old" }
  const endpoint = { ...value, networkId: "red", ip: "10.0.0.2/24" } as EndpointRecord
  clusterState.apply({ revision: 1, snapshot: true, changes: [{ type: "endpoint", id: "e", value: endpoint }] })
  let calls = 0
  const updateEndpoints = async () => {
    const error = errors[calls++]
    if (error) throw error
  }
  const fakes = { kernel: { identify: () => "new" }, cluster: { updateEndpoints } }
  const options = { ...fakes, clusterState, clock, nodeId: "n", log: silentLog } as unknown as RestoredEndpointsOptions
  await new RestoredEndpoints(options).record({ name: "web" })
  for (let round = 0; round < 5; round++) {
    clock.advance(RECORD_RETRY_MS)
    for (let turn = 0; turn < 20; turn++) await Promise.resolve()
  }
  return calls
}

test("a new namespace is recorded as soon as a server answers", async () => {
  const noServer = new OvlError("no_server", "no server")
  expect(await callsAfter(noServer, noServer)).toBe(3)
})

test("a refusal is not repeated", async () => {
  expect(await callsAfter(new OvlError("name_taken", "taken"))).toBe(1)
})
