/**
 * Observes one forwarded path: egress in one address family, or one published port. A firewall may be meant to drop
 * ovl's probe and to admit users, so this class weighs a failed probe against users' connections and earlier probes.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { CauseSearch } from "../observations/cause-search.ts"
import { type Failure, Monitor, type MonitorOptions, notObserved } from "../observations/monitor.ts"
import { type FailingVerdict, type Verdict, working } from "./probe-tools.ts"

/** The time between two probes of a path that no traffic uses. */
export const IDLE_PROBE_MS = 60_000
/** Users' connections cause a probe at most this often, since a scanner or a dead server never stops them. */
export const SUSPICION_PAUSE_MS = 10_000
/** Connections that a host has dropped from the start are an error for this long after the last of them. */
export const LOSS_KEPT_MS = 60_000
/** Without a change of the host, connections must be lost for this long in a row, which a scan of a port is not. */
export const LASTING_LOSS_MS = 9_000
/** Reports of lost connections belong to one series if they are at most this far apart. */
const LOSS_GAP_MAX_MS = 7_500

const ANSWERED = "connections of users are answered"

export interface ForwardedPathOptions {
  clock: Clock
  causes: CauseSearch
  subject: MonitorOptions["subject"]
  probe(): Promise<Verdict>
  /** Returns true if the administrator has rules in OVL-USER or DOCKER-USER, which may be meant to drop the probe. */
  hasUserRules(): Promise<boolean>
  /** Returns true if the host's table of tracked connections is full, which anybody's traffic can cause. */
  isTableFull(): boolean
}

export interface PathFailure extends Failure {
  /** `broken`: this host fails. `filtered`: it drops the probe, perhaps on purpose. `beyond`: the fault is elsewhere. */
  kind: "broken" | "filtered" | "beyond"
}

export class ForwardedPath {
  readonly #monitor: Monitor
  /** Holds back the probe that users' connections cause, until the pause after the last suspicion has ended. */
  readonly #pause: Timer
  #lastFailed: FailingVerdict | null = null
  /** The time at which the present series of failed probes began, on the monotonic clock. */
  #failingSince = Number.POSITIVE_INFINITY
  #answeredAt = Number.NEGATIVE_INFINITY
  #anyAnswerAt = Number.NEGATIVE_INFINITY
  #tableFullAt = Number.NEGATIVE_INFINITY
  #suspectedAt = Number.NEGATIVE_INFINITY
  /**
   * What a dropped probe means. `unproven`: no probe has passed since the daemon's start. `trusted`: a probe has passed.
   * `filtered`: users were answered while the probe was dropped, and no probe has passed since.
   */
  #probeRole: "unproven" | "trusted" | "filtered" = "unproven"
  /** True once a user's connection has passed this host. */
  #hasUsersPassed = false
  /** True if another program has changed the host since a user's connection has last passed. */
  #isHostChanged = false
  /** The last series of users' lost connections since one has passed. `isOutage` stays until one passes again. */
  #loss: { since: number; at: number; isOutage: boolean } | null = null
  #hasUserRules = false

  constructor(private readonly deps: ForwardedPathOptions) {
    const { clock, subject } = deps
    const probe = () => this.#probe()
    const findCause = () => this.#findCause()
    this.#monitor = new Monitor({ clock, subject, idleMs: IDLE_PROBE_MS, probe, findCause })
    this.#pause = new Timer(clock, () => this.suspect())
  }

