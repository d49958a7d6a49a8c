/** Follows each proposal from the queue through the log to its result. */
import { assert } from "../../base/assert.ts"
import type { OvlError } from "../../base/errors.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import { outcomeUnknown, storeBusy } from "../errors.ts"
import { type EntryResult, PendingProposals } from "./pending-proposals.ts"
import type { ProposalResult } from "./driver-environment.ts"
import { encodeCommand } from "../state/command-codec.ts"

/** Size of the proposals that are appended together; more only if a single entry is larger. */
const RAFT_ROUND_MAX_BYTES = 1_048_576
/** More waiting proposals are refused with `store_busy`. */
const COMMIT_QUEUE_MAX_COMMANDS = 8_192
const COMMIT_QUEUE_MAX_BYTES = 67_108_864

interface QueuedProposal {
  readonly data: Uint8Array
  readonly growing: boolean
  readonly settle: (result: ProposalResult) => void
}

interface ProposalLog {
  readonly term: number
  readonly log: { lastIndex(): number }
  /** Returns false if it cannot take the commands now. */
  propose(commands: Uint8Array[]): boolean
}

export class ProposalTracker {
  /** Proposals that are in the log. */
  readonly pending = new PendingProposals()
  /** Proposals that are not in the log yet, and their size. */
  #waiting: QueuedProposal[] = []
  #bytes = 0

  /** Number of proposals that are not in the log yet. */
  get queued(): number {
    return this.#waiting.length
  }

  /** Returns `store_busy` if the queue is full. */
  add({ command, bytes, space }: ValidatedCommand, settle: (result: ProposalResult) => void): OvlError | null {
    if (this.#waiting.length >= COMMIT_QUEUE_MAX_COMMANDS || this.#bytes + bytes > COMMIT_QUEUE_MAX_BYTES)
      return storeBusy("too many writes are waiting for the disk")
    this.#enqueue({ data: encodeCommand(command, bytes), growing: space !== "none", settle })
    return null
  }

  /** Appends at most `count` proposals to the log. Returns their number. */
  appendQueued(raft: ProposalLog, count: number, tick: number): number {
    const batch = this.#take(count, RAFT_ROUND_MAX_BYTES)
    if (!raft.propose(batch.map(({ data }) => data))) {
      // A leader transfer is under way, or too much is uncommitted: tried again later.
      this.#setWaiting([...batch, ...this.#waiting])
      return 0
    }
    const { log, term } = raft
    const first = log.lastIndex() - batch.length + 1
    for (const [i, waiting] of batch.entries()) {
      const settle = (result: EntryResult): void => this.#settle(waiting, result)
      this.pending.add({ term, index: first + i }, tick, settle)
    }
    return batch.length
  }

  /** Refuses the proposals that are not in the log. */
  refuseQueued(error: OvlError): void {
    const refused = this.#waiting
    this.#setWaiting([])
    for (const { settle } of refused) settle({ error })
  }

  /**
   * Ends all proposals. Those in the log may still be committed by other servers; only on a single server is `error`
   * certain to say what became of them.
   */
  failAll(error: OvlError, isAlone: boolean): void {
    this.refuseQueued(error)
    this.pending.failAll(isAlone ? error : outcomeUnknown())
  }

  /**
   * Withdraws the proposals above `lastIndex` on a single server whose disk is full: no other server has their entries.
   */
  withdrawAbove(lastIndex: number, error: OvlError): void {
    for (const settle of this.pending.removeAbove(lastIndex)) settle({ error })
    const refused = this.#waiting.filter(({ growing }) => growing)
    this.#setWaiting(this.#waiting.filter(({ growing }) => !growing))
    for (const { settle } of refused) settle({ error })
  }

  /** Takes the first proposals, up to both limits, but at least one. */
  #take(count: number, bytes: number): QueuedProposal[] {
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

  #setWaiting(waiting: QueuedProposal[]): void {
    this.#waiting = waiting
    this.#bytes = waiting.reduce((sum, { data }) => sum + data.length, 0)
  }

  /** The proposal goes last: the order among pending proposals is not promised. */
  #enqueue(proposal: QueuedProposal): void {
    this.#waiting.push(proposal)
    this.#bytes += proposal.data.length
  }

  /** A deletion may have failed only because other commands in its batch needed space: it is tried again. */
  #settle(waiting: QueuedProposal, result: EntryResult): void {
    if ("error" in result) {
      if (result.error.code === "store_full" && !waiting.growing) this.#enqueue(waiting)
      else waiting.settle(result)
      return
    }
    assert(result.applied !== null, "the entry of a proposal holds no command")
    waiting.settle({ applied: result.applied })
  }
}
