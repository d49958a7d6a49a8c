/** What may happen between the slices in which a node restores many workloads after a reboot. */
import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test"
import { existsSync, mkdirSync, rmSync } from "node:fs"
import { join } from "node:path"
import { ClusterStateReplica } from "../../src/agent/cluster-state/replica.ts"
import { DataPlane } from "../../src/agent/dataplane/dataplane.ts"
import { turnForSlice } from "../../src/agent/dataplane/jobs.ts"
import { WORKLOADS_PER_SLICE } from "../../src/agent/dataplane/reconciler.ts"
import { RECORDED_AT_ONCE } from "../../src/agent/endpoints/restored-endpoints.ts"
import { NAMESPACES_PER_SLICE, RESUMED_PER_SLICE } from "../../src/agent/workload/workload-lifecycle.ts"
import { VERSION } from "../../src/base/version.ts"
import { ClientFixture, type TestClient } from "./client-fixture.ts"
import { until } from "../support/wait.ts"

let fixture: ClientFixture
let node: TestClient
let names: string[]
/** The workload whose slice comes last. */
let last: { name: string }
let endpointIds: string[]

beforeEach(async () => {
  fixture = await ClientFixture.start(VERSION)
  node = await fixture.client("c1", "192.168.1.52")
})
afterEach(() => fixture.close())

const netnsOf = (name: string) => `/run/netns/ovl-${name}`
const withNamespace = () => names.filter((name) => node.kernel.identify(netnsOf(name)) !== null)
const withInterface = () => withNamespace().filter((name) => node.kernel.observeInterface(netnsOf(name), "eth0"))
const presentEndpointIds = () => [...node.agent.state.replica.clusterState.endpoints.keys()].sort()

/** Runs the workloads on a closed network, and takes the node to the point after a reboot where it restores them. */
async function reboot(count: number): Promise<void> {
  names = Array.from({ length: count }, (_, n) => `w${n}`)
  const { revision } = await fixture.cluster.createNetwork({ name: "red", closed: true })
  await node.agent.state.replica.waitForRevision(revision)
  const run = (name: string) =>
    node.agent.workloads.manager.run({ networks: ["red"], name, detach: true, restart: "always" })
  await Promise.all(names.map(run))
  endpointIds = presentEndpointIds()
  await node.stop()
  for (const name of names) node.kernel.host.deleteNamespace(netnsOf(name))
  rmSync(join(node.runDir, "workloads"), { recursive: true })
  mkdirSync(join(node.runDir, "workloads"))
  node.start()
  await node.agent.synced
  await node.agent.kernel.dataplane.settled()
}

/** Begins to create the namespaces, and resolves after the first slice. */
async function firstSlice(): Promise<{ restored: Promise<void> }> {
  const restored = node.agent.workloads.manager.lifecycle.restoreNamespaces()
  last = { name: node.agent.workloads.manager.list().at(-1)!.name }
  await turnForSlice()
  expect(withNamespace()).toHaveLength(NAMESPACES_PER_SLICE)
  return { restored }
}

async function resume(): Promise<void> {
  await node.agent.endpoints.manager.withdrawVanished(true)
  await node.agent.workloads.manager.lifecycle.resume()
  await node.agent.kernel.dataplane.settled()
}

