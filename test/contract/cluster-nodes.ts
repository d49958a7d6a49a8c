/** The contract of `Cluster`: nodes, tokens, joining, the stream of changes, and waiting for other nodes' kernels. */
import { expect, test } from "bun:test"
import { TOKEN_TTL_DEFAULT_MS } from "../../src/base/limits.ts"
import { NODE_LEASE_TTL_MS } from "../../src/cluster/limits.ts"
import { ClusterState, type ChangeBatch } from "../../src/model/cluster-state.ts"
import type { LogPosition } from "../../src/model/store/log-position.ts"
import type { Cluster } from "../../src/cluster/cluster.ts"
import { endpointSpec, type Harness, joinRequest, networkSpec, outcome, turn } from "./cluster-harness.ts"
import { until } from "../support/wait.ts"
import { announcementOf } from "../support/heartbeat.ts"

/** A subscriber with the cluster state that it builds from the changes. */
function follow(cluster: Cluster, fromRevision = 0, position?: LogPosition) {
  const clusterState = new ClusterState()
  const batches: ChangeBatch[] = []
  const ends: string[] = []
  const follower = cluster.follow(
    fromRevision,
    (batch) => {
      batches.push(batch)
      clusterState.apply(batch)
    },
    (error) => ends.push(error.code),
    undefined,
    position,
  )
  return { clusterState, batches, ends, close: () => follower.close() }
}

export function nodesContract(harness: () => Harness): void {
  streamContract(harness)
  membershipContract(harness)
  tokensContract(harness)
  programmedContract(harness)
}

function streamContract(harness: () => Harness): void {
  test("a subscriber receives the whole cluster state, then each change in order, and no secrets", async () => {
    const { cluster, store, node } = harness()
    const { network } = await cluster.createNetwork(networkSpec("red"))
    await cluster.createToken({})
    const seen = follow(cluster)
    await turn()
    expect(seen.batches[0]?.snapshot).toBe(true)
    expect([seen.clusterState.networks.size, seen.clusterState.nodes.size, seen.clusterState.endpoints.size]).toEqual([
      1, 2, 0,
    ])
    const { endpoints } = await cluster.createEndpoints([endpointSpec(network.id, node, "web")])
    await cluster.createToken({})
    const { revision } = await cluster.removeEndpoints([endpoints[0]!.id])
    await turn()
    expect(seen.clusterState.revision).toBe(revision)
    const changes = seen.batches
      .slice(1)
      .map(({ changes }) => changes.map((c) => `${c.type} ${c.value ? "set" : "gone"}`))
    expect(changes).toEqual([["endpoint set"], [], ["endpoint gone"]])
    expect(JSON.stringify(seen.batches)).not.toMatch(/PRIVATE|hash|keyPem/)
    expect(JSON.stringify(store.range("kv/").entries.map((e) => new TextDecoder().decode(e.value)))).not.toMatch(
      /PRIVATE/,
    )
    seen.close()
    await cluster.createNetwork(networkSpec("green"))
    await turn()
    expect(seen.batches.length).toBe(4)
  })

  test("a subscriber that was disconnected resumes at its revision and is confirmed at once", async () => {
    const { cluster } = harness()
    const { revision } = await cluster.createNetwork(networkSpec("red"))
    const first = follow(cluster)
    await turn()
    first.close()
    const { position } = first.batches.at(-1)!
    const resumed = follow(cluster, revision, position)
    await turn()
    const opening = { head: revision, networks: null }
    expect(resumed.batches).toMatchObject([{ revision, snapshot: false, changes: [], opening }])
    resumed.close()
    await cluster.createNetwork(networkSpec("green"))
    const later = follow(cluster, revision, position)
    await turn()
    expect(later.batches.map((batch) => [batch.snapshot, batch.changes.length])).toEqual([
      [false, 0],
      [false, 1],
    ])
    later.close()
    const ahead = follow(cluster, revision + 1_000_000)
    await turn()
    expect(ahead.batches[0]?.snapshot).toBe(true)
    ahead.close()
  })

  test("a write that changes nothing answers with a revision that subscribers have reached", async () => {
    const { cluster, store, node } = harness()
    const { network } = await cluster.createNetwork(networkSpec("red"))
    const { endpoints, revision } = await cluster.createEndpoints([endpointSpec(network.id, node, "web")])
    await store.transact({ operations: [{ op: "put", key: "kv/x", value: new Uint8Array() }] })
    expect(await cluster.removeEndpoints(["d".repeat(64)])).toEqual({ revision })
    expect((await cluster.updateEndpoints([{ id: endpoints[0]!.id, state: "up" }])).revision).toBe(revision)
    expect((await cluster.updateNode({ id: node, facts: { version: "0.7.0" } })).revision).toBe(revision)
  })
}

