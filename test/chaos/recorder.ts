/**
 * Records the operations of all clients as a history (docs/development/linearizability.md) that `scripts/linearize.ts` can check again.
 * Stale reads are kept separately, as weaker rules apply to them.
 */
import type { KvCall } from "../linearize/kv.ts"
import type { Outcome } from "./store-api.ts"

const HEADER = JSON.stringify({ history: "kv", version: 1 })

/** A read that a server answered from its own state. Positions are those of `tick`. */
export interface StaleRead {
  /** Node and run of its process. */
  source: string
  key: string
  value: string | null
  /** Revision of the value; null if the key does not exist. */
  revision: number | null
  /** The answering state has at least this revision. */
  index: number
  invokedAt: number
  returnedAt: number
  /** Line of the history at which it returned. */
  line: number
}

/** The write request of a value. */
export interface WriteAttempt {
  invokedAt: number
}

export class HistoryRecorder {
  readonly #lines: string[] = [HEADER]
  readonly stale: StaleRead[] = []
  /** By key and value; each value is written once. */
  readonly attempts = new Map<string, WriteAttempt>()
  readonly counts = { ok: 0, fail: 0, info: 0, stale: 0 }
  readonly keys = new Set<string>()
  readonly pairs = new Set<string>()
  /** Reasons of failed operations and of unknown outcomes, with their number. */
  readonly notes = new Map<string, number>()
  #ticks = 0

  /** A position after all earlier ones. Lines cannot order stale reads: any number of them fit between two lines. */
  tick(): number {
    return ++this.#ticks
  }

  /** Must be called before the request is sent. */
  invoke(process: string, call: KvCall, isPair = false): void {
    ;(isPair ? this.pairs : this.keys).add(call.key)
    if ("value" in call) this.attempts.set(attemptOf(call.key, call.value), { invokedAt: this.tick() })
    this.#write({ process, type: "invoke", ...call, time: performance.now() })
  }

  /** Must be called after the answer arrived. */
  outcome(process: string, outcome: Outcome, source: string): void {
    this.counts[outcome.type]++
    const time = performance.now()
    if (outcome.type === "ok") this.#write({ process, type: "ok", ...outcome.answer, time, note: source })
    else {
      this.#note(outcome.note)
      this.#write({ process, type: outcome.type, time, note: `${source}: ${outcome.note}` })
    }
  }

  /** Must be called when the answer has arrived. */
  staleRead(read: Omit<StaleRead, "returnedAt" | "line">): void {
    this.counts.stale++
    this.stale.push({ ...read, returnedAt: this.tick(), line: this.#lines.length + 1 })
  }

  text(): string {
    return `${this.#lines.join("\n")}\n`
  }

  #write(event: object): void {
    this.#lines.push(JSON.stringify(event))
  }

  #note(note: string): void {
    const short = note.replaceAll(/\d+/g, "N").slice(0, 120)
    this.notes.set(short, (this.notes.get(short) ?? 0) + 1)
  }
}

export function attemptOf(key: string, value: string): string {
  return `${key} = ${value}`
}
