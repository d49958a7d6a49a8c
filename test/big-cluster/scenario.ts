/** The phases of a simulation: no changes, attaches, a new network, waves of reboots, and the loss of a server. */
import { workloadKey } from "../../src/model/store/keys.ts"
import { NODE_LEASE_TTL_MS } from "../../src/cluster/limits.ts"
import { LEASE_GRACE_MS } from "../../src/cluster/nodes/lease-grace.ts"
import { NODE_HEARTBEAT_MS } from "../../src/daemon/cluster-sync.ts"
import { DEFAULT_TENANT } from "../../src/model/names.ts"
import { median } from "../support/statistics.ts"
import { BigCluster, SETTLE_TIMEOUT_MS } from "./cluster.ts"
import { Host, sleep, timeUntil } from "./host.ts"
import type { Results, Size } from "./results.ts"
import { kill } from "./socket.ts"

const PHASE_MS = NODE_HEARTBEAT_MS
const WAVES = 3
/** Share of the nodes in one wave. They go down within WAVE_MS; the next wave begins after as long again. */
const WAVE_SHARE = 0.02
const WAVE_MS = 1_000
/** Long enough for a lease to expire. */
const LEASE_EXPIRED_MS = NODE_LEASE_TTL_MS + 1_000
/** By then every lease has expired that was not renewed since a server was killed, however it was extended. */
const ALL_LEASES_EXPIRED_MS = 2 * NODE_LEASE_TTL_MS + LEASE_GRACE_MS

export class Scenario {
  readonly #cluster = new BigCluster()
  readonly #size: Size
  readonly #say: (phase: string) => void
  #attaches = 0
  #failedAttaches = 0
  #wrongLiveness = 0

  constructor(size: Size, say: (phase: string) => void) {
    this.#size = size
    this.#say = say
  }

