/** The contract of `Cluster` on a store in memory: on the server itself, and by a client over a network in memory. */
import { describe, expect, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { entriesWithPrefix } from "../../src/cluster/records.ts"
import { clusterHandler } from "../../src/cluster/rpc/peer-handler.ts"
import { remoteCluster } from "../../src/cluster/rpc/remote-cluster.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { MemoryNetwork } from "../../src/transport/memory/memory-network.ts"
import type { PeerIdentity } from "../../src/transport/peer.ts"
import { clusterContract } from "./cluster.ts"
import {
  endpointSpec,
  type Harness,
  localHarness,
  PassingClock,
  networkSpec,
  outcome,
  SERVER_ID,
  turn,
} from "./cluster-harness.ts"
import { announcementOf } from "../support/heartbeat.ts"

const onMemory = () => localHarness(async (clock) => openMemoryStore({ clock }))

interface RemoteHarness extends Harness {
  network: MemoryNetwork
}

/** The client swarm-02 of the same cluster. */
async function remoteHarness(): Promise<RemoteHarness> {
  const server = await onMemory()
  const network = new MemoryNetwork()
  const identity: PeerIdentity = { nodeId: SERVER_ID, name: "swarm-01", role: "server" }
  const client: PeerIdentity = { nodeId: server.otherNode, name: "swarm-02", role: "client" }
  const expect = { clusterId: server.local.record.id, recoveryEpoch: 0 }
  const listener = await network.listen({
    host: "192.168.1.51",
    port: 8300,
    cluster: expect,
    handler: clusterHandler(server.local),
    credentials: { identity, signedBy: "ours", trusts: "ours" },
  })
  const connection = await network.connect({
    address: "192.168.1.51:8300",
    expect,
    credentials: { identity: client, signedBy: "ours", trusts: "ours" },
  })
  const cluster = remoteCluster({ connection: () => connection, clock: systemClock })
  const close = async () => {
    connection.close()
    await listener.close()
    await server.close()
  }
  return { ...server, cluster, network, node: server.otherNode, otherNode: SERVER_ID, close }
}

clusterContract("on a store in memory", onMemory)
clusterContract("by a client over the network in memory", remoteHarness)

describe("rights of a client", () => {
  test("a client may only act for itself", async () => {
    const h = await remoteHarness()
    const { cluster, local, otherNode, node } = h
    const { network } = await cluster.createNetwork(networkSpec("red"))
    const { endpoints } = await local.createEndpoints([endpointSpec(network.id, otherNode, "db")])
    const id = endpoints[0]!.id
    const before = h.store.revision
    const refused = (call: string) => `forbidden forbidden: node swarm-02: may not call ${call} for another node`
    expect(await outcome(cluster.createEndpoints([endpointSpec(network.id, otherNode, "x")]))).toBe(
      refused("createEndpoints"),
    )
    expect(await outcome(cluster.updateEndpoints([{ id, state: "failed" }]))).toBe(refused("updateEndpoints"))
    expect(await outcome(cluster.removeEndpoints([id]))).toBe(refused("removeEndpoints"))
    expect(await outcome(cluster.updateNode({ id: otherNode, facts: { version: "9" } }))).toBe(refused("updateNode"))
    expect(await outcome(cluster.announceNode(announcementOf({ id: otherNode })))).toBe(refused("announceNode"))
    const order = { asker: otherNode, round: "0".repeat(16) }
    expect(await outcome(cluster.probeRound({ ...order, others: [node], timeoutMs: 10 }))).toBe(refused("probeRound"))
    const report = { ...order, asker: node, nodeId: otherNode, small: true, full: true }
    expect(await outcome(cluster.reportProbe(report))).toBe(refused("reportProbe"))
    expect(await outcome(cluster.removeNode({ id: otherNode, leave: true }))).toBe(refused("removeNode"))
    expect(h.store.revision).toBe(before)
    await local.removeNode({ id: node, leave: false })
    expect(await outcome(cluster.info())).toBe("forbidden not_member: node swarm-02: no longer in the cluster")
    await h.close()
  })

  test("a client cannot set or remove the WireGuard key of another node", async () => {
    const { cluster, otherNode, close } = await remoteHarness()
    const own = { publicKey: Buffer.alloc(32, 1).toString("base64"), nextKey: null, instance: "" }
    for (const facts of [own, null])
      expect(await outcome(cluster.updateTunnel({ id: otherNode, facts }))).toStartWith("forbidden forbidden")
    await close()
  })

  test("a removed client cannot follow the cluster state again", async () => {
    const { cluster, local, node, close } = await remoteHarness()
    await local.removeNode({ id: node, leave: false })
    const first = await new Promise<string>((resolve) =>
      cluster.follow(
        0,
        () => resolve("a batch"),
        ({ code }) => resolve(code),
      ),
    )
    expect(first).toBe("not_member")
    await close()
  })

  test("malformed calls are refused", async () => {
    const { local, node, close } = await onMemory()
    const handler = clusterHandler(local)
    const peer: PeerIdentity = { nodeId: node, name: "swarm-01", role: "server" }
    const call = (method: string, params: unknown, as: PeerIdentity | null = peer) =>
      outcome(handler.call(method, params, { peer: as }))
    expect(await call("cluster/removeNetwork", { id: 7 })).toMatch(
      /^usage params_invalid: call cluster\/removeNetwork: id: /,
    )
    expect(await call("cluster/createNetwork", { name: "a", extra: 1 })).toMatch(/^usage params_invalid/)
    expect(await call("toString", null)).toBe("not_found method_unknown: call toString: unknown method")
    expect(await call("cluster/info", null, null)).toMatch(/^forbidden forbidden/)
    expect(await call("join", { token: "x" }, null)).toMatch(/^usage params_invalid/)
    await close()
  })

  test("a removed client receives its own removal, then its stream ends", async () => {
    const h = await remoteHarness()
    const seen: string[] = []
    h.cluster.follow(
      0,
      (batch) => seen.push(...batch.changes.map((c) => `${c.type} ${c.value === null ? "gone" : "set"}`)),
      (error) => seen.push(error.code),
    )
    await turn()
    seen.length = 0
    await h.local.removeNode({ id: h.node, leave: false })
    await turn()
    expect(seen).toEqual(["node set", "not_member"])
    await h.close()
  })

  test("its stream ends too if the server learns of the removal from a snapshot", async () => {
    const h = await remoteHarness()
    const ahead = await onMemory()
    const seen: string[] = []
    h.cluster.follow(
      0,
      () => seen.push("a batch"),
      (error) => seen.push(error.code),
    )
    await turn()
    await ahead.local.removeNode({ id: ahead.otherNode, leave: false })
    const scope = { areas: [""] }
    await h.store.importSnapshot(ahead.store.exportSnapshot(scope).chunks, scope)
    await turn()
    expect(seen).toEqual(["a batch", "not_member"])
    await Promise.all([h.close(), ahead.close()])
  })
})

describe("a client without a server", () => {
  test("every call fails in time, whatever the connection provider does", async () => {
    const clock = new PassingClock()
    const never = remoteCluster({ connection: () => new Promise(() => {}), clock })
    const waiting = outcome(never.info())
    await clock.pass(3_000)
    expect(await waiting).toBe("unavailable no_server: cluster: no server answers: none was reached in time")
    const connection = () => {
      throw new OvlError("peer_refused", "connect: refused")
    }
    const failing = remoteCluster({ connection, clock })
    expect(await outcome(failing.info())).toBe("unavailable no_server: cluster: no server answers: connect: refused")
    const ends: string[] = []
    failing.follow(
      0,
      () => {},
      (error) => ends.push(error.code),
    )
    failing.reportProgrammed({ nodeId: "x", revision: 1 })
    await turn()
    expect(ends).toEqual(["no_server"])
  })
})

test.each(["endpoints", "network", "node"] as const)(
  "endpoints with more ports than one transaction takes are removed with their %s",
  async (removed) => {
    const { local, store, otherNode, close } = await onMemory()
    const { network } = await local.createNetwork(networkSpec("red"))
    const ids: string[] = []
    for (const at of [1, 2, 3]) {
      const ports = Array.from({ length: 1_500 }, (_, n) => {
        return { protocol: "tcp" as const, address: null, hostPort: at * 10_000 + n, port: 80, count: 1 }
      })
      const { endpoints } = await local.createEndpoints([endpointSpec(network.id, otherNode, `w${at}`, { ports })])
      ids.push(endpoints[0]!.id)
    }
    if (removed === "endpoints") await local.removeEndpoints(ids)
    if (removed === "network") await local.removeNetwork({ id: network.id, force: true })
    if (removed === "node") await local.removeNode({ id: otherNode, leave: true })
    const left = [...entriesWithPrefix(store, "ovl/")].filter(({ key }) => ids.some((id) => key.includes(id)))
    expect(left).toEqual([])
    await close()
  },
)
