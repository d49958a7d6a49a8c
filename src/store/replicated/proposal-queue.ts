/** Proposals that are not in the log yet. */
import type { OvlError } from "../../base/errors.ts"
import { storeBusy } from "../errors.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import { encodeCommand } from "../state/command-codec.ts"
import type { ProposalResult } from "./driver-environment.ts"

/** More waiting proposals are refused with `store_busy`. */
const COMMIT_QUEUE_MAX_COMMANDS = 8_192
const COMMIT_QUEUE_MAX_BYTES = 67_108_864

export interface QueuedProposal {
  readonly data: Uint8Array
  readonly growing: boolean
  readonly settle: (result: ProposalResult) => void
}

export class ProposalQueue {
  #waiting: QueuedProposal[] = []
  #bytes = 0

  get length(): number {
    return this.#waiting.length
  }

  /** Returns `store_busy` if the queue is full. */
  add(
    { command, bytes, needsSpace: growing }: ValidatedCommand,
    settle: (result: ProposalResult) => void,
  ): OvlError | null {
    if (this.#waiting.length >= COMMIT_QUEUE_MAX_COMMANDS || this.#bytes + bytes > COMMIT_QUEUE_MAX_BYTES)
      return storeBusy("too many writes are waiting for the disk")
    const data = encodeCommand(command, bytes)
    this.#waiting.push({ data, growing, settle })
    this.#bytes += data.length
    return null
  }

  /** Takes the first proposals, up to both limits, but at least one. */
  take(count: number, bytes: number): QueuedProposal[] {
    let taken = 0
    let sum = 0
    while (taken < this.#waiting.length && taken < count) {
      sum += this.#waiting[taken]!.data.length
      if (sum > bytes && taken > 0) break
      taken++
    }
    const batch = taken === this.#waiting.length ? this.#waiting : this.#waiting.slice(0, taken)
    this.#waiting = taken === this.#waiting.length ? [] : this.#waiting.slice(taken)
    for (const { data } of batch) this.#bytes -= data.length
    return batch
  }

  putBack(batch: QueuedProposal[]): void {
    this.#waiting = [...batch, ...this.#waiting]
    for (const { data } of batch) this.#bytes += data.length
  }

  /**
   * Adds a proposal again whose log entry was lost. It goes last: the order among pending proposals is not promised.
   */
  requeue(waiting: QueuedProposal): void {
    this.#waiting.push(waiting)
    this.#bytes += waiting.data.length
  }

  refuseGrowing(error: OvlError): void {
    const refused = this.#waiting.filter(({ growing }) => growing)
    this.#waiting = this.#waiting.filter(({ growing }) => !growing)
    this.#bytes = this.#waiting.reduce((sum, { data }) => sum + data.length, 0)
    for (const { settle } of refused) settle({ error })
  }

  failAll(error: OvlError): void {
    const waiting = this.#waiting
    this.#waiting = []
    this.#bytes = 0
    for (const { settle } of waiting) settle({ error })
  }
}