  get failure(): PathFailure | null {
    const { failure } = this.#monitor
    const place = this.#lastFailed?.place
    if (failure === null) return null
    if (place === "beyond") return { ...failure, kind: "beyond" }
    const mayBeUserRule = this.#hasUserRules && !failure.cause?.isInOtherTable
    const mayBeMeant = place !== "link" && (mayBeUserRule || this.#mayAdmitUsers())
    const isOverloaded = place !== "link" && this.deps.clock.monotonic() - this.#tableFullAt < SUSPICION_PAUSE_MS
    return { ...failure, kind: mayBeMeant || isOverloaded ? "filtered" : "broken" }
  }

  observation(): Observation {
    return this.#monitor.observation()
  }

  /** Asks for a probe soon. Call it to begin, and after a change of the host. */
  suspect(): void {
    this.#suspectedAt = this.deps.clock.monotonic()
    this.#pause.cancel()
    this.#monitor.suspect()
  }

  /** Reports that another program has changed the host's links, routes or firewall, and asks for a probe. */
  hostChanged(): void {
    this.#isHostChanged = true
    this.suspect()
  }

  /** Reports that users have opened connections which may have failed. */
  sawConnections(): void {
    this.#pause.setUnlessPending(Math.max(0, this.#suspectedAt + SUSPICION_PAUSE_MS - this.deps.clock.monotonic()))
  }

  /** Reports that a new connection of a user was answered `ageMs` ago. */
  sawAnswer(ageMs: number): void {
    this.#answeredAt = this.deps.clock.monotonic() - ageMs
    this.sawPassed()
    this.#monitor.sawWorking(ANSWERED)
  }

  /** Reports that a new connection of a user has passed this host's firewall. */
  sawPassed(): void {
    this.#hasUsersPassed = true
    this.#isHostChanged = false
    this.#loss = null
  }

  /** Reports that users have opened connections since the last report, and that none of them got through. */
  sawLost(): void {
    const at = this.deps.clock.monotonic()
    const last = this.#loss
    const since = last && at - last.at <= LOSS_GAP_MAX_MS ? last.since : at
    const isOutage = last?.isOutage || this.#isHostChanged || at - since >= LASTING_LOSS_MS
    this.#loss = { since, at, isOutage }
  }

  /** Reports an answer `ageMs` ago that may be from a private address. It shows only that the host forwards something. */
  sawAnyAnswer(ageMs: number): void {
    this.#anyAnswerAt = Math.max(this.#anyAnswerAt, this.deps.clock.monotonic() - ageMs)
  }

  close(): void {
    this.#pause.close()
    this.#monitor.close()
  }

  /** Returns true if the host's firewall may be meant to drop the failed probe, and to admit users. */
  #mayAdmitUsers(): boolean {
    if (this.#probeRole !== "unproven") return this.#probeRole === "filtered"
    const place = this.#lastFailed?.place
    if (place === "filter" || this.#anyAnswerAt > this.#failingSince) return true
    if (place !== "host") return false
    // An allow-list drops the probes as a firewall that forwards nothing does. Only users' connections tell them apart.
    const hasLostUsers = this.#loss !== null && this.deps.clock.monotonic() - this.#loss.at < LOSS_KEPT_MS
    return this.#hasUsersPassed || !hasLostUsers
  }

  async #probe(): Promise<Verdict> {
    const { clock, probe } = this.deps
    const verdict = await probe()
    if (verdict.state === "not_observed" && verdict.isInconclusive) return verdict
    if (verdict.state === "working" || (verdict.state === "not_observed" && verdict.hasPassed))
      this.#probeRole = "trusted"
    if (verdict.state !== "failing") {
      this.#failingSince = Number.POSITIVE_INFINITY
      const isInUse = clock.monotonic() - this.#answeredAt < SUSPICION_PAUSE_MS
      return verdict.state === "not_observed" && isInUse ? working(ANSWERED) : verdict
    }
    this.#lastFailed = verdict
    if (verdict.place === "link" || verdict.place === "beyond") return verdict
    if (this.deps.isTableFull()) this.#tableFullAt = clock.monotonic()
    this.#failingSince = Math.min(this.#failingSince, clock.monotonic())
    if (this.#answeredAt > this.#failingSince) {
      this.#probeRole = "filtered"
      this.#failingSince = Number.POSITIVE_INFINITY
      return working(ANSWERED)
    }
    if (this.#probeRole !== "trusted" && this.#hasUsersPassed && this.#loss?.isOutage)
      return { ...verdict, detail: `${verdict.detail}, and users' connections now fail too` }
    if (this.#probeRole !== "filtered") return verdict
    if (clock.monotonic() - this.#answeredAt < SUSPICION_PAUSE_MS) return working(ANSWERED)
    return notObserved("this host drops the probe, but has forwarded users' connections")
  }

  async #findCause(): Promise<FoundCause | null> {
    const { causes, probe, hasUserRules } = this.deps
    const packets = this.#lastFailed?.packets ?? []
    if (this.#lastFailed?.cause) this.#hasUserRules = false
    if (packets.length === 0) return this.#lastFailed?.cause ?? null
    this.#hasUserRules = await hasUserRules()
    return causes.find(packets, probe)
  }
}
