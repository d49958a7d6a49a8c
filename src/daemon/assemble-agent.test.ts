/**
 * Tests two nodes in one process, with the real cluster, store (in memory), agents and workloads, over fake kernels.
 */
import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test"
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { Identity } from "../agent/host/identity.ts"
import type { OvlError } from "../base/errors.ts"
import { silentLog } from "../base/log.ts"
import { FakeKernel } from "../kernel/fake/fake-kernel.ts"
import { systemClock, systemRandom } from "../linux/runtime/system-clock.ts"
import { renderPlan } from "../model/kernel/operation.ts"
import { createClusterIfNew } from "../cluster/bootstrap.ts"
import { type LocalCluster, openCluster } from "../cluster/local-cluster.ts"
import { FakeReplication } from "../cluster/servers/replication-fake.ts"
import { openMemoryStore } from "../store/open-memory.ts"
import { createKeyAndRequest } from "../transport/tls/certificates.ts"
import { workloadStatus } from "../model/workloads/workload-status.ts"
import { type Agent, assembleAgent } from "./assemble-agent.ts"
import { ON_FAKE_KERNEL } from "./fixture.ts"
import { until } from "../../test/support/wait.ts"

const UNDERLAY = {
  links: [{ name: "e0", mtu: 1500, up: true }],
  routes: [{ dst: "default", via: "192.168.1.1", device: "e0" }],
}

const SANDBOX = "/run/docker/netns/1"

let dir: string
let cluster: LocalCluster
let agents: Agent[]

interface TestNode {
  id: string
  kernel: FakeKernel
  agent: Agent
  runDir: string
}

async function start(id: string, name: string, kernel: FakeKernel): Promise<TestNode> {
  const runDir = join(dir, name)
  mkdirSync(join(runDir, "workloads"), { recursive: true })
  const identity = { nodeId: id, name, role: "server", clusterId: "c", servers: ["192.168.1.51:8300"] } as Identity
  const agent = assembleAgent({ ...ON_FAKE_KERNEL, identity, runDir, dataDir: runDir, kernel, cluster, log: silentLog })
  agents.push(agent)
  await agent.components.start()
  agent.state.replica.start()
  await agent.synced
  await cluster.announceNode({ nodeId: id, instance: "0".repeat(32), address: "", bootId: "" })
  return { id, kernel, agent, runDir }
}

async function twoNodes(): Promise<[TestNode, TestNode]> {
  const store = openMemoryStore({ clock: systemClock })
  const self = { id: "a".repeat(64), name: "h1", address: "192.168.1.51", peerAddress: "192.168.1.51:8300" }
  const facts = { version: "1.0.0", underlayMtu: 1500, bootId: "b" }
  const where = { clock: systemClock, random: systemRandom }
  await createClusterIfNew(store, { ...where, kvPrefix: "ovl", self: { ...self, ...facts } })
  cluster = openCluster({ store, replication: new FakeReplication(self.id), ...where, log: silentLog, self: self.id })
  const { token } = await cluster.createToken({})
  const { csrPem } = await createKeyAndRequest({ nodeId: "x", name: "h2" })
  const second = await cluster.join({ token, csrPem, name: "h2", address: "192.168.1.52", role: "client", ...facts })
  const kernel = () => new FakeKernel({ facts: UNDERLAY })
  return [await start(self.id, "h1", kernel()), await start(second.node.id, "h2", kernel())]
}

function rows(node: TestNode): string[] {
  return node.kernel.listHiddenNamespaces().flatMap(({ netns }) => {
    const seen = node.kernel.observeNetwork(netns)
    return [
      ...(seen?.fdb ?? []).map((row) => `fdb ${row.mac} dst ${row.dst}`),
      ...(seen?.neighbours ?? []).map((row) => `neigh ${row.ip} ${row.mac}`),
    ]
  })
}

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-agent-"))
  agents = []
})
afterEach(() => {
  for (const agent of agents) agent.components.close()
  cluster.close()
  rmSync(dir, { recursive: true })
})

