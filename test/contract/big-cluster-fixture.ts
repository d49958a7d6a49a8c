/**
 * Two servers for which a cluster is big above BIG_ABOVE clients, and clients that keep a cluster state. The clients
 * are connected to the second server, which does not lead at first. Time passes only by `pass`.
 */
import { ClusterStateReplica } from "../../src/agent/cluster-state/replica.ts"
import type { Clock } from "../../src/base/clock.ts"
import { silentLog as log } from "../../src/base/log.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import type { Cluster } from "../../src/cluster/cluster.ts"
import { type LocalCluster, openCluster } from "../../src/cluster/local-cluster.ts"
import { writeRecord } from "../../src/cluster/records.ts"
import { HEARTBEAT_COLLECT_MS } from "../../src/cluster/rpc/heartbeat-groups.ts"
import { leaderCluster } from "../../src/cluster/rpc/leader-cluster.ts"
import { LeaderConnection } from "../../src/cluster/rpc/leader-connection.ts"
import { clusterHandler } from "../../src/cluster/rpc/peer-handler.ts"
import { remoteCluster } from "../../src/cluster/rpc/remote-cluster.ts"
import { systemClock, systemRandom as random } from "../../src/linux/runtime/system-clock.ts"
import type { NodeRecord, Role } from "../../src/model/nodes/node.ts"
import { nodeRecord } from "../../src/overlay/fixture.ts"
import { forwardingStore } from "../../src/store/forwarding/forwarding-store.ts"
import type { Replication } from "../../src/store/replication.ts"
import type { Store } from "../../src/store/store.ts"
import { MemoryNetwork } from "../../src/transport/memory/memory-network.ts"
import type { PeerConnection } from "../../src/transport/peer.ts"
import { newCluster, turn } from "./cluster-harness.ts"
import { SERVER_IDS } from "./scripted-servers.ts"
import { settled } from "./store-fixture.ts"
import { REPLICA_ALONE } from "../../src/agent/cluster-state/fixture.ts"
import { until } from "../support/wait.ts"

export const BIG_ABOVE = 3
export const [FIRST, SECOND] = SERVER_IDS as [string, string]
const EXPECT = { clusterId: "c".repeat(64), recoveryEpoch: 0 }
const STEP_MS = 1_000

/** The stores of FIRST, which leads, and of SECOND. */
export interface Stores extends AsyncDisposable {
  members: { store: Store; replication: Replication }[]
  /** Makes SECOND the leader. */
  changeLeader(): Promise<void>
}

export interface Client {
  id: string
  cluster: Cluster
  replica: ClusterStateReplica
  /** Whether it sends heartbeats. */
  isOn: boolean
  /** The messages of its stream, as they were on the wire. */
  messages: string[]
}

export class BigSite {
  readonly clock = new ManualClock(Date.now())
  readonly servers: LocalCluster[] = []
  readonly clients: Client[] = []
  /** The calls that SECOND has made of FIRST. */
  readonly forwarded: string[] = []
  stores!: Stores
  readonly #network = new MemoryNetwork()
  readonly #closers: (() => unknown)[] = []
  #sinceHeartbeatsMs = 0

  /** With this many clients, which are alive. */
  static async open(openStores: (clock: Clock) => Promise<Stores>, clients: number): Promise<BigSite> {
    const site = new BigSite()
    site.stores = await openStores(site.clock)
    const [first, second] = site.stores.members
    ;(await newCluster(first!.store, site.clock)).close()
    await site.#addRecord(nodeRecord(SECOND, "192.168.1.52", { name: "second", role: "server" }))
    await second!.store.barrier()
    for (const number of [0, 1]) await site.#serve(number)
    while (site.clients.length < clients) await site.addClient()
    return site
  }

  get leader(): LocalCluster {
    return this.servers.find((server) => server.isLeader())!
  }

