/**
 * The contract of `Cluster` through a follower: called on the follower itself, and by a client connected to it. Also
 * how calls and subscriptions behave when the leader changes.
 */
import { describe, expect, test } from "bun:test"
import type { Clock } from "../../src/base/clock.ts"
import { silentLog } from "../../src/base/log.ts"
import { systemClock, systemRandom } from "../../src/linux/runtime/system-clock.ts"
import type { ChangeBatch } from "../../src/model/cluster-state.ts"
import { type LocalCluster, openCluster } from "../../src/cluster/local-cluster.ts"
import { leaderCluster } from "../../src/cluster/rpc/leader-cluster.ts"
import { FakeReplication } from "../../src/cluster/servers/replication-fake.ts"
import { clusterHandler } from "../../src/cluster/rpc/peer-handler.ts"
import { remoteCluster } from "../../src/cluster/rpc/remote-cluster.ts"
import { clusterContract } from "./cluster.ts"
import {
  endpointSpec,
  type Harness,
  joinRequest,
  PassingClock,
  networkSpec,
  newCluster,
  outcome,
  SERVER_ID,
  turn,
} from "./cluster-harness.ts"
import { type ScriptedServer, ScriptedServers, SERVER_IDS } from "./scripted-servers.ts"
import { until } from "../support/wait.ts"
import { announcementOf } from "../support/heartbeat.ts"

interface Servers {
  all: ScriptedServers
  clusters: LocalCluster[]
}

/** Several servers of one cluster; the first one, swarm-01, is the leader. */
async function openServers(count: number, clock: Clock): Promise<Servers> {
  const all = await ScriptedServers.open(count, clock)
  const made = await newCluster(all.servers[0]!.member.engine, clock)
  made.close()
  for (const { member } of all.servers) member.catchUp()
  const clusters = all.servers.map((server) => clusterOf(server, clock))
  for (const [n, server] of all.servers.entries()) server.handler = clusterHandler(clusters[n]!)
  return { all, clusters }
}

function clusterOf({ member, store, link }: ScriptedServer, clock: Clock): LocalCluster {
  const { replication, nodeId: self } = member
  const local = openCluster({ store, replication, clock, random: systemRandom, log: silentLog, self })
  const cluster = leaderCluster({ local, store, replication, leader: link, clock: systemClock })
  // The other servers have no node records, as the contract counts nodes.
  return { ...cluster, isInCluster: (id) => SERVER_IDS.includes(id) || cluster.isInCluster(id) }
}

async function closeServers({ all, clusters }: Servers): Promise<void> {
  for (const cluster of clusters) cluster.close()
  await all.close()
}

async function followerHarness(): Promise<Harness> {
  const clock = new PassingClock()
  const servers = await openServers(2, clock)
  servers.all.cluster.lead(SERVER_IDS[1]!)
  const [cluster] = servers.clusters as [LocalCluster, LocalCluster]
  const { node } = await cluster.join(await joinRequest(cluster))
  const { store } = servers.all.servers[0]!
  const close = () => closeServers(servers)
  const replication = new FakeReplication(SERVER_ID)
  const leader = SERVER_IDS[1]!
  return { cluster, local: cluster, store, clock, replication, leader, node: SERVER_ID, otherNode: node.id, close }
}

async function clientHarness(): Promise<Harness> {
  const clock = new PassingClock()
  const servers = await openServers(2, clock)
  const { all } = servers
  all.cluster.lead(SERVER_IDS[1]!)
  const [following, leading] = servers.clusters as [LocalCluster, LocalCluster]
  const { node } = await following.join(await joinRequest(following))
  const connection = await all.network.connect({
    address: all.servers[0]!.address,
    expect: all.expect,
    credentials: all.credentials(node.id, node.name, "client"),
  })
  const cluster = remoteCluster({ connection: () => connection, clock: systemClock })
  const close = async () => {
    connection.close()
    await closeServers(servers)
  }
  const { store } = all.servers[1]!
  const replication = new FakeReplication(SERVER_ID)
  const leader = SERVER_IDS[1]!
  return { cluster, local: leading, store, clock, replication, leader, node: node.id, otherNode: SERVER_ID, close }
}

clusterContract("on a server that follows", followerHarness, { servers: false })
clusterContract("by a client of a server that follows", clientHarness, { servers: false })