function membershipContract(harness: () => Harness): void {
  test("info returns the cluster, its leader and its servers", async () => {
    const { cluster, local, leader = "a".repeat(64) } = harness()
    expect(await cluster.info()).toMatchObject({
      id: local.record.id,
      kvPrefix: "swarm",
      leader,
      servers: ["192.168.1.51:8300"],
    })
  })

  test("a node is alive while it sends heartbeats", async () => {
    const { cluster, clock, node } = harness()
    const { clusterState, close } = follow(cluster)
    const alive = async () => {
      await turn()
      return clusterState.alive.has(node)
    }
    const seenAs = (expected: boolean) => until(() => clusterState.alive.has(node) === expected)
    expect(await alive()).toBe(false)
    await cluster.announceNode(announcementOf({ id: node }))
    await seenAs(true)
    for (let n = 0; n < 5; n++) {
      await clock.pass(NODE_LEASE_TTL_MS * 0.8)
      await cluster.announceNode(announcementOf({ id: node }))
    }
    expect(await alive()).toBe(true)
    await clock.pass(NODE_LEASE_TTL_MS * 2)
    await seenAs(false)
    await cluster.announceNode(announcementOf({ id: node }))
    await seenAs(true)
    close()
  })

  test("a heartbeat's answer has the requested probes, and the reports reach the node that requested them (pain 47)", async () => {
    const { cluster, local, clock, node, otherNode } = harness()
    const probeOrder = { asker: node, round: "0011223344556677" }
    expect(await local.announceNode(announcementOf({ id: otherNode }))).toEqual({
      probes: [],
      pings: [],
      captures: [],
      queries: [],
    })
    const pendingRound = cluster.probeRound({ ...probeOrder, others: [otherNode], timeoutMs: 5_000 })
    let orders = await local.announceNode(announcementOf({ id: otherNode }))
    for (let n = 0; n < 100 && orders.probes.length === 0; n++) {
      await turn()
      orders = await local.announceNode(announcementOf({ id: otherNode }))
    }
    expect(orders).toEqual({ probes: [probeOrder], pings: [], captures: [], queries: [] })
    const report = { ...probeOrder, nodeId: otherNode, small: true, full: false }
    await local.reportProbe(report)
    expect(await pendingRound).toEqual({ reports: [report] })
    expect(await local.announceNode(announcementOf({ id: otherNode }))).toEqual({
      probes: [],
      pings: [],
      captures: [],
      queries: [],
    })

    const ownRound = local.probeRound({ ...probeOrder, asker: otherNode, others: [node], timeoutMs: 5_000 })
    expect((await cluster.announceNode(announcementOf({ id: node }))).probes).toEqual([
      { ...probeOrder, asker: otherNode },
    ])
    await cluster.reportProbe({ nodeId: node, asker: otherNode, round: probeOrder.round, small: false, full: false })
    expect((await ownRound).reports).toHaveLength(1)

    const unanswered = cluster.probeRound({ ...probeOrder, others: [otherNode], timeoutMs: 1_000 })
    await turn()
    await clock.pass(1_000)
    expect(await unanswered).toEqual({ reports: [] })
  })

  test("a heartbeat's answer has the requested pings, and the reports reach the node that requested them", async () => {
    const { cluster, local, clock, node, otherNode } = harness()
    const task = { task: 3, endpointId: "e".repeat(64), to: "10.0.0.3", onLink: true, count: 2, intervalMs: 100 }
    const round = "0011223344556677"
    const pendingRound = cluster.pingRound({
      asker: node,
      round,
      tasks: [{ ...task, nodeId: otherNode }],
      timeoutMs: 5_000,
    })
    let { pings } = await local.announceNode(announcementOf({ id: otherNode }))
    for (let n = 0; n < 100 && pings.length === 0; n++) {
      await turn()
      ;({ pings } = await local.announceNode(announcementOf({ id: otherNode })))
    }
    expect(pings).toEqual([{ asker: node, round, tasks: [task] }])
    expect((await cluster.announceNode(announcementOf({ id: node }))).pings).toEqual([])
    const report = {
      nodeId: otherNode,
      round,
      results: [{ task: 3, replies: [{ seq: 1, ms: 0.5, why: null }], problem: null }],
    }
    // Reports of another round or another node are ignored.
    await local.reportPing({ ...report, round: "ffffffffffffffff" })
    await cluster.reportPing({ ...report, nodeId: node })
    await local.reportPing(report)
    expect(await pendingRound).toEqual({ reports: [report] })
    expect((await local.announceNode(announcementOf({ id: otherNode }))).pings).toEqual([])

    const silent = cluster.pingRound({ asker: node, round, tasks: [{ ...task, nodeId: otherNode }], timeoutMs: 1_000 })
    await turn()
    await clock.pass(1_000)
    expect(await silent).toEqual({ reports: [] })
    expect((await local.announceNode(announcementOf({ id: otherNode }))).pings).toEqual([])
  })

  test("frames that a node asks of another one", async () => {
    const { cluster, local, node, otherNode } = harness()
    const round = "0011223344556677"
    const part = { networkIds: ["red"], endpointIds: [], filter: null, outer: false, snaplen: 64 }
    await cluster.openCapture({ asker: node, round, parts: [{ nodeId: otherNode, part }] })
    expect((await local.announceNode(announcementOf({ id: otherNode }))).captures).toEqual([
      { asker: node, round, part },
    ])
    const frames = { nodeId: otherNode, round, data: "AAAA", ended: false }
    expect(await local.sendCapture(frames)).toEqual({ wanted: true, taken: true })
    const reading = { asker: node, round, waitMs: 0 }
    const { round: _, ...chunk } = frames
    expect(await cluster.readCapture({ ...reading, last: false })).toEqual({ chunks: [chunk] })
    await cluster.readCapture({ ...reading, last: true })
    expect((await local.sendCapture(frames)).wanted).toBe(false)
  })

  test("a node that waits for requests receives a query without a heartbeat, and its answer comes back", async () => {
    const { cluster, local, node, otherNode } = harness()
    const order = { asker: otherNode, round: "0011223344556677", name: "kernel", params: "red" }
    const waiting = cluster.awaitOrders({ nodeId: node, waitMs: 60_000 })
    const pendingRound = local.queryRound({ ...order, nodeIds: [node], timeoutMs: 10_000 })
    expect(await waiting).toEqual({ again: true, orders: { probes: [], pings: [], captures: [], queries: [order] } })
    const report = { nodeId: node, round: order.round, answer: { rows: [] }, failure: null }
    await cluster.reportQuery(report)
    expect(await pendingRound).toEqual({ reports: [report] })
  })

  test("a node can change its facts, but only to a valid address", async () => {
    const { cluster, store, node } = harness()
    await cluster.updateNode({ id: node, facts: { address: "192.168.1.61", underlayMtu: 9000 } })
    const record = (id: string) => JSON.parse(new TextDecoder().decode(store.get(`ovl/nodes/${id}`)!.value))
    expect(record(node)).toMatchObject({ address: "192.168.1.61", underlayMtu: 9000, version: "0.7.0" })
    expect(await outcome(cluster.updateNode({ id: node, facts: { address: "x" } }))).toMatch(/^usage address_invalid/)
  })

  test("removing a node removes its endpoints, and it can join again as a new node", async () => {
    const { cluster, local, store } = harness()
    const { node } = await local.join(await joinRequest(local, { name: "third", address: "192.168.1.53" }))
    const { network } = await cluster.createNetwork(networkSpec("red"))
    await local.announceNode(announcementOf(node))
    await local.createEndpoints([endpointSpec(network.id, node.id, "web")])
    const again = await joinRequest(local, { name: "THIRD", address: "192.168.1.54" })
    expect(await outcome(local.join(again))).toBe("conflict name_taken: node THIRD: the name is taken")
    expect(await outcome(local.join({ ...again, name: "fourth", address: "192.168.1.53" }))).toBe(
      "conflict address_taken: address 192.168.1.53: in use by node third",
    )
    await cluster.removeNode({ id: node.id, leave: false })
    expect([local.isInCluster(node.id), store.leases().length]).toEqual([false, 0])
    expect(store.range("ovl/endpoints/").entries.length).toBe(0)
    expect(await outcome(local.announceNode(announcementOf(node)))).toMatch(/^not_found node_not_found/)
    expect(await outcome(local.createEndpoints([endpointSpec(network.id, node.id, "web")]))).toMatch(/^not_found/)
    expect(await outcome(cluster.removeNode({ id: node.id, leave: false }))).toMatch(/^not_found node_not_found/)
    expect((await local.join(again)).node.name).toBe("THIRD")
  })

  test("a node that left stays listed until another node takes its name", async () => {
    const { local, store } = harness()
    const request = await joinRequest(local, { name: "third", address: "192.168.1.53" })
    const { node } = await local.join(request)
    await local.removeNode({ id: node.id, leave: true })
    expect(JSON.parse(new TextDecoder().decode(store.get(`ovl/nodes/${node.id}`)!.value)).state).toBe("left")
    expect(await outcome(local.announceNode(announcementOf(node)))).toBe(
      "forbidden not_member: node third: no longer in the cluster",
    )
    const rejoined = await local.join(request)
    expect([rejoined.node.name, rejoined.node.id === node.id]).toEqual(["third", false])
    expect(store.get(`ovl/nodes/${node.id}`)).toBeUndefined()
  })

  test("a join that is repeated after a lost answer returns the same node, for the same key only", async () => {
    const { cluster, local } = harness()
    const { token } = await cluster.createToken({ uses: 1 })
    const request = await joinRequest(local, { token, name: "third", address: "192.168.1.53" })
    const first = await local.join(request)
    const again = await local.join(request)
    expect([again.node.id === first.node.id, again.clusterId === first.clusterId]).toEqual([true, true])
    const other = await joinRequest(local, { name: "third", address: "192.168.1.53" })
    expect(await outcome(local.join(other))).toMatch(/^conflict name_taken/)
    await cluster.removeNode({ id: first.node.id, leave: false })
    expect(await outcome(local.join(request))).toMatch(/^forbidden token_expired: token [0-9a-f]{12}: used up/)
  })

  test("the only server cannot be removed before the other nodes", async () => {
    const { cluster, local } = harness()
    expect(await outcome(local.removeNode({ id: "a".repeat(64), leave: true }))).toBe(
      "conflict last_server: node swarm-01: the only server, and swarm-02 is still in the cluster",
    )
    expect((await cluster.info()).servers.length).toBe(1)
  })
}