  get #leadingStore(): Store {
    return this.stores.members.find(({ store }) => store.status().leader)!.store
  }

  async addClient(id = `${this.clients.length + 1}`.padEnd(64, "e")): Promise<Client> {
    const number = this.clients.length + 1
    const address = `192.168.2.${number}`
    await this.#addRecord(nodeRecord(id, address, { name: `c${number}`, role: "client" }))
    await this.leader.withoutForwarding.announceNode({ nodeId: id, instance: "1".repeat(32), address, bootId: "1" })
    const messages: string[] = []
    const connection = recording(await this.#connect(1, id, "client"), messages)
    const cluster = remoteCluster({ connection: () => connection, clock: systemClock })
    const replica = new ClusterStateReplica({
      ...REPLICA_ALONE,
      cluster,
      clock: this.clock,
      log,
      clientId: id,
      onBatch: () => {},
    })
    this.#closers.push(() => replica.close())
    replica.start()
    await replica.synced
    this.clients.push({ id, cluster, replica, isOn: true, messages })
    await this.settle()
    return this.clients.at(-1)!
  }

  /** One heartbeat of a client, by the instance with this digit. */
  announce({ id, cluster, replica }: Client, instance = "1") {
    const { address } = replica.clusterState.nodes.get(id)!
    return cluster.announceNode({ nodeId: id, instance: instance.repeat(32), address, bootId: instance })
  }

  /** Lets the server collect the heartbeats that are under way, and returns their answers. */
  async collect<T>(heartbeats: Promise<T>[]): Promise<T[]> {
    const answers = Promise.all(heartbeats)
    await turn()
    this.clock.advance(HEARTBEAT_COLLECT_MS)
    return answers
  }

  /** The heartbeats of all running clients, at the same time. */
  async heartbeats(): Promise<void> {
    this.#sinceHeartbeatsMs = 0
    await this.collect(this.clients.filter(({ isOn }) => isOn).map((client) => this.announce(client)))
    await this.settle()
  }

  /** Running clients send a heartbeat every 3 s. */
  async pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= STEP_MS) {
      this.clock.advance(STEP_MS)
      this.#sinceHeartbeatsMs += STEP_MS
      await (this.#sinceHeartbeatsMs >= 3_000 ? this.heartbeats() : this.settle())
    }
  }

  /** Whole seconds until the first client takes this one for failed. */
  async secondsUntilFailed({ id }: Client): Promise<number> {
    let seconds = 0
    for (; this.clients[0]!.replica.clusterState.alive.has(id) && seconds < 60; seconds++) await this.pass(1_000)
    return seconds
  }

  /** Waits until the servers and all clients with a stream have what was committed. */
  async settle(): Promise<void> {
    await settled(this.#leadingStore)
    for (const { store } of this.stores.members) await store.barrier()
    const { revision } = this.leader.storedClusterState()
    await until(() =>
      this.clients.every(({ replica }) => !replica.following || replica.clusterState.revision >= revision),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const close of this.#closers.reverse()) await close()
    await this.stores[Symbol.asyncDispose]()
  }

  async #addRecord(record: NodeRecord): Promise<void> {
    await this.#leadingStore.transact({ operations: writeRecord("nodes", { ...record }) })
  }

  async #serve(number: number): Promise<void> {
    const { store: own, replication } = this.stores.members[number]!
    const self = SERVER_IDS[number]!
    const clock = this.clock
    const connect = () => this.#connect(1 - number, self, "server")
    const leader = new LeaderConnection({ replication, connect, clock: systemClock, log })
    const store = forwardingStore({ local: own, replication, leader, clock })
    const local = openCluster({ store, replication, clock, random, log, self, bigAboveClients: BIG_ABOVE })
    const cluster = leaderCluster({ local, store, replication, leader, clock })
    const { call, subscribe } = clusterHandler(cluster)
    const counted: typeof call = async (method, params, context) => {
      if (self === FIRST) this.forwarded.push(method)
      return call(method, params, context)
    }
    const listener = await this.#network.listen({
      host: `192.168.1.5${number + 1}`,
      port: 8300,
      cluster: EXPECT,
      handler: { call: counted, subscribe },
      credentials: credentialsOf(self, "server"),
    })
    this.servers.push(cluster)
    this.#closers.push(listener.close, cluster.close, () => leader.close())
  }

  async #connect(server: number, nodeId: string, role: Role): Promise<PeerConnection> {
    const address = `192.168.1.5${server + 1}:8300`
    const credentials = credentialsOf(nodeId, role)
    return this.#network.connect({ address, expect: EXPECT, credentials, timeoutMs: 60_000 })
  }
}

function credentialsOf(nodeId: string, role: Role) {
  return { identity: { nodeId, name: nodeId.slice(0, 4), role }, signedBy: "ours", trusts: "ours" }
}

function recording(connection: PeerConnection, messages: string[]): PeerConnection {
  const subscribe = connection.subscribe.bind(connection)
  connection.subscribe = (method, params, onMessage, onEnd) => {
    const record = (message: unknown) => {
      messages.push(new TextDecoder().decode(message as Uint8Array))
      onMessage(message)
    }
    return subscribe(method, params, record, onEnd)
  }
  return connection
}