  async run(directory: string): Promise<Results> {
    const cluster = this.#cluster
    this.#say("start")
    const memory = await cluster.start(this.#size, directory)
    const firstClusterStateBytes = median(cluster.agents.map(({ host }) => host.usage.receivedBytes))
    const { term } = cluster.leader.store.status()
    const { load: idle } = await this.#phase("no changes", () => sleep(PHASE_MS).then(() => ({})))
    const attaches = await this.#phase("attaches", () => this.#steadyAttaches())
    const newNetworkMs = await this.#createNetwork("new")
    const waves = await this.#waves()
    const elections = cluster.leader.store.status().term - term
    const { furtherElections, ...failover } = await this.#failover()
    await cluster.timeUntilEverywhere()
    const faults = {
      elections: elections + furtherElections,
      falseFailures: cluster.falseFailures.size,
      failedAttaches: this.#failedAttaches,
      snapshots: cluster.followers.reduce((sum, { snapshots }) => sum + snapshots, 0),
      wrongKernels: cluster.wrongKernels(),
      wrongLiveness: this.#wrongLiveness + cluster.wrongLiveness(),
    }
    return { memory, firstClusterStateBytes, idle, attaches, newNetworkMs, waves, failover, faults }
  }

  async #phase<T>(name: string, run: () => Promise<T>) {
    const result = await this.#cluster.withLoad(run)
    this.#say(
      `${name}: leader ${Math.round(100 * result.load.busy)} % busy in term ${this.#cluster.leader.store.status().term}`,
    )
    return result
  }

  async #steadyAttaches() {
    const { agents } = this.#cluster
    const busyMs = () => agents.reduce((sum, { host }) => sum + host.usage.busyMs, 0) / agents.length
    const start = Host.operator.now
    const busyBefore = busyMs()
    const times = await this.#attachFor(PHASE_MS)
    const agentBusy = (busyMs() - busyBefore) / (Host.operator.now - start)
    return { medianMs: median(times), worstMs: Math.max(...times), agentBusy }
  }

  /** Starts attaches at a fixed rate, however long they take. Returns their times. */
  async #attachFor(ms: number): Promise<number[]> {
    const attaches: Promise<number>[] = []
    for (const end = Host.operator.now + ms; Host.operator.now < end;) {
      attaches.push(this.#attach(this.#attaches++))
      await sleep(1_000 / this.#size.attachesPerSecond)
    }
    return Promise.all(attaches)
  }

  /** Time from the request until all running nodes of the network have received the endpoint. */
  async #attach(number: number): Promise<number> {
    const { agents, clients, rebooting } = this.#cluster
    const agent = agents[number % agents.length]!
    const { networkIds } = agent.layout
    const networkId = networkIds[Math.floor(number / agents.length) % networkIds.length]!
    const peers = clients.filter(({ layout }) => layout.networkIds.includes(networkId))
    const name = `workload-${number}`
    agent.attach(networkId, name).catch(() => this.#failedAttaches++)
    return timeUntil(() => {
      const revision = this.#cluster.leader.store.get(workloadKey(DEFAULT_TENANT, name))?.createRevision
      if (revision === undefined) return false
      return peers.every((peer) => peer.revision >= revision || rebooting.has(peer.layout.record.id))
    }, SETTLE_TIMEOUT_MS)
  }

  /** Time from the request until all nodes have the network. */
  async #createNetwork(name: string): Promise<number> {
    const start = Host.operator.now
    const { host, cluster } = this.#cluster.leader
    const created = await host.run(() => cluster.createNetwork({ name })).catch(() => null)
    if (created === null) return Number.POSITIVE_INFINITY
    return Host.operator.now - start + (await this.#cluster.timeUntilEverywhere(created.revision))
  }

  /** The load is that of the time in which nodes fail and come back, not of the wait for their leases. */
  async #waves() {
    const { followers, rebooting } = this.#cluster
    const perWave = Math.ceil(WAVE_SHARE * followers.length)
    for (const [number, follower] of followers.slice(0, WAVES * perWave).entries()) {
      Host.operator.after(WAVE_MS * (Math.floor(number / perWave) + number / perWave), async () => {
        rebooting.add(follower.layout.record.id)
        await follower.reboot(LEASE_EXPIRED_MS)
        rebooting.delete(follower.layout.record.id)
      })
    }
    await sleep(LEASE_EXPIRED_MS)
    return this.#phase("waves of reboots", async () => {
      const bootsMs = (2 * WAVES - 1) * WAVE_MS
      const attaches = this.#attachFor(bootsMs)
      await sleep(bootsMs)
      const recordedMs = await timeUntil(() => rebooting.size === 0, SETTLE_TIMEOUT_MS)
      const settledMs = recordedMs + (await this.#cluster.timeUntilEverywhere())
      this.#wrongLiveness += this.#cluster.wrongLiveness()
      return { settledMs, worstAttachMs: Math.max(...(await attaches)) }
    })
  }

  /** One client dies with the server. Continues until the nodes that found no other server have lost their leases. */
  async #failover() {
    const cluster = this.#cluster
    const { leader, agents } = cluster
    const dead = cluster.followers.at(-1)!
    const { id } = dead.layout.record
    kill((this.#size.lost === "leader" ? leader : cluster.servers.find((server) => server !== leader)!).host)
    cluster.rebooting.add(id)
    dead.powerOff()
    const leasesExpired = sleep(ALL_LEASES_EXPIRED_MS)
    const noticed = timeUntil(() => agents.every(({ alive }) => !alive.has(id)), ALL_LEASES_EXPIRED_MS)
    const { term, ...moved } = await this.#phase("failover", async () => {
      const electedMs = await timeUntil(() => cluster.leader.cluster.isLeader(), SETTLE_TIMEOUT_MS)
      const { term } = cluster.leader.store.status()
      return { term, settledMs: electedMs + (await this.#createNetwork("after-failover")) }
    })
    await leasesExpired
    return { ...moved, failureNoticedMs: await noticed, furtherElections: cluster.leader.store.status().term - term }
  }
}
