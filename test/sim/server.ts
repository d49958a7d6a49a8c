/**
 * One simulated server: the real driver over a simulated disk. It can crash at any moment, restart from its disk, be
 * paused, and stop by itself when its disk fails.
 */
import type { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import type { Message } from "../../src/raft/messages.ts"
import type { Raft } from "../../src/raft/raft.ts"
import type { NodeId } from "../../src/raft/types.ts"
import type { WriteBatch } from "../../src/store/replicated/raft-disk.ts"
import type { SnapshotOffer } from "../../src/store/replicated/driver-environment.ts"
import type { SimDisk } from "./disk.ts"
import { RaftDriver } from "../../src/store/replicated/driver.ts"
import type { EventQueue } from "./event-queue.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { Oracle } from "./oracle/oracle.ts"
import type { AppliedCommand } from "../../src/store/state/applied-command.ts"
import type { StateMachineOptions } from "../../src/store/state/state-machine.ts"

/** Events that a paused server queues; further ones are lost, as with a full socket buffer. */
const BACKLOG_MAX = 200
export const TICK_MS = 50

/** What a server calls in the cluster that it belongs to. */
export interface ServerHost {
  readonly events: EventQueue
  readonly random: SeededRandom
  readonly machine: StateMachineOptions
  readonly oracle: Pick<Oracle, "started" | "installed">
  readonly disks: { schedule(server: SimServer, batch: WriteBatch, finish: (error: OvlError | null) => void): void }
  readonly snapshots: { fetch(receiver: SimServer, offer: SnapshotOffer, isAlive: () => boolean): void }
  /** Ends the simulation with this error. */
  fatal: Error | null
  /** Runs one step of the server, then checks it. */
  step(server: SimServer, what: string, detail: Message | string | number | null, work: () => void): void
  send(server: SimServer, message: Message): void
  beforeWrite(server: SimServer, batch: WriteBatch): void
  afterWrite(server: SimServer): void
  commandsApplied(server: SimServer, batch: readonly AppliedCommand[]): void
  failStop(server: SimServer, error: OvlError): void
}

export class SimServer {
  readonly id: NodeId
  readonly nodeId: string
  readonly disk: SimDisk
  driver: RaftDriver | null = null
  incarnation = 0
  /** It stopped by itself, and will be restarted. */
  failed = false
  paused = false
  /** Length of its ticks; 1 is exact. */
  clockRate = 1
  /** It runs a release that neither sends nor reads the fields of the slow pace. */
  isOlder = false
  private readonly cluster: ServerHost
  private backlog: (() => void)[] = []
  /** The incarnation in which a call of `process` is scheduled. */
  private processing = 0
  /** A failed write that may be on the disk all the same. */
  private uncertainWrite: WriteBatch | null = null

  constructor(cluster: ServerHost, id: NodeId, nodeId: string, disk: SimDisk) {
    this.cluster = cluster
    this.id = id
    this.nodeId = nodeId
    this.disk = disk
  }

  get raft(): Raft | null {
    return this.driver?.raft ?? null
  }

  get appliedIndex(): number {
    return this.driver?.applied.index ?? 0
  }

  get isUp(): boolean {
    return this.driver !== null && !this.failed
  }

  get isLeader(): boolean {
    return this.isUp && this.driver?.raft.role === "leader"
  }

  start(): void {
    const { cluster, disk } = this
    this.incarnation++
    this.failed = false
    this.paused = false
    disk.attach({
      schedule: (round, finish) => cluster.disks.schedule(this, round, finish),
      before: (round) => cluster.beforeWrite(this, round),
      after: () => cluster.afterWrite(this),
    })
    const { incarnation } = this
    const alive = () => this.incarnation === incarnation && this.driver !== null
    this.driver = new RaftDriver(
      {
        disk,
        send: (messages) => {
          for (const message of messages) cluster.send(this, this.inOwnRelease(message))
        },
        fetch: (offer: SnapshotOffer) => cluster.snapshots.fetch(this, offer, alive),
        onApplied: (batch) => cluster.commandsApplied(this, batch),
        onInstalled: () => cluster.oracle.installed(this),
        onRole: () => {},
        onMembers: () => {},
        onFatal: (error) => this.stopped(error),
        random: (below) => cluster.random.below(below),
        monotonic: () => cluster.events.now,
        log: silentLog,
      },
      { self: this.nodeId, machine: cluster.machine },
    )
    cluster.oracle.started(this)
    this.do("starts", null, (driver) => driver.start())
    this.scheduleTick(incarnation)
  }

  /** A server may stop only because its disk failed. */
  private stopped(error: OvlError): void {
    this.failed = true
    if (this.uncertainWrite === null) this.cluster.fatal ??= (error.cause as Error | undefined) ?? error
    this.cluster.failStop(this, error)
  }

  /** Crashes at once. `keep`: the write in progress reached the disk. */
  crash(keep: boolean): WriteBatch | null {
    // A write that is going to fail may still be in progress, and must not reach the disk twice.
    if (this.uncertainWrite !== null && !this.disk.isWriting) this.disk.settle(this.uncertainWrite, keep)
    this.uncertainWrite = null
    const round = this.disk.crash(keep)
    this.driver = null
    this.incarnation++
    this.backlog = []
    this.paused = false
    return round
  }

  /** Notes a failed write; whether it reached the disk is decided when the server restarts. */
  markUncertain(round: WriteBatch): void {
    this.uncertainWrite = round
  }

  private scheduleTick(incarnation: number): void {
    this.cluster.events.schedule(TICK_MS * this.clockRate, () => {
      if (this.incarnation !== incarnation || this.driver === null) return
      // A paused process misses its ticks; they are not repeated.
      const rests = this.cluster.events.now < (this.driver.restsUntil ?? 0)
      if (!this.paused && !rests) this.do("tick", null, (driver) => driver.tick())
      this.scheduleTick(incarnation)
    })
  }

  private inOwnRelease(message: Message): Message {
    if (!this.isOlder) return message
    if (message.type === "heartbeat") return { ...message, isSlow: undefined }
    return message.type === "heartbeatResponse" ? { ...message, acceptsSlow: undefined } : message
  }

  receive(message: Message): void {
    if (this.driver === null) return
    if (this.paused && this.backlog.length >= BACKLOG_MAX) return
    this.whenRunning(() => this.do("receives", message, (driver) => driver.receive(this.inOwnRelease(message))))
  }

  /** Runs `work` now, or when the pause ends; never if the server crashes before. */
  whenRunning(work: () => void): void {
    if (this.paused) this.backlog.push(work)
    else work()
  }

  resume(): void {
    this.paused = false
    const { backlog } = this
    this.backlog = []
    for (const work of backlog) work()
  }

  /**
   * One checked step of this server. The driver processes the result at once, or a moment later together with further
   * events: the daemon does both.
   */
  do(what: string, detail: Message | string | number | null, work: (driver: RaftDriver) => void): void {
    const { driver, cluster } = this
    if (driver === null || this.failed) return
    const later = cluster.random.happens(0.2)
    cluster.step(this, what, detail, () => {
      work(driver)
      if (!later) driver.process()
    })
    if (!later || this.processing === this.incarnation) return
    this.processing = this.incarnation
    cluster.events.schedule(cluster.random.below(3), () => this.whenRunning(() => this.process(driver)))
  }

  private process(driver: RaftDriver): void {
    if (this.driver !== driver || this.failed) return
    this.processing = 0
    this.cluster.step(this, "continues", null, () => driver.process())
  }
}

/** A node id whose first twelve digits are the Raft id. */
export function nodeIdOf(id: NodeId): string {
  return id.toString(16).padStart(12, "0").padEnd(64, "e")
}