function tokensContract(harness: () => Harness): void {
  test("a token is valid for its role, its time and its number of uses", async () => {
    const { cluster, local, store, clock } = harness()
    const { token, id, role, expires } = await cluster.createToken({ uses: 2 })
    expect([role, Date.parse(expires) - clock.now()]).toEqual(["client", TOKEN_TTL_DEFAULT_MS])
    expect(await cluster.checkToken({ token })).toEqual({ role: "client", expires: expect.any(String) })
    expect(
      JSON.stringify(store.range("ovl/tokens/").entries.map((e) => new TextDecoder().decode(e.value))),
    ).not.toContain(token.split(".").at(-1)!)
    const request = await joinRequest(local, { token, name: "n3", address: "192.168.1.53" })
    expect(await outcome(local.join({ ...request, csrPem: "nonsense" }))).toMatch(/^invalid request_invalid/)
    await local.join(request)
    expect((await cluster.listTokens()).find((t) => t.id === id)?.usesLeft).toBe(1)
    await local.join({ ...request, name: "n4", address: "192.168.1.54" })
    const third = { ...request, name: "n5", address: "192.168.1.55" }
    expect(await outcome(local.join(third))).toMatch(/^forbidden token_expired: token [0-9a-f]+: used up/)
    const { token: fresh } = await cluster.createToken({})
    await clock.pass(TOKEN_TTL_DEFAULT_MS)
    expect(await outcome(local.join({ ...third, token: fresh }))).toMatch(
      /^forbidden token_expired: token [0-9a-f]+: expired/,
    )
    expect(await outcome(cluster.checkToken({ token: fresh }))).toMatch(/^forbidden token_expired/)
    const server = await cluster.createToken({ role: "server", ttlMs: 1000 })
    expect(await outcome(local.join({ ...third, token: server.token }))).toMatch(/^forbidden token_role/)
    expect(store.range("ovl/tokens/").entries.length).toBe(1)
  })

  test("a removed, forged or truncated token is refused", async () => {
    const { cluster } = harness()
    const { token, id } = await cluster.createToken({})
    const forged = token.slice(0, -4) + (token.endsWith("AAAA") ? "BBBB" : "AAAA")
    expect(await outcome(cluster.checkToken({ token: forged }))).toMatch(/^forbidden token_unknown/)
    expect(await outcome(cluster.checkToken({ token: "ovl1.x" }))).toMatch(/^forbidden token_malformed/)
    await cluster.removeToken({ id })
    expect(await outcome(cluster.checkToken({ token }))).toMatch(/^forbidden token_unknown/)
    expect(await outcome(cluster.removeToken({ id }))).toMatch(/^not_found token_unknown/)
    expect(await outcome(cluster.createToken({ uses: 0 }))).toMatch(/^usage token_spec_invalid/)
    expect(await outcome(cluster.createToken({ ttlMs: -1 }))).toMatch(/^usage token_spec_invalid/)
  })
}

