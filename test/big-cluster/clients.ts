/**
 * Client nodes. All use the product's connection, heartbeat, long poll and calls. An `AgentClient` runs the whole agent
 * over a kernel in memory; a `Follower` only receives the stream of changes and acknowledges it.
 */
import { mkdirSync } from "node:fs"
import { join } from "node:path"
import { retryDelayMs } from "../../src/agent/cluster-state/replica.ts"
import type { Identity } from "../../src/agent/host/identity.ts"
import { NodeRequests } from "../../src/agent/requests/node-requests.ts"
import { NodeAnnouncement } from "../../src/agent/servers/node-announcement.ts"
import { silentLog as log } from "../../src/base/log.ts"
import type { Cluster } from "../../src/cluster/cluster.ts"
import { type Agent, assembleAgent } from "../../src/daemon/assemble-agent.ts"
import { ON_FAKE_KERNEL } from "../../src/daemon/fixture.ts"
import { openClientAccess } from "../../src/daemon/cluster-access.ts"
import type { Clock } from "../../src/base/clock.ts"
import { NODE_HEARTBEAT_MS, withRetriesUntilExpiry } from "../../src/daemon/cluster-sync.ts"
import { Components } from "../../src/agent/components.ts"
import { FakeKernel } from "../../src/kernel/fake/fake-kernel.ts"
import { ClusterState, type ChangeBatch } from "../../src/model/cluster-state.ts"
import { hiddenNamespace } from "../../src/model/kernel/dataplane.ts"
import type { LogPosition } from "../../src/model/store/log-position.ts"
import { systemClock as clock, systemRandom as random } from "./adapters/clock.ts"
import { Host, sleep } from "./host.ts"
import { type ClientLayout, identityOf, PEER_PORT } from "./layout.ts"

const UNDERLAY = {
  links: [{ name: "eth0", mtu: 1500, up: true }],
  routes: [{ dst: "default", via: "198.18.255.254", device: "eth0" }],
}

/** Only a node that makes requests reads its cluster state. */
const NO_RECORDS = new ClusterState()

export abstract class Client {
  readonly layout: ClientLayout
  host: Host
  protected readonly identity: Identity
  protected readonly directory: string

  constructor(layout: ClientLayout, clusterId: string, parentDirectory: string) {
    this.layout = layout
    this.host = new Host(layout.record.name)
    this.identity = identityOf(layout.record, clusterId)
    this.directory = join(parentDirectory, layout.record.name)
  }

  /** The last revision that it has received. */
  abstract get revision(): number
  abstract get isFollowing(): boolean

  protected connect(bootId: string): Cluster {
    const { identity, directory: dataDir } = this
    const announcement = new NodeAnnouncement({ nodeId: identity.nodeId, address: identity.address, bootId, random })
    const bind = { host: identity.address, port: PEER_PORT }
    const { cluster } = openClientAccess(
      { identity, dataDir, servers: [], bind, announcement, log },
      new Components(log),
    )
    const requests = new NodeRequests({
      nodeId: identity.nodeId,
      clusterState: NO_RECORDS,
      cluster,
      clock,
      random,
      log,
    })
    void sendHeartbeats(clock, announcement, cluster, requests)
    return cluster
  }
}

/** A failed heartbeat shows as a failed node. */
async function sendHeartbeats(
  clock: Clock,
  announcement: NodeAnnouncement,
  cluster: Cluster,
  requests: NodeRequests,
): Promise<never> {
  const send = withRetriesUntilExpiry(clock, () => announcement.heartbeat(cluster).then(() => requests.poll()))
  requests.poll()
  for (;;) {
    await sleep(NODE_HEARTBEAT_MS)
    await send()
  }
}

export class AgentClient extends Client {
  readonly #kernel = new FakeKernel({ facts: UNDERLAY })
  #agent: Agent | null = null

  get revision(): number {
    return this.#agent?.state.replica.clusterState.revision ?? 0
  }

  get isFollowing(): boolean {
    return this.#agent?.state.replica.following ?? false
  }

  /** The nodes that are alive in its cluster state. */
  get alive(): ReadonlySet<string> {
    return this.#agent!.state.replica.clusterState.alive
  }

  /** Resolves when it has fetched the cluster state and programmed its kernel. */
  start(): Promise<void> {
    const { identity, directory, layout } = this
    const kernel = this.#kernel
    this.host.takesImmediates = true
    mkdirSync(join(directory, "workloads"), { recursive: true })
    kernel.apply(
      layout.endpoints.map(({ netns }) => ({ op: "netns-add", ns: netns! })),
      "best-effort",
    )
    return this.host.run(() => {
      const cluster = this.connect(layout.record.bootId)
      const directories = { runDir: directory, dataDir: directory }
      this.#agent = assembleAgent({ ...ON_FAKE_KERNEL, identity, ...directories, kernel, cluster, log })
      void this.#agent.components.start()
      this.#agent.state.replica.start()
      return this.#agent.synced
    })
  }

  /** Starts a workload like `ovl run`. */
  async attach(networkId: string, name: string): Promise<void> {
    await this.host.run(() => this.#agent!.workloads.manager.run({ networks: [networkId], name, detach: true }))
  }

  /** The MACs of other nodes' endpoints in its kernel. */
  remoteMacs(networkId: string): string[] {
    return this.#kernel.observeNetwork(hiddenNamespace(networkId))?.fdb.map(({ mac }) => mac) ?? []
  }
}

export class Follower extends Client {
  revision = 0
  #position: LogPosition | undefined
  isFollowing = false
  /** Whole cluster states that it has received. */
  snapshots = 0
  #failures = 0

  /** Starts like a daemon whose cluster state on disk has this revision and position. */
  start(revision: number, position: LogPosition | undefined, delayMs: number): void {
    this.#position = position
    this.revision = revision
    this.host.after(delayMs, () => this.#follow(this.connect(this.layout.record.bootId)))
  }

  powerOff(): void {
    this.host.isOn = false
    this.isFollowing = false
  }

  /** Loses power and boots again. Resolves when the cluster has recorded its new boot id. */
  async reboot(downMs: number): Promise<void> {
    const { id, name } = this.layout.record
    this.powerOff()
    await sleep(downMs)
    this.host = new Host(name)
    await this.host.run(async () => {
      const bootId = crypto.randomUUID()
      const cluster = this.connect(bootId)
      this.#follow(cluster)
      while (!(await cluster.updateNode({ id, facts: { bootId } }).catch(() => null))) await sleep(NODE_HEARTBEAT_MS)
    })
  }

  #follow(cluster: Cluster): void {
    const retry = () => {
      this.isFollowing = false
      this.host.after(retryDelayMs(this.#failures++, this.layout.clusterNodes, this.identity.nodeId), () =>
        this.#follow(cluster),
      )
    }
    const interest = { networks: this.layout.networkIds, fresh: [] }
    cluster.follow(this.revision, (batch) => this.#receive(cluster, batch), retry, interest, this.#position)
  }

  #receive(cluster: Cluster, { revision, snapshot, position }: ChangeBatch): void {
    if (revision < this.revision && !snapshot)
      throw new Error(`${this.host.name}: revision ${revision} is out of order`)
    this.revision = revision
    this.#position = position ?? this.#position
    this.isFollowing = true
    this.#failures = 0
    if (snapshot) this.snapshots++
    cluster.reportProgrammed({ nodeId: this.identity.nodeId, revision })
  }
}