describe("between two slices of namespaces", () => {
  beforeEach(() => reboot(NAMESPACES_PER_SLICE + 2))

  test("a reconcile repairs no interface, although the kernel has reused the namespaces' identities", async () => {
    const { kernel, agent } = node
    const identify = kernel.identify.bind(kernel)
    const former = new Map(
      Array.from(agent.state.replica.clusterState.endpoints.values(), (each) => [each.netns, each.netnsId]),
    )
    kernel.identify = (path) => identify(path) && (former.get(path) ?? identify(path))
    const { repairs } = agent.kernel.dataplane.health()
    const { restored } = await firstSlice()
    agent.kernel.dataplane.reconciler.reconcile()
    expect(withInterface()).toEqual([])
    await restored
    await resume()
    expect({ connected: withInterface(), ...agent.kernel.dataplane.health() }).toMatchObject({
      connected: names,
      repairs,
    })
  })

  test("a removed workload leaves nothing behind, and the others keep their endpoints", async () => {
    const { restored } = await firstSlice()
    await Promise.all([node.agent.workloads.manager.remove(last, { force: true }), restored.then(resume)])
    const others = names.filter((name) => name !== last.name)
    expect({ namespaces: withNamespace(), connected: withInterface(), known: node.known() }).toEqual({
      namespaces: others,
      connected: others,
      known: others.toSorted(),
    })
    expect(existsSync(join(node.runDir, "workloads", last.name))).toBe(false)
  })

  test("a restarted workload has its interface when the call returns", async () => {
    const { restored } = await firstSlice()
    const { name } = node.agent.workloads.manager.list()[0]!
    const restart = node.agent.workloads.manager.restart({ name }, { graceMs: 0 })
    const connected = restart.then(() => withInterface().includes(name))
    const [isConnected] = await Promise.all([connected, restored.then(resume)])
    expect({ isConnected, ids: presentEndpointIds() }).toEqual({ isConnected: true, ids: endpointIds })
  })

  test("an exec and a connect wait for the workload's namespace", async () => {
    const { restored } = await firstSlice()
    const workloads = node.agent.workloads.manager
    const hasNamespace = async () => withNamespace().includes(last.name)
    const [exec, connect] = await Promise.all([
      workloads.enter(last).then(hasNamespace),
      workloads.changeNetworks(last, hasNamespace),
      restored,
    ])
    expect({ exec, connect }).toEqual({ exec: true, connect: true })
  })

  test("the daemon stops after a network has changed, and the next one restores all workloads with their endpoints", async () => {
    const { restored } = await firstSlice()
    const repairs = spyOn(node.agent.workloads.manager.lifecycle.networks, "repair")
    node.agent.workloads.manager.lifecycle.networksChanged()
    expect(repairs).not.toHaveBeenCalled()
    expect(node.agent.workloads.manager.restoreRecords()).toEqual([])
    await Promise.all([node.agent.workloads.manager.close(), restored.then(resume)])
    await node.stop()
    expect(withNamespace()).toHaveLength(NAMESPACES_PER_SLICE)
    node.start()
    await node.agent.synced
    await node.agent.workloads.manager.lifecycle.restoreNamespaces()
    await resume()
    expect({ connected: withInterface(), ids: presentEndpointIds() }).toEqual({ connected: names, ids: endpointIds })
  })
})

describe("between two slices of resumed workloads", () => {
  async function firstResumed() {
    await reboot(RESUMED_PER_SLICE + 1)
    const { lifecycle } = node.agent.workloads.manager
    await (await firstSlice()).restored
    const joins = spyOn(lifecycle.networks, "join")
    const joined = () => joins.mock.calls.map(([{ name }]) => name)
    const resumed = lifecycle.resume()
    await turnForSlice()
    expect(joined()).toHaveLength(RESUMED_PER_SLICE)
    return { resumed, joined }
  }

  test("a stopped workload is not started", async () => {
    const { resumed, joined } = await firstResumed()
    await Promise.all([node.agent.workloads.manager.stop(last, { graceMs: 0 }), resumed])
    expect(joined()).not.toContain(last.name)
    expect(withNamespace()).not.toContain(last.name)
  })

  test("a daemon that stops starts no further workload", async () => {
    const { resumed, joined } = await firstResumed()
    await Promise.all([node.agent.workloads.manager.close(), resumed])
    expect(joined()).toHaveLength(RESUMED_PER_SLICE)
  })
})

test("a restarted client acknowledges no revision before the reconcile that may remove has run", async () => {
  await reboot(WORKLOADS_PER_SLICE + 1)
  await node.agent.workloads.manager.lifecycle.restoreNamespaces()
  await resume()
  await node.stop()
  using synced = spyOn(DataPlane.prototype, "clusterStateSynced")
  const reports: boolean[] = []
  spyOn(fixture.cluster, "reportProgrammed").mockImplementation(() => {
    reports.push(synced.mock.calls.length > 0 && node.agent.kernel.dataplane.settled() === null)
  })
  const held = spyOn(ClusterStateReplica.prototype, "start").mockImplementation(() => {})
  node.start()
  held.mockRestore()
  await node.agent.kernel.dataplane.reconciler.fullPassEnded()
  await node.agent.kernel.dataplane.settled()
  node.agent.state.replica.start()
  await until(
    () => reports.length > 0,
    () => "no revision is acknowledged",
  )
  expect(reports[0]).toBe(true)
})

test("the new namespaces are recorded in the cluster a few at a time", async () => {
  await reboot(RECORDED_AT_ONCE + 4)
  const update = fixture.cluster.updateEndpoints.bind(fixture.cluster)
  const calls = { open: 0, most: 0 }
  spyOn(fixture.cluster, "updateEndpoints").mockImplementation(async (...args) => {
    calls.most = Math.max(calls.most, ++calls.open)
    await turnForSlice()
    return update(...args).finally(() => calls.open--)
  })
  await node.agent.workloads.manager.lifecycle.restoreNamespaces()
  await resume()
  const unrecorded = () =>
    [...node.agent.state.replica.clusterState.endpoints.values()].filter(
      ({ netns, netnsId }) => node.kernel.identify(netns!) !== netnsId,
    )
  await until(
    () => unrecorded().length === 0,
    () => `${unrecorded().length} namespaces are not recorded`,
  )
  expect(calls.most).toBeLessThanOrEqual(RECORDED_AT_ONCE)
})
