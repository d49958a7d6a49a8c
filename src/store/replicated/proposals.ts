/** Follows each proposal from the queue through the log to its result. */
import { assert } from "../../base/assert.ts"
import type { OvlError } from "../../base/errors.ts"
import type { Raft } from "../../raft/raft.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import { outcomeUnknown } from "../errors.ts"
import { type EntryResult, PendingProposals } from "./pending-proposals.ts"
import type { ProposalResult } from "./driver-environment.ts"
import { ProposalQueue, type QueuedProposal } from "./proposal-queue.ts"

/** Size of the proposals that are appended together; more only if a single entry is larger. */
const RAFT_ROUND_MAX_BYTES = 1_048_576

export class ProposalTracker {
  /** Proposals that are in the log. */
  readonly pending = new PendingProposals()
  readonly #queue = new ProposalQueue()

  /** Number of proposals that are not in the log yet. */
  get queued(): number {
    return this.#queue.length
  }

  /** Returns `store_busy` if too many are waiting. */
  add(proposal: ValidatedCommand, settle: (result: ProposalResult) => void): OvlError | null {
    return this.#queue.add(proposal, settle)
  }

  /** Appends at most `count` proposals to the log. Returns their number. */
  appendQueued(raft: Raft, count: number, tick: number): number {
    const batch = this.#queue.take(count, RAFT_ROUND_MAX_BYTES)
    if (!raft.propose(batch.map(({ data }) => data))) {
      // A leader transfer is under way, or too much is uncommitted: tried again later.
      this.#queue.putBack(batch)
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
    this.#queue.failAll(error)
  }

  /**
   * Ends all proposals. Those in the log may still be committed by other servers; only on a single server is `error`
   * certain to say what became of them.
   */
  failAll(error: OvlError, isAlone: boolean): void {
    this.#queue.failAll(error)
    this.pending.failAll(isAlone ? error : outcomeUnknown())
  }

  /**
   * Withdraws the proposals above `lastIndex` on a single server whose disk is full: no other server has their entries.
   */
  withdrawAbove(lastIndex: number, error: OvlError): void {
    for (const settle of this.pending.removeAbove(lastIndex)) settle({ error })
    this.#queue.refuseGrowing(error)
  }

  /** A deletion may have failed only because other commands in its batch needed space: it is tried again. */
  #settle(waiting: QueuedProposal, result: EntryResult): void {
    if ("error" in result) {
      if (result.error.code === "store_full" && !waiting.growing) this.#queue.requeue(waiting)
      else waiting.settle(result)
      return
    }
    assert(result.applied !== null, "the entry of a proposal holds no command")
    waiting.settle({ applied: result.applied })
  }
}
