import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { catalogOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { NetworkConnections } from "./network-connections.ts"

test("the workload's networks are updated even if its egress could not be moved", async () => {
  const red = networkRecord(RED, 256)
  const own = endpointRecord(1, RED, NODE_1, "10.65.10.2/24")
  const calls: string[] = []
  const connections = new NetworkConnections({
    hostMemberships: { attach: () => Promise.reject(new Error("no host is a member")) },
    taken: { dismiss: () => false },
    catalog: catalogOf({ nodes: [nodeRecord(NODE_1, "192.168.1.51")], networks: [red], endpoints: [own] }),
    nodeId: NODE_1,
    endpoints: {
      connect: () => Promise.reject(new Error("not asked for")),
      disconnect: () => Promise.reject(new OvlError("no_server", "no server answers")),
    },
    workloads: {
      attachTarget: () => null,
      settingsOn: () => ({}),
      forgetLostNetwork: () => false,
      updateNetworks: async (workload) => void calls.push(workload.name),
    },
    secureContainers: { release: () => false },
  })
  const outcome = await connections.disconnect(red, own.workload).catch((error: OvlError) => error.code)
  expect(outcome).toBe("no_server")
  expect(calls).toEqual([own.workload])
})