function programmedContract(harness: () => Harness): void {
  test("awaitProgrammed waits for live nodes that have the network, except the caller", async () => {
    const { cluster, local, clock, node, otherNode } = harness()
    const { network } = await cluster.createNetwork(networkSpec("red"))
    const { revision } = await cluster.createEndpoints([endpointSpec(network.id, node, "web")])
    for (const id of [node, otherNode]) await local.announceNode(announcementOf({ id }))
    expect(await cluster.awaitProgrammed({ networkIds: [network.id], revision, timeoutMs: 1000 })).toEqual({
      lagging: [],
    })
    const { revision: both } = await local.createEndpoints([endpointSpec(network.id, otherNode, "db")])
    const late = cluster.awaitProgrammed({ networkIds: [network.id], revision: both, timeoutMs: 1000 })
    await turn()
    await clock.pass(1000)
    expect((await late).lagging.length).toBe(1)
    const inTime = cluster.awaitProgrammed({ networkIds: [network.id], revision: both, timeoutMs: 1000 })
    await turn()
    local.reportProgrammed({ nodeId: otherNode, revision: both - 1 })
    local.reportProgrammed({ nodeId: otherNode, revision: both })
    expect(await inTime).toEqual({ lagging: [] })
    const dead = cluster.awaitProgrammed({
      networkIds: [network.id],
      revision: both + 1,
      timeoutMs: NODE_LEASE_TTL_MS * 4,
    })
    await turn()
    await clock.pass(NODE_LEASE_TTL_MS * 2)
    expect(await dead).toEqual({ lagging: [] })
    cluster.reportProgrammed({ nodeId: node, revision: both })
    await turn()
    await local.announceNode(announcementOf({ id: node }))
    expect(
      await local.awaitProgrammed({ networkIds: [network.id], revision: both, timeoutMs: 1000, asker: otherNode }),
    ).toEqual({ lagging: [] })
  })
}
