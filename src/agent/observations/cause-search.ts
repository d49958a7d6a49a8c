/** The daemon's one search for the cause of a symptom. Searches run one at a time, and each is bounded in time. */
import { type Clock, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Diagnostics } from "../../kernel/kernel.ts"
import type { FoundCause, SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import type { Problem } from "../../model/problem.ts"

/** The longest time that a caller waits for its search, including the searches before it. */
export const SEARCH_WAIT_MS = 8_000
/** The longest time for which the caller's probe is traced. */
export const SEND_WAIT_MS = 1_500
/** The most searches that run or wait. */
export const QUEUED_SEARCHES_MAX = 32

export interface CauseSearch {
  /**
   * Returns the first cause that keeps one of the packets from getting through this host, or null if none is found.
   * `send` repeats the caller's probe, so that the kernel can trace the real packets. Never rejects.
   */
  find(packets: readonly SoughtPacket[], send?: () => Promise<unknown>): Promise<FoundCause | null>
}

/** Returns the message of a problem: the symptom, and then its cause. A guess is not called the cause. */
export function withCause(symptom: string, cause: FoundCause | null): string {
  if (cause === null) return `${symptom}; cause unknown`
  return `${symptom}${cause.isGuess ? ";" : ":"} ${findingText(cause)}`
}

function findingText({ text, isGuess }: FoundCause): string {
  return isGuess ? `cause unknown, but noticed: ${text}` : text
}

/** Returns the hint of a problem. `advice` is the hint for an unknown cause, which a guess does not replace. */
export function hintFor(cause: FoundCause | null, advice: string): string {
  if (cause === null) return advice
  const { hint, removal, isGuess } = cause
  const rest = isGuess ? `${advice}; to see what was noticed: \`${hint}\`` : `see \`${hint}\``
  if (removal) return `unless it is intended, undo it: \`${removal}\`; otherwise ${rest}`
  return isGuess ? rest : hint
}

/** Returns the texts of a problem whose cause was searched on this host. `advice` is the hint for an unknown cause. */
export function diagnosis(symptom: string, cause: FoundCause | null, advice: string): Diagnosis {
  const texts = { message: withCause(symptom, cause), hint: hintFor(cause, advice), symptom }
  if (!cause || (cause.isGuess && !cause.removal)) return texts
  return { ...texts, cause: { id: cause.rule ?? cause.removal ?? cause.hint, text: findingText(cause) } }
}

export type Diagnosis = Pick<Problem, "message" | "hint" | "symptom" | "cause">

export interface CauseSearchOptions {
  clock: Clock
  log: Pick<Log, "debug">
  kernel: { diagnostics: Pick<Diagnostics, "findCause"> }
}

export class QueuedCauseSearch implements CauseSearch {
  #last: Promise<unknown> = Promise.resolve()
  #queued = 0

  constructor(private readonly options: CauseSearchOptions) {}

  async find(packets: readonly SoughtPacket[], send?: () => Promise<unknown>): Promise<FoundCause | null> {
    if (this.#queued >= QUEUED_SEARCHES_MAX) return null
    const { clock } = this.options
    const deadline = clock.monotonic() + SEARCH_WAIT_MS
    this.#queued++
    const search = this.#last
      .then(() => (clock.monotonic() < deadline ? this.#search(packets, send) : null))
      .finally(() => this.#queued--)
    this.#last = search
    return (await waitAtMost(clock, SEARCH_WAIT_MS, search)) ?? null
  }

  async #search(packets: readonly SoughtPacket[], send?: () => Promise<unknown>): Promise<FoundCause | null> {
    const { clock, kernel, log } = this.options
    // The probe is expected to fail, so its result and its error are ignored.
    const sendBriefly = send && (() => waitAtMost(clock, SEND_WAIT_MS, send()).catch(() => {}))
    try {
      return await kernel.diagnostics.findCause(packets, sendBriefly)
    } catch (error) {
      log.debug("search for a cause failed", { why: messageOf(error) })
      return null
    }
  }
}
