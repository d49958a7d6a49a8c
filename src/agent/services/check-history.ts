/** Decides a service member's health from its latest probe and the earlier ones. */
import type { Verdict } from "../../model/services/findings.ts"
import type { MemberProbeResult } from "./member-probe.ts"

export class CheckHistory {
  #verdict: Verdict | undefined
  /** The number of probes in a row that were worse than `#verdict`. */
  #failures = 0
  /** Whether the last probe that did not time out has failed, even if that failure was tolerated. */
  #hasFailed: boolean

  /** `known` is the member's health before this check began, as after a restart of the daemon. */
  constructor(
    private readonly failuresMax: number,
    known?: Verdict,
  ) {
    this.#verdict = known
    this.#hasFailed = known !== undefined && !known.isPassing && !known.isStalled
  }

  /** Returns the member's health after this probe. */
  judge(result: MemberProbeResult): Verdict {
    const before = this.#verdict
    if (!result.awaited) this.#hasFailed = !result.isPassing && !result.isStalled
    const isWorse = !result.isPassing || (result.failsIn !== undefined && result.failsIn !== before?.failsIn)
    if (before?.isPassing && isWorse && ++this.#failures < this.failuresMax) return before
    this.#failures = 0
    this.#verdict = result.awaited ? this.#afterTimeout(result) : result
    return this.#verdict
  }

  /** A timeout does not undo a failure: a standby database that has answered 503 must get no clients for being slow. */
  #afterTimeout({ output, failsIn }: Verdict): Verdict {
    if (this.#hasFailed) return { isPassing: false, output }
    return { isPassing: false, output, isStalled: true, failsIn: failsIn ?? this.#verdict?.failsIn }
  }
}
