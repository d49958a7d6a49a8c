/**
 * The network between simulated servers. Messages are delayed, and may be lost, duplicated, reordered or held back. Paths
 * are cut in one or both directions, or drop one type of message. Old messages are delivered again, also those that a
 * server sent before its last restart.
 */
import type { Message } from "../../src/raft/messages.ts"
import type { NodeId } from "../../src/raft/types.ts"
import type { EventQueue } from "./event-queue.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { SituationCounts } from "./coverage.ts"
import type { NetworkPlan } from "./plan.ts"

/** Messages kept for later replay. */
const MEMORY_MAX_MESSAGES = 300
const FILTERED: readonly Message["type"][] = [
  "appendEntries",
  "appendAccepted",
  "appendRejected",
  "heartbeat",
  "heartbeatResponse",
  "voteResponse",
]

interface RecordedMessage {
  readonly message: Message
  /** The sender's incarnation when it sent the message. */
  readonly incarnation: number
}

interface Path {
  inFlight: number
  cut: boolean
  /** The path is cut for good, so the end of an earlier partition does not restore it. */
  isolated: boolean
  clogged: boolean
  filtered: Message["type"] | null
}

export interface NetworkOptions {
  readonly events: EventQueue
  readonly random: SeededRandom
  readonly plan: NetworkPlan
  readonly situations: SituationCounts
  /** Delivers a message to its receiver, if that exists. */
  readonly deliver: (message: Message) => void
  /** How often a server has been started. */
  readonly incarnation: (id: NodeId) => number
}

export class Network {
  private readonly options: NetworkOptions
  private readonly paths = new Map<NodeId, Map<NodeId, Path>>()
  private readonly recorded: RecordedMessage[] = []
  /** Kept apart: they are rare, and would be displaced by the others. */
  private readonly snapshots: RecordedMessage[] = []
  /** Answers to reads, by receiver and request number. */
  private readonly readAnswers = new Map<string, Message>()
  /** Additional delay of everything sent to a server, in ms. */
  readonly slow = new Map<NodeId, number>()
  private faultsStopped = false

  constructor(options: NetworkOptions) {
    this.options = options
  }

  send(message: Message): void {
    const { random, plan, situations, incarnation } = this.options
    this.record({ message, incarnation: incarnation(message.from) })
    this.replayReadAnswer(message)
    const path = this.path(message.from, message.to)
    if (path.cut || path.isolated) return
    if (path.filtered === message.type) {
      situations.add("message filtered by type")
      return
    }
    if (!this.faultsStopped && random.happens(plan.lossRate)) {
      situations.add("message lost")
      return
    }
    this.transmit(message, path)
    if (!this.faultsStopped && random.happens(plan.duplicateRate)) {
      situations.add("message repeated")
      this.transmit(message, path)
    }
  }

  private transmit(message: Message, path: Path): void {
    const { events, random, plan, situations } = this.options
    if (path.inFlight >= plan.pathMax) {
      situations.add("path full")
      return
    }
    path.inFlight++
    const delayMs = random.exponential(this.faultsStopped ? 1 : plan.delayMs) + (this.slow.get(message.to) ?? 0)
    events.schedule(delayMs, () => this.arrive(message, path))
  }

  private arrive(message: Message, path: Path): void {
    if (path.clogged) {
      this.options.events.schedule(50, () => this.arrive(message, path))
      return
    }
    path.inFlight--
    // A cut made meanwhile drops it too, as a reset connection does.
    if (!path.cut && !path.isolated) this.options.deliver(message)
  }

  private record(entry: RecordedMessage): void {
    if (this.options.plan.staleEveryMs === 0) return
    if (entry.message.type === "installSnapshot") this.snapshots.push(entry)
    else if (this.recorded.length < MEMORY_MAX_MESSAGES) this.recorded.push(entry)
    else if (this.options.random.happens(0.1)) this.recorded[this.options.random.below(this.recorded.length)] = entry
  }

