/** Counts what an attach reads from the kernel and writes to it: neither grows with the network. */
import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { renderPlan } from "../../model/kernel/operation.ts"
import {
  clusterStateOf,
  endpointRecord,
  manyEndpoints,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../overlay/fixture.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import { DataPlane } from "./dataplane.ts"
import { WITHOUT_DAEMON } from "./fixture.ts"

/** Records every kernel call as a line in `calls`. */
function counted(kernel: Kernel, calls: string[]): Kernel {
  return new Proxy(kernel, {
    get(target, name) {
      const member: unknown = Reflect.get(target, name)
      if (typeof member !== "function") return member
      return (...given: unknown[]): unknown => {
        calls.push(String(name))
        return Reflect.apply(member, target, given)
      }
    },
  })
}

/** Returns the kernel calls and operations of one attach beside so many local and remote endpoints. */
function attachBeside(local: number, remote: number) {
  const fake = new FakeKernel({ facts: { routes: [] } })
  const calls: string[] = []
  const here = manyEndpoints(local, RED, NODE_1, "10.65.1.0").map((each) => ({
    ...each,
    netns: `/run/netns/${each.name}`,
  }))
  const remoteEndpoints = manyEndpoints(remote, RED, NODE_2, "10.65.64.0").map((each) => ({
    ...each,
    id: `f${each.id.slice(1)}`,
  }))
  for (const { netns } of here) fake.host.addNamespace(netns)
  const parts = {
    nodes: [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")],
    networks: [networkRecord(RED, 256, { subnets: [{ subnet: "10.65.0.0/16", gateway: "10.65.0.1" }] })],
  }
  const one = endpointRecord(1, RED, NODE_1, "10.65.0.2/16", { netns: "/run/netns/w1" })
  fake.host.addNamespace("/run/netns/w1")
  const clusterState = clusterStateOf({ ...parts, endpoints: [...here, ...remoteEndpoints] })
  const dataplane = new DataPlane({
    ...WITHOUT_DAEMON,
    serviceTracker: new ServiceTracker(clusterState),
    kernel: counted(fake, calls),
    clusterState,
    nodeId: NODE_1,
    clock: new ManualClock(),
    log: silentLog,
  })
  dataplane.reconciler.reconcile()
  clusterState.applyUnversioned([{ type: "endpoint", id: one.id, value: one }])
  fake.performed.length = 0
  calls.length = 0
  dataplane.attacher.attach([one])
  const operations = renderPlan(fake.performed)
  dataplane.close()
  return { calls, operations }
}

test("an attach costs the same in a network of ten endpoints and of five thousand (pain 24)", () => {
  const few = attachBeside(5, 5)
  expect(few.operations).toContain("veth")
  // Reading a whole network takes longer the larger it is.
  expect(few.calls.filter((call) => call.startsWith("observe"))).toEqual([])
  expect(attachBeside(5, 5_000)).toEqual(few)
  expect(attachBeside(500, 5)).toEqual(few)
})
