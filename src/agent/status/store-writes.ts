/** Observes that this node can write to the cluster's store. */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { Monitor, type ProbeResult } from "../observations/monitor.ts"
import { awaitAnswer } from "../observations/probe-timeout.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The time between two probes while nothing is written. Each write of a probe is an entry in Raft's log. */
export const STORE_IDLE_MS = 600_000
const WRITE_TIMEOUT_MS = 5_000
/** The changes of a busy cluster are recorded as evidence once within this time. */
const EVIDENCE_INTERVAL_MS = 5_000

/** The refusals that pass by themselves, or that `status` reports from the present state of the servers. */
const EXPLAINED_CODES: readonly string[] = [
  ...["no_leader", "no_server", "not_leader", "leader_changed", "leader_unreachable"],
  ...["store_busy", "store_closed", "store_full"],
]

export interface StoreWritesOptions extends Pick<AgentContext, "clock" | "clusterState"> {
  cluster: Pick<Cluster, "probeStore" | "info">
  /** Whether the store of this server has stopped, which `status` reports with the reason. */
  hasStopped: () => boolean
}

export class StoreWrites {
  readonly #monitor: Monitor
  /** Whether a write of a user or of a probe has failed, so that only a new write shows that the store works. */
  #needsNewWrite = false
  #isSynced = false
  #evidenceAt = Number.NEGATIVE_INFINITY

  constructor(private readonly options: StoreWritesOptions) {
    const subject = { function: "store", subject: null } as const
    this.#monitor = new Monitor({ clock: options.clock, subject, idleMs: STORE_IDLE_MS, probe: () => this.#probe() })
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#monitor.suspect()
  }

  applyBatch({ opening, changes }: ChangeBatch, source: BatchSource): void {
    const now = this.options.clock.monotonic()
    if (!this.#isSynced || source !== "cluster" || (!opening && changes.length === 0)) return
    if (this.#monitor.observation().state !== "working") return this.#monitor.suspect()
    if (opening || now - this.#evidenceAt < EVIDENCE_INTERVAL_MS) return
    this.#evidenceAt = now
    this.#monitor.sawWorking("the cluster has stored a change")
  }

  /** Call when a request for a change has failed through no fault of its sender. */
  suspect(): void {
    this.#needsNewWrite = true
    this.#monitor.suspect()
  }

  /** Asks for a probe if the last one had no result, because its obstacle may be gone without any change. */
  observations(): Observation[] {
    const observation = this.#monitor.observation()
    if (this.#isSynced && observation.state === "not_observed") this.#monitor.suspect()
    return [observation]
  }

  problems(): Problem[] {
    const { failure } = this.#monitor
    if (failure === null) return []
    const hint = "see `ovl status` and the daemon's log on the leader, and check the disks of the servers, or etcd"
    return [newProblem("store_not_writable", { message: failure.symptom, hint })]
  }

  close(): void {
    this.#monitor.close()
  }

  async #probe(): Promise<ProbeResult> {
    const { cluster, clock } = this.options
    // The write of the previous idle probe must be too old to answer this one.
    const maxAgeMs = this.#needsNewWrite ? 0 : STORE_IDLE_MS / 2
    this.#needsNewWrite = false
    const written = cluster.probeStore({ maxAgeMs }).then(() => true as const, asOvlError)
    const outcome = await awaitAnswer(clock, WRITE_TIMEOUT_MS, written)
    if (outcome === true) {
      const when = maxAgeMs === 0 ? "" : ` within the last ${maxAgeMs / 60_000} min`
      return { state: "working", detail: `the leader has stored a write${when}` }
    }
    this.#needsNewWrite = true
    const isLate = outcome === undefined || outcome.code === "peer_timeout"
    const why = isLate ? `it gets no answer within ${WRITE_TIMEOUT_MS / 1_000} s; cause unknown` : outcome.message
    if (await this.#isExplained(outcome)) return { state: "not_observed", detail: `the last probe has failed: ${why}` }
    return { state: "failing", detail: `the cluster has a leader, but a write to the store fails: ${why}` }
  }

  /** Whether `status` has another problem for the failure. That problem goes at once with its cause; a probe's does not. */
  async #isExplained(error: OvlError | undefined): Promise<boolean> {
    if (this.options.hasStopped() || EXPLAINED_CODES.includes(error?.code ?? "")) return true
    const info = await this.options.cluster.info().catch(() => null)
    return !info?.leader || (info.etcd?.problems ?? []).some(({ level }) => level === "error")
  }
}

/** The errors of servers during which the cluster may still store changes. */
const MINORITY_CODES: readonly string[] = ["voter_lost", "voter_stalled"]

/**
 * Merges the probes of the store with the problems of the servers, so that one problem stands for a failure and the
 * observation agrees with it. Pure.
 */
export function mergeStoreFindings(
  probed: { observations: readonly Observation[]; problems: readonly Problem[] },
  ofServers: readonly Problem[],
  now: number,
): { observations: Observation[]; problems: Problem[] } {
  const refusal = ofServers.find(({ code, level }) => level === "error" && !MINORITY_CODES.includes(code))
  const isExplained = refusal !== undefined || ofServers.some(({ code }) => code === "voter_stalled")
  const observations = probed.observations.map((each): Observation => {
    if (refusal === undefined || each.function !== "store" || each.subject !== null) return each
    return { ...each, state: "failing", detail: refusal.message, observedAt: new Date(now).toISOString() }
  })
  return { observations, problems: isExplained ? [] : [...probed.problems] }
}