  /** An old answer does harm only just after a request with the same number, a moment that `replay` rarely hits. */
  private replayReadAnswer(message: Message): void {
    if (this.faultsStopped || this.options.plan.staleEveryMs === 0) return
    if (message.type === "readIndexResponse") this.readAnswers.set(`${message.to} ${message.id}`, message)
    const old = message.type === "readIndex" ? this.readAnswers.get(`${message.from} ${message.id}`) : undefined
    if (old) this.transmit(old, this.path(old.from, old.to))
  }

  /** Delivers one of the recorded messages again. */
  replay(): void {
    const { random, situations, incarnation, deliver } = this.options
    const memory = this.snapshots.length > 0 && random.happens(0.1) ? this.snapshots : this.recorded
    if (memory.length === 0) return
    const { message, incarnation: then } = random.pick(memory)
    situations.add("stale message")
    if (incarnation(message.from) !== then) situations.add("stale message from before a restart")
    deliver(message)
  }

  /** Partitions the servers, with `victim` in the first part. One-way: messages are lost in one direction only. */
  partition(ids: readonly NodeId[], victim: NodeId, lastsMs: number): void {
    const { events, random, plan, situations } = this.options
    const size = random.happens(0.5) ? 1 : 1 + random.below(Math.max(1, ids.length - 1))
    const part = new Set([victim, ...random.sample(ids, size - 1)])
    const oneWay = random.happens(plan.asymmetricRate)
    situations.add(oneWay ? "partition one-way" : "partition both ways")
    const outward = random.happens(0.5)
    for (const a of ids) {
      for (const b of ids) {
        if (part.has(a) === part.has(b)) continue
        if (!oneWay || part.has(a) === outward) this.path(a, b).cut = true
      }
    }
    events.schedule(lastsMs, () =>
      this.updatePaths((path) => {
        path.cut = false
      }),
    )
  }

  /** Cuts one server off for good. */
  isolate(ids: readonly NodeId[], victim: NodeId): void {
    for (const id of ids) for (const path of [this.path(id, victim), this.path(victim, id)]) path.isolated = true
  }

  get isCut(): boolean {
    return [...this.paths.values()].some((to) => [...to.values()].some((path) => path.cut))
  }

  clog(ids: readonly NodeId[], lastsMs: number): void {
    const { events, random, situations } = this.options
    const path = this.path(random.pick(ids), random.pick(ids))
    situations.add("path stalled")
    path.clogged = true
    events.schedule(lastsMs, () => {
      path.clogged = false
    })
  }

  /** Drops one type of message: to one server, from one server, or everywhere. */
  filter(ids: readonly NodeId[], lastsMs: number): void {
    const { events, random } = this.options
    const type = random.pick(FILTERED)
    const one = random.pick(ids)
    const direction = random.below(3)
    const hit = ids.flatMap((a) =>
      ids.filter((b) => direction === 0 || (direction === 1 ? a === one : b === one)).map((b) => this.path(a, b)),
    )
    for (const path of hit) path.filtered = type
    events.schedule(lastsMs, () => {
      for (const path of hit) path.filtered = null
    })
  }

  /** From now on every message arrives, quickly. */
  stopFaults(): void {
    this.faultsStopped = true
    this.slow.clear()
    this.recorded.length = 0
    this.updatePaths((path) => {
      path.cut = false
      path.clogged = false
      path.filtered = null
    })
  }

  private updatePaths(path: (path: Path) => void): void {
    for (const to of this.paths.values()) for (const each of to.values()) path(each)
  }

  private path(from: NodeId, to: NodeId): Path {
    const row = this.paths.get(from) ?? new Map<NodeId, Path>()
    this.paths.set(from, row)
    const path = row.get(to) ?? { inFlight: 0, cut: false, isolated: false, clogged: false, filtered: null }
    row.set(to, path)
    return path
  }
}