describe("when the leader changes", () => {
  const batches = () => {
    const seen: ChangeBatch[] = []
    return { seen, onBatch: (batch: ChangeBatch) => void seen.push(batch) }
  }

  test("networks created on all servers exist once, and subscribers miss no change", async () => {
    const servers = await openServers(3, systemClock)
    const { all, clusters } = servers
    const { seen, onBatch } = batches()
    clusters[2]!.follow(0, onBatch, () => {})
    const making = Array.from({ length: 24 }, (_, n) => outcome(clusters[n % 3]!.createNetwork({ name: `n${n}` })))
    for (const leader of [1, 2, 0, 1]) {
      await turn()
      all.cluster.lead(all.servers[leader]!.member.nodeId)
    }
    const outcomes = await Promise.all(making)
    await until(() => new Set(all.servers.map(({ store }) => store.revision)).size === 1)
    const made = seen.flatMap(({ changes }) => changes.filter((change) => change.type === "network"))
    const done = outcomes.filter((each) => each === "ok").length
    expect(outcomes.every((each) => each === "ok" || each.includes("outcome_unknown"))).toBe(true)
    expect(made.length).toBeGreaterThanOrEqual(done)
    expect(new Set(made.map(({ id }) => id)).size).toBe(made.length)
    const revisions = seen.map(({ revision }) => revision)
    expect(revisions).toEqual([...new Set(revisions)].sort((x, y) => x - y))
    await closeServers(servers)
  })

  test("the new leader knows which revision each kernel has reached", async () => {
    const servers = await openServers(3, systemClock)
    const { all, clusters } = servers
    const [leading, second, third] = clusters as [LocalCluster, LocalCluster, LocalCluster]
    const { node } = await second.join(await joinRequest(second))
    const { network } = await leading.createNetwork(networkSpec("red"))
    const { revision } = await leading.createEndpoints([endpointSpec(network.id, node.id, "web")])
    await second.announceNode(announcementOf(node))
    await until(() => third.nodeOfEndpoint("x") === undefined && all.servers[2]!.store.revision >= revision)
    expect(await third.awaitProgrammed({ networkIds: [network.id], revision, timeoutMs: 50 })).toEqual({
      lagging: ["swarm-02"],
    })
    second.reportProgrammed({ nodeId: node.id, revision })
    expect(await third.awaitProgrammed({ networkIds: [network.id], revision, timeoutMs: 2_000 })).toEqual({
      lagging: [],
    })
    all.cluster.lead(all.servers[2]!.member.nodeId)
    expect(await third.awaitProgrammed({ networkIds: [network.id], revision, timeoutMs: 2_000 })).toEqual({
      lagging: [],
    })
    expect(await leading.awaitProgrammed({ networkIds: [network.id], revision, timeoutMs: 2_000 })).toEqual({
      lagging: [],
    })
    await closeServers(servers)
  })

  test("a call that waits for other kernels is answered by the new leader", async () => {
    const servers = await openServers(3, systemClock)
    const { all, clusters } = servers
    const [leading, second, third] = clusters as [LocalCluster, LocalCluster, LocalCluster]
    const { node } = await leading.join(await joinRequest(leading))
    const { network } = await leading.createNetwork(networkSpec("red"))
    const { revision } = await leading.createEndpoints([endpointSpec(network.id, node.id, "web")])
    await leading.announceNode(announcementOf(node))
    await turn()
    const waiting = [leading, second].map((cluster) =>
      cluster.awaitProgrammed({ networkIds: [network.id], revision, timeoutMs: 10_000 }),
    )
    await turn()
    all.cluster.lead(all.servers[2]!.member.nodeId)
    third.reportProgrammed({ nodeId: node.id, revision })
    expect(await Promise.all(waiting)).toEqual([{ lagging: [] }, { lagging: [] }])
    await closeServers(servers)
  })
})

describe("a server whose store is behind", () => {
  test("makes a subscriber that is ahead wait, and never sends it back", async () => {
    const servers = await openServers(2, systemClock)
    const { all, clusters } = servers
    const [leading, following] = clusters as [LocalCluster, LocalCluster]
    all.servers[1]!.member.behind = true
    const { revision } = await leading.createNetwork(networkSpec("red"))
    const ofLeader = Promise.withResolvers<ChangeBatch>()
    leading.follow(0, ofLeader.resolve, ofLeader.reject).close()
    const { position } = await ofLeader.promise
    const seen: string[] = []
    following.follow(
      revision,
      (batch) => seen.push(`${batch.revision - revision} ${batch.snapshot}`),
      (error) => seen.push(error.code),
      undefined,
      position,
    )
    await turn()
    await leading.createNetwork({ name: "green" })
    all.servers[1]!.member.catchUp()
    expect(seen[0]).toBe("0 false")
    all.cluster.lead(null)
    following.follow(
      revision + 1_000,
      (batch) => seen.push(`${batch.revision} ${batch.snapshot}`),
      (error) => seen.push(error.code),
    )
    await until(() => seen.at(-1) === "no_leader")
    await closeServers(servers)
  })

  test("checks the newest state before it refuses a new member or endpoint", async () => {
    const servers = await openServers(2, systemClock)
    const { all, clusters } = servers
    const [leading] = clusters as [LocalCluster, LocalCluster]
    all.servers[1]!.member.behind = true
    const { node } = await leading.join(await joinRequest(leading))
    const knows = () => clusters.map((cluster) => [cluster.isInCluster(node.id), cluster.mayConnect(node.id)])
    expect(knows()).toEqual([
      [true, true],
      [false, true],
    ])
    const { network } = await leading.createNetwork(networkSpec("red"))
    const { endpoints } = await leading.createEndpoints([endpointSpec(network.id, node.id, "web")])
    const connection = await all.network.connect({
      address: all.servers[1]!.address,
      expect: all.expect,
      credentials: all.credentials(node.id, node.name, "client"),
    })
    const client = remoteCluster({ connection: () => connection, clock: systemClock })
    const followed: string[] = []
    client.follow(
      0,
      () => followed.push("a batch"),
      (error) => followed.push(error.code),
    )
    await until(() => followed.length > 0)
    expect(followed[0]).toBe("a batch")
    await client.announceNode(announcementOf(node))
    expect(await outcome(client.updateEndpoints([{ id: endpoints[0]!.id, state: "failed" }]))).toBe("ok")
    await leading.removeNode({ id: node.id, leave: false })
    all.servers[1]!.member.catchUp()
    await turn()
    expect(knows()).toEqual([
      [false, false],
      [false, false],
    ])
    connection.close()
    await closeServers(servers)
  })
})
