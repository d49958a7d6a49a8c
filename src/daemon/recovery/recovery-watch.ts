/**
 * Compares this server's disaster recoveries with those of each server that it connects with. A later recovery by a
 * server that is still a voter here stops this server: it takes no part in Raft and accepts no connection, also after a
 * restart. Any other difference is only reported, so that the recovery of a removed server cannot stop the cluster.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import {
  areRivals,
  isSuperseded,
  RECOVERIES_MAX,
  type Recovery,
  type RecoveryHistory,
} from "../../model/store/recovery.ts"
import type { MetServer, RecoveryWitness } from "../../transport/peer.ts"
import { otherSideProblem, supersededProblem } from "./recovery-problems.ts"
import type { Problem } from "../../model/problem.ts"

/** A server with another recovery history is reported for this long after its last greeting. */
export const OTHER_SIDE_SHOWN_MS = 15_000
const OTHER_SERVERS_MAX = 32
/** Interval between attempts to save whether this server has stopped serving, after the write has failed. */
const SAVE_RETRY_MS = 5_000

export interface RecoveryWatchOptions {
  /** This server's identity. Its epoch is read at each use, because a recovery raises it while the daemon runs. */
  self: { readonly nodeId: string; readonly recoveryEpoch: number; readonly supersededBy?: Recovery | undefined }
  /** The recoveries in this server's copy of the store. */
  recorded(): readonly Recovery[]
  /** Returns the `HOST:PORT` of a server in this server's copy of the store; null for any other id. */
  addressOf(nodeId: string): string | null
  /** Whether a node of this name takes part in the cluster. */
  hasNode(name: string): boolean
  isVoter(nodeId: string): boolean
  hasLeader(): boolean
  /** Saves the recovery that has stopped this server, or undefined once it serves again. Throws if the write fails. */
  save(supersededBy: Recovery | undefined): void
  clock: Clock
  log: Log
}

export class RecoveryWatch implements RecoveryWitness {
  readonly #options: RecoveryWatchOptions
  readonly #saving: Timer
  /**
   * The servers with other recovery histories, by id, each with its last greeting and that greeting's monotonic time.
   */
  readonly #others = new Map<string, { server: MetServer; metAt: number; hadNamesake: boolean }>()
  /** The former servers whose certificates were only read, by name. The cluster's record limits their number. */
  readonly #unverified = new Map<string, { problem: Problem; metAt: number }>()
  /** The servers that the leader has removed. This server's Raft configuration has them until it has caught up. */
  readonly #removed = new Set<string>()
  #supersededBy: Recovery | null
  #onStopped = () => {}

  constructor(options: RecoveryWatchOptions) {
    const { supersededBy, recoveryEpoch } = options.self
    this.#options = options
    this.#saving = new Timer(options.clock, () => this.#save())
    this.#supersededBy = supersededBy && supersededBy.epoch > recoveryEpoch ? supersededBy : null
  }

  /** The recovery that has stopped this server; null while it serves. */
  get supersededBy(): Recovery | null {
    return this.#supersededBy
  }

  /**
   * Sets the callback for when a recovery stops this server. The callback must close the connections of other nodes.
   */
  onStopped(callback: () => void): void {
    this.#onStopped = callback
  }