describe("starting and removing a workload", () => {
  test("when run returns, every node of the network has its rows; after its removal, none has", async () => {
    const [h1, h2] = await twoNodes()
    await cluster.createNetwork({ name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    await h2.agent.workloads.manager.run({ networks: ["red"], name: "w2", detach: true })
    expect(rows(h1)).toEqual(["fdb 02:42:0a:41:0a:03 dst 192.168.1.52", "neigh 10.65.10.3 02:42:0a:41:0a:03"])
    expect(rows(h2)).toEqual(["fdb 02:42:0a:41:0a:02 dst 192.168.1.51", "neigh 10.65.10.2 02:42:0a:41:0a:02"])
    await h2.agent.workloads.manager.remove({ name: "w2" }, { force: true })
    expect(rows(h1)).toEqual([])
    expect(h2.kernel.inventory()).toEqual(new FakeKernel({ facts: UNDERLAY }).inventory())
  })

  test("a removal and the next attach wait for the deletion of the links, and other calls do not", async () => {
    const [h1] = await twoNodes()
    const workloads = h1.agent.workloads.manager
    const { dataplane } = h1.agent.kernel
    const { replica } = h1.agent.state
    await cluster.createNetwork({ name: "red" })
    await workloads.run({ networks: ["red"], name: "w1", detach: true })
    const deletion = Promise.withResolvers<void>()
    h1.kernel.slowDeletion = deletion.promise
    h1.kernel.performed.length = 0
    const removal = workloads.remove({ name: "w1" }, { force: true })
    await until(() => dataplane.removals.isBusy)
    const run = workloads.run({ networks: ["red"], name: "w2", detach: true })
    await until(() => replica.clusterState.endpoints.size > 0)
    await cluster.createNetwork({ name: "green" })
    expect([Bun.peek.status(removal), Bun.peek.status(run)]).toEqual(["pending", "pending"])
    expect(h1.kernel.performed.map(({ op }) => op)).toEqual(["netns-add"])
    deletion.resolve()
    await Promise.all([removal, run])
    expect(dataplane.interfaces.isInSync(replica.clusterState.findEndpoint("w2")!)).toBe(true)
    expect(dataplane.health()).toMatchObject({ inSync: true, repairs: 0 })
  })

  test("an attach waits for a VNI that the kernel is still releasing", async () => {
    const [h1] = await twoNodes()
    await cluster.createNetwork({ name: "red", vni: 300 })
    h1.kernel.host.addLink("", { name: "dying", vxlan: { vni: 300, local: "192.168.1.51", port: 4789, proxy: false } })
    const run = h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    await until(() => h1.kernel.performed.some(({ op }) => op === "netns-del"))
    h1.kernel.host.deleteLink("", "dying")
    await run
    expect(h1.agent.kernel.dataplane.interfaces.isInSync(h1.agent.state.replica.clusterState.findEndpoint("w1")!)).toBe(
      true,
    )
  })

  test("its interfaces are eth0, eth1, ... in order, the egress last, and only where the network is not internal", async () => {
    const [h1] = await twoNodes()
    await cluster.createNetwork({ name: "red", internal: true })
    await cluster.createNetwork({ name: "green" })
    await h1.agent.workloads.manager.run({ networks: ["red", "green"], name: "w1", detach: true })
    const own = [...h1.agent.state.replica.clusterState.endpoints.values()].map((each) => [
      each.name,
      each.ifname,
      each.egress?.ifname,
    ])
    expect(own.sort()).toEqual([
      ["w1", "eth0", undefined],
      ["w1.green", "eth1", "eth2"],
    ])
  })

  test("a network that was removed by force is not listed any more", async () => {
    const [h1] = await twoNodes()
    const { network } = await cluster.createNetwork({ name: "red" })
    await cluster.createNetwork({ name: "green" })
    await h1.agent.workloads.manager.run({ networks: ["red", "green"], name: "w1", detach: true })
    await cluster.removeNetwork({ id: network.id, force: true })
    const networksOfWorkloads = () => h1.agent.workloads.manager.list().map(({ networks }) => networks)
    await until(() => !networksOfWorkloads().flat().includes("red"))
    expect(networksOfWorkloads()).toEqual([["green"]])
  })

  test("its egress stays closed from the removal of its closed network until a disconnect", async () => {
    const [{ agent }] = await twoNodes()
    const { network } = await cluster.createNetwork({ name: "red", closedEgress: true })
    await cluster.createNetwork({ name: "green" })
    await agent.workloads.manager.run({ networks: ["green", "red"], name: "w1", detach: true })
    const states = new Set<string>()
    agent.kernel.dataplane.edge.onChange((_, after) => states.add(after?.policy.isClosed ? "closed" : "open"))
    await cluster.removeNetwork({ id: network.id, force: true })
    await until(() => agent.workloads.manager.problems().some(({ code }) => code === "workload_incomplete"))
    expect([...states]).toEqual(["closed"])
    await agent.workloads.connections.disconnectRemoved("red", { name: "w1" })
    expect([...agent.kernel.dataplane.edge.workloads()]).toEqual([])
  })

  test("its files: own names, and the gateway as resolver", async () => {
    const [h1, h2] = await twoNodes()
    await cluster.createNetwork({ name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    await h2.agent.workloads.manager.run({ networks: ["red"], name: "w2", detach: true })
    await h1.agent.workloads.manager.enter({ name: "w1" })
    const read = (name: string) => readFileSync(join(h1.runDir, "workloads/w1", name), "utf8").split("\n")
    expect(read("hosts").slice(2)).toEqual(["10.65.10.2\tw1 w1.red", ""])
    expect(read("resolv.conf")).toContain("nameserver 10.65.10.1")
  })
})

describe("a container that starts", () => {
  async function placedEndpoint() {
    const [h1] = await twoNodes()
    const subnets = [{ subnet: "10.65.10.0/24" }, { subnet: "fd00:65:10::/64" }]
    const { revision } = await cluster.createNetwork({ name: "red", subnets })
    await h1.agent.state.replica.waitForRevision(revision)
    const endpoint = await h1.agent.endpoints.manager.createPlaced({ network: "red", program: "docker" })
    h1.kernel.host.addNamespace(SANDBOX)
    return { ...h1, endpoint }
  }

  test("finds the rules of its IPv6 egress written, also after a reconcile", async () => {
    const { agent, kernel, endpoint } = await placedEndpoint()
    agent.kernel.dataplane.ipv6Egress.expect(true)
    agent.kernel.dataplane.reconciler.reconcile()
    const { firewall } = kernel.inventory()
    agent.kernel.dataplane.ipv6Egress.attach(endpoint, SANDBOX)
    agent.kernel.dataplane.ipv6Egress.expect(false)
    expect(kernel.observeEgress()?.ports).toHaveLength(1)
    expect(kernel.inventory().firewall).toEqual(firewall)
    expect(agent.kernel.dataplane.health().repairs).toBe(0)
  })

  test("leaves no rule behind if it gets no IPv6 egress", async () => {
    const { agent, kernel } = await placedEndpoint()
    const before = kernel.inventory()
    agent.kernel.dataplane.ipv6Egress.expect(true)
    expect(kernel.inventory()).not.toEqual(before)
    agent.kernel.dataplane.ipv6Egress.expect(false)
    expect(kernel.inventory()).toEqual(before)
  })

  test("and ends while its namespace is being recorded, has its interface recorded on the host", async () => {
    const { agent, kernel, endpoint } = await placedEndpoint()
    const { id, netns, ifname } = endpoint
    spyOn(kernel, "observeMarked").mockReturnValueOnce({ ...kernel.observeInterface(netns!, ifname)!, name: "eth0" })
    await Promise.all([
      agent.endpoints.manager.recordPlacement(id, SANDBOX),
      agent.endpoints.manager.recordReturn(id, ifname),
    ])
    expect(agent.state.replica.clusterState.endpoints.get(id)).toMatchObject({ netns, ifname })
  })
})

describe("failed operations are undone", () => {
  for (const op of ["vxlan-add", "veth-add", "addr-add", "route-replace"] as const)
    test(`${op} refused by the kernel`, async () => {
      const [h1, h2] = await twoNodes()
      await cluster.createNetwork({ name: "red" })
      const before = h1.kernel.inventory()
      h1.kernel.refuse = (operation) => operation.op === op
      await expect(h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })).rejects.toThrow()
      await until(() => h2.agent.state.replica.clusterState.endpoints.size === 0)
      h1.kernel.refuse = () => false
      expect(h1.kernel.inventory()).toEqual(before)
      expect([...h1.kernel.host.namespaces.keys()]).toEqual([""])
      expect(h1.agent.workloads.manager.list()).toEqual([])
      await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    })
})

describe("a new daemon with an existing kernel state", () => {
  test("changes nothing", async () => {
    const [h1] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    h1.agent.components.close()
    h1.kernel.performed.length = 0
    const again = await start(h1.id, "h1", h1.kernel)
    await again.agent.endpoints.manager.withdrawVanished(true)
    await again.agent.workloads.manager.lifecycle.resume()
    expect(renderPlan(h1.kernel.performed)).toBe("")
    expect(again.agent.workloads.manager.list().map((each) => [each.name, each.status])).toEqual([["w1", "running"]])
  })

  test("connects a restored workload whose new namespace has the identity of its old one", async () => {
    const [h1] = await twoNodes()
    const { kernel } = h1
    const identify = kernel.identify.bind(kernel)
    const ns = "/run/netns/ovl-w1"
    kernel.identify = (path) => (path === ns && identify(path) !== null ? "4:4026532000" : identify(path))
    await cluster.createNetwork({ name: "red" })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true, restart: "always" })
    h1.agent.components.close()
    kernel.apply([{ op: "netns-del", ns }], "all-or-nothing")
    const again = await start(h1.id, "h1", kernel)
    await again.agent.workloads.manager.lifecycle.restoreNamespaces()
    await again.agent.workloads.manager.lifecycle.resume()
    expect(kernel.observeInterface(ns, "eth0")).not.toBeNull()
  })

  test("records the namespace of a running workload if the cluster has another one", async () => {
    const [h1] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    const { id, netnsId } = h1.agent.state.replica.clusterState.endpointsOfNode(h1.id)[0]!
    h1.agent.components.close()
    await cluster.updateEndpoints([{ id, netnsId: "4:1" }])
    const again = await start(h1.id, "h1", h1.kernel)
    await again.agent.workloads.manager.lifecycle.resume()
    const recorded = () => again.agent.state.replica.clusterState.endpoints.get(id)?.netnsId
    await until(() => recorded() !== "4:1", "the endpoint's record has changed")
    expect(recorded()).toBe(netnsId)
  })

  test("keeps a saved workload from a run of its name that comes before it is restored", async () => {
    const [h1] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true, restart: "always" })
    h1.agent.components.close()
    h1.kernel.apply([{ op: "netns-del", ns: "/run/netns/ovl-w1" }], "all-or-nothing")
    rmSync(join(h1.runDir, "workloads/w1"), { recursive: true })
    const workloads = (await start(h1.id, "h1", h1.kernel)).agent.workloads.manager
    const run = workloads.run({ networks: ["red"], name: "w1", detach: true })
    const code = await run.catch((error: OvlError) => error.code)
    await workloads.lifecycle.restoreNamespaces()
    expect([code, workloads.list().map(({ name }) => name)]).toEqual(["name_taken", ["w1"]])
  })

  test("does not resume a workload that was run before the first cluster state arrived", async () => {
    const [{ agent }] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    const joins = spyOn(agent.workloads.manager.lifecycle.networks, "join")
    const running = agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true, restart: "always" })
    await until(() => joins.mock.calls.length > 0)
    await Promise.all([agent.workloads.manager.lifecycle.resume(), running])
    expect(joins.mock.calls.map(([, { restored }]) => restored)).toEqual([false])
  })

  test("lists a workload as starting until it has its endpoints", async () => {
    const [{ agent }] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    const attach = Promise.withResolvers<void>()
    const joins = spyOn(agent.workloads.manager.lifecycle.networks, "join").mockReturnValueOnce(attach.promise)
    const running = agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    await until(() => joins.mock.calls.length > 0)
    const shown = () =>
      agent.workloads.manager.list().map((view) => ({ status: view.status, table: workloadStatus(view) }))
    expect(shown()).toEqual([{ status: "running", table: "starting" }])
    attach.resolve()
    await running
    expect(shown()).toEqual([{ status: "running", table: "running" }])
    await agent.workloads.manager.remove({ name: "w1" }, { force: true })
  })

  test("ends a workload whose stop has failed before it was resumed", async () => {
    const [h1] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true, restart: "always" })
    h1.agent.components.close()
    const { agent } = await start(h1.id, "h1", h1.kernel)
    const workloads = agent.workloads.manager
    spyOn(agent.endpoints.manager, "withdrawWorkload").mockRejectedValueOnce(new Error("no server"))
    await expect(workloads.stop({ name: "w1" }, { graceMs: 0 })).rejects.toThrow("no server")
    await workloads.lifecycle.restoreNamespaces()
    await workloads.lifecycle.resume()
    await until(() => workloads.list()[0]!.status === "exited")
    expect(h1.kernel.identify("/run/netns/ovl-w1")).toBeNull()
  })

  test("repairs only what was removed", async () => {
    const [h1, h2] = await twoNodes()
    const { network } = await cluster.createNetwork({ name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
    await h1.agent.workloads.manager.run({ networks: ["red"], name: "w1", detach: true })
    await h2.agent.workloads.manager.run({ networks: ["red"], name: "w2", detach: true })
    h1.agent.components.close()
    const ns = `/run/netns/1-${network.id.slice(0, 10)}`
    h1.kernel.apply(
      [{ op: "neigh-del", ns, name: "vxlan1", ip: "10.65.10.3", mac: "02:42:0a:41:0a:03" }],
      "best-effort",
    )
    h1.kernel.performed.length = 0
    await start(h1.id, "h1", h1.kernel)
    expect(renderPlan(h1.kernel.performed)).toBe(
      `ip -n ${ns.slice("/run/netns/".length)} neigh replace 10.65.10.3 lladdr 02:42:0a:41:0a:03 dev vxlan1 nud permanent\n`,
    )
  })

  test("withdraws the endpoint of a vanished namespace without a restart", async () => {
    const [h1, h2] = await twoNodes()
    await cluster.createNetwork({ name: "red" })
    h1.kernel.apply([{ op: "netns-add", ns: "/run/netns/web" }], "best-effort")
    await h1.agent.endpoints.manager.attach({ network: "red", netns: "web", name: "web" })
    await h2.agent.workloads.manager.run({ networks: ["red"], name: "w2", detach: true })
    expect(rows(h2).length).toBe(2)
    h1.kernel.apply([{ op: "netns-del", ns: "/run/netns/web" }], "best-effort")
    h1.agent.kernel.dataplane.reconciler.reconcile()
    await until(() => [h1, h2].every(({ agent }) => agent.state.replica.clusterState.endpoints.size === 1))
    await h2.agent.kernel.dataplane.settled()
    expect([...h1.agent.state.replica.clusterState.endpoints.values()].map((each) => each.name)).toEqual(["w2"])
    expect(rows(h2)).toEqual([])
  })

  test("withdraws incomplete attaches of the old daemon, and endpoints whose namespace vanished", async () => {
    const [h1] = await twoNodes()
    const { network } = await cluster.createNetwork({ name: "red" })
    await cluster.createEndpoints([
      {
        networkId: network.id,
        nodeId: h1.id,
        workload: "half",
        name: "half",
        ip: null,
        mac: null,
        ifname: "eth0",
        netns: "/run/netns/half",
        netnsId: null,
        origin: "attach",
        egress: null,
      },
    ])
    await h1.agent.endpoints.manager.withdrawVanished(true)
    expect(h1.agent.state.replica.clusterState.endpoints.size).toBe(0)
    expect(h1.kernel.listHiddenNamespaces()).toEqual([])
  })
})
