/** A simulated cluster: starts its hosts, and observes them from outside. */
import { heapStats } from "bun:jsc"
import { NODE_HEARTBEAT_MS } from "../../src/daemon/cluster-sync.ts"
import { ALIVE_PREFIX, idOf, LATEST_NONCE_KEY } from "../../src/model/store/keys.ts"
import { allRecords, entriesWithPrefix, read } from "../../src/cluster/records.ts"
import { clusterStateRevision } from "../../src/cluster/transactions.ts"
import type { LogPosition } from "../../src/model/store/log-position.ts"
import { AgentClient, type Client, Follower } from "./clients.ts"
import { Host, sleep, timeUntil } from "./host.ts"
import type { Load, Results, Size } from "./results.ts"
import { populate, type SimulatedServer, startServers } from "./servers.ts"
import { announcementOf } from "../support/heartbeat.ts"

export const SETTLE_TIMEOUT_MS = 20_000

export class BigCluster {
  servers: SimulatedServer[] = []
  agents: AgentClient[] = []
  followers: Follower[] = []
  /** Ids of the nodes that are down on purpose. */
  readonly rebooting = new Set<string>()
  /** Ids of other nodes whose lease has expired. */
  readonly falseFailures = new Set<string>()

  get clients(): Client[] {
    return [...this.agents, ...this.followers]
  }

  /** During an election, any running server. */
  get leader(): SimulatedServer {
    const running = this.servers.filter(({ host }) => host.isOn)
    return running.find(({ cluster }) => cluster.isLeader()) ?? running[0]!
  }

  /** Starts servers, followers and agents in turn. Returns by how much each of them grew the heap. */
  async start(size: Size, directory: string): Promise<Results["memory"]> {
    const empty = heapBytes()
    this.servers = await startServers(directory, size.bigAboveClients)
    const layouts = await populate(this.leader, size)
    const clusterId = this.leader.cluster.record.id
    this.agents = layouts.slice(0, size.agents).map((layout) => new AgentClient(layout, clusterId, directory))
    this.followers = layouts.slice(size.agents).map((layout) => new Follower(layout, clusterId, directory))
    const withServers = heapBytes()
    await this.#startFollowers()
    const withFollowers = heapBytes()
    await Promise.all(this.agents.map((agent) => agent.start()))
    if (!Number.isFinite(await this.timeUntilEverywhere())) throw new Error("not all nodes have connected")
    for (const server of this.servers) this.#watchFailures(server)
    for (const { host } of [...this.servers, ...this.agents]) host.isTimed = size.isTimed
    return {
      serverBytes: (withServers - empty) / this.servers.length,
      connectionBytes: (withFollowers - withServers) / this.followers.length,
      agentBytes: (heapBytes() - withFollowers) / this.agents.length,
    }
  }

  /** Time until all running clients have the leader's present cluster state. */
  timeUntilEverywhere(revision = clusterStateRevision(this.leader.store)): Promise<number> {
    const clients = this.clients.filter(({ host }) => host.isOn)
    return timeUntil(() => clients.every((each) => each.isFollowing && each.revision >= revision), SETTLE_TIMEOUT_MS)
  }

  /** Adds to the result of `phase` the load of the server that leads at its end. */
  async withLoad<T>(phase: () => Promise<T>): Promise<T & { load: Load }> {
    const start = Host.operator.now
    const before = new Map(this.servers.map(({ host }) => [host, { ...host.usage }]))
    const result = await phase()
    const { host } = this.leader
    const rate = (of: keyof Host["usage"]) =>
      (1_000 * (host.usage[of] - before.get(host)![of])) / (Host.operator.now - start)
    const bytes = { sentBytes: rate("sentBytes"), receivedBytes: rate("receivedBytes") }
    return { ...result, load: { busy: rate("busyMs") / 1_000, writes: rate("writes"), ...bytes } }
  }

  /** Agents whose FDB rows are not exactly the store's endpoints of other nodes. */
  wrongKernels(): number {
    const stored = allRecords(this.leader.store, "endpoints")
    const byNetwork = Map.groupBy(stored, ({ networkId }) => networkId)
    const differs = (agent: AgentClient, networkId: string) => {
      const remote = byNetwork.get(networkId)!.filter(({ nodeId }) => nodeId !== agent.layout.record.id)
      return !Bun.deepEquals(agent.remoteMacs(networkId).sort(), remote.map(({ mac }) => mac).sort())
    }
    return this.agents.filter((agent) => agent.layout.networkIds.some((id) => differs(agent, id))).length
  }

  /** Agents that take other nodes for alive than the store. Call it when they are up to date. */
  wrongLiveness(): number {
    const keys = Array.from(entriesWithPrefix(this.leader.store, ALIVE_PREFIX), ({ key }) => idOf(key, ALIVE_PREFIX))
    return this.agents.filter(({ alive }) => alive.size !== keys.length || keys.some((id) => !alive.has(id))).length
  }

  /** They find a cluster in which they are alive already. Their heartbeats are spread evenly. */
  async #startFollowers(): Promise<void> {
    const { host, cluster, store } = this.leader
    const nodeIds = this.clients.map(({ layout }) => layout.record.id)
    while (nodeIds.length > 0)
      await host.run(() =>
        Promise.all(nodeIds.splice(0, 1_000).map((nodeId) => cluster.announceNode(announcementOf({ id: nodeId })))),
      )
    const spreadMs = 2 * NODE_HEARTBEAT_MS
    const position = read<LogPosition>(store, LATEST_NONCE_KEY)
    for (const [number, follower] of this.followers.entries())
      follower.start(clusterStateRevision(store), position, (spreadMs * number) / this.followers.length)
    await sleep(spreadMs)
  }

  #watchFailures({ store }: SimulatedServer): void {
    store.watch(
      ALIVE_PREFIX,
      store.revision,
      ({ events }) => {
        const failed = events.filter(({ entry }) => entry === null).map(({ key }) => idOf(key, ALIVE_PREFIX))
        for (const id of failed) if (!this.rebooting.has(id)) this.falseFailures.add(id)
      },
      (error) => {
        throw error
      },
    )
  }
}

function heapBytes(): number {
  Bun.gc(true)
  return heapStats().heapSize
}