  recoveries(): Recovery[] {
    const recorded = this.#options
      .recorded()
      .map((each) => ({ ...each, address: this.#options.addressOf(each.nodeId) ?? each.address }))
    return [...recorded, ...(this.#supersededBy ? [this.#supersededBy] : [])].slice(-RECOVERIES_MAX)
  }

  hasLeader(): boolean {
    return this.#options.hasLeader()
  }

  met(server: MetServer): void {
    if (this.#supersededBy) return
    const recovery = this.#supersedingRecovery(server)
    if (recovery) this.#stop(recovery)
    else if (server.recoveryEpoch !== this.#options.self.recoveryEpoch || areRivals(this.#history(), server))
      this.report(server)
  }

  /** Records a server with another recovery history, so that `status` shows it. */
  report(server: MetServer): void {
    const { nodeId } = server.identity
    this.#others.delete(nodeId)
    this.#others.set(nodeId, {
      server,
      metAt: this.#options.clock.monotonic(),
      hadNamesake: this.#options.hasNode(server.identity.name),
    })
    const [oldest] = this.#others.keys()
    if (oldest !== undefined && this.#others.size > OTHER_SERVERS_MAX) this.#others.delete(oldest)
  }

  /** Records a former server that runs, but has exchanged no greeting with this server, so that `status` shows it. */
  reportUnverified(name: string, problem: Problem): void {
    this.#unverified.set(name, { problem, metAt: this.#options.clock.monotonic() })
  }

  /**
   * Resumes serving. Call when the leader of this server's own cluster has removed the recovered server: this server
   * then stopped only because its Raft configuration was out of date.
   */
  resume(): void {
    if (!this.#supersededBy) return
    this.#options.log.warn("serving again: the recovered server was removed", { server: this.#supersededBy.name })
    this.#removed.add(this.#supersededBy.nodeId)
    this.#supersededBy = null
    this.#save()
  }

  problems(): Problem[] {
    const { self, clock } = this.#options
    if (this.#supersededBy) return [supersededProblem(this.#supersededBy, self.nodeId)]
    const isRecent = ({ metAt }: { metAt: number }) => clock.monotonic() - metAt < OTHER_SIDE_SHOWN_MS
    const recent = [...this.#others.values()].filter(isRecent)
    const unverified = [...this.#unverified.values()].filter(isRecent)
    // Do not report a server if the cluster has a node of that name, which shows that the server has joined again or
    // was replaced. The exception is a server that still serves beside that node.
    return recent
      .filter(
        ({ server, hadNamesake }) =>
          !this.#options.hasNode(server.identity.name) || (hadNamesake && !isSuperseded(server)),
      )
      .map(({ server }) => otherSideProblem(server, this.#history(), this.#options.addressOf(self.nodeId) ?? "SERVER"))
      .concat(unverified.map(({ problem }) => problem))
  }

  close(): void {
    this.#saving.close()
  }

  #supersedingRecovery({ identity, address, recoveryEpoch, recoveries }: MetServer): Recovery | undefined {
    const { self } = this.#options
    const isVoter = (id: string) => this.#options.isVoter(id) && !this.#removed.has(id)
    const { nodeId, name } = identity
    const isAhead = recoveryEpoch > self.recoveryEpoch
    // After a restore or an unfinished recovery, the other server lists no recovery.
    // It then counts as having made the recovery of its own epoch.
    const own = { epoch: recoveryEpoch, nodeId, name, address: address ?? this.#options.addressOf(nodeId) ?? "SERVER" }
    return [own, ...recoveries].find(
      // Ignore this server's own recovery unless the other server is ahead. Other servers may have stopped for a
      // recovery of this server that then failed, and this server must be able to repeat it.
      (each) => each.epoch > self.recoveryEpoch && isVoter(each.nodeId) && (isAhead || each.nodeId !== self.nodeId),
    )
  }

  #stop(recovery: Recovery): void {
    const { message, hint } = supersededProblem(recovery, this.#options.self.nodeId)
    this.#supersededBy = recovery
    this.#options.log.error("server stopped serving", { why: message, hint })
    this.#save()
    this.#onStopped()
  }

  #save(): void {
    try {
      this.#options.save(this.#supersededBy ?? undefined)
    } catch (error) {
      this.#options.log.warn("cannot save whether this server serves, will retry", { why: messageOf(error) })
      this.#saving.set(SAVE_RETRY_MS)
    }
  }

  #history(): RecoveryHistory {
    return { recoveryEpoch: this.#options.self.recoveryEpoch, recoveries: this.recoveries() }
  }
}
