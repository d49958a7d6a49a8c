/**
 * A leader's view of one member's log, and the state of its replication:
 *
 *     probe      the matching index is unknown: one append at a time, then wait for its response or a heartbeat's
 *     replicate  the matching index is known: appends are pipelined within the window of `Inflights`
 *     snapshot   the needed entries are compacted: nothing is sent until the snapshot was delivered or has failed
 *
 * A rejection or an unreachable member leads back to probe, an acknowledgement to replicate.
 */
import { assert } from "../../base/assert.ts"
import type { Inflights } from "./inflights.ts"

export type ProgressState = "probe" | "replicate" | "snapshot"

export class Progress {
  /** The log is known to match up to here (`matchIndex` of Figure 2). */
  match = 0
  /** The next entry to send (`nextIndex`); always larger than `match`. Entries in between are unacknowledged. */
  next: number
  state: ProgressState = "probe"
  /** The index of the snapshot that is being sent; 0 when there is none. */
  pendingSnapshot = 0
  /** The member has sent a message since the last quorum check. */
  recentActive = false
  /** No further entries until the member responds to an append or a heartbeat. */
  paused = false
  isLearner: boolean
  readonly inflights: Inflights
  /** The highest commit index sent to the member. */
  private sentCommitIndex = 0

  constructor(next: number, isLearner: boolean, inflights: Inflights) {
    this.next = next
    this.isLearner = isLearner
    this.inflights = inflights
  }

  /** A copy for a configuration change; the window is shared, because only one of the two remains in use. */
  copy(): Progress {
    const copy = new Progress(this.next, this.isLearner, this.inflights)
    copy.match = this.match
    copy.state = this.state
    copy.pendingSnapshot = this.pendingSnapshot
    copy.recentActive = this.recentActive
    copy.paused = this.paused
    copy.sentCommitIndex = this.sentCommitIndex
    return copy
  }

  /** Figure 2: reinitialized after election. */
  reset(match: number, next: number): void {
    this.become("probe")
    this.match = match
    this.next = next
    this.recentActive = false
    this.sentCommitIndex = 0
  }

  private become(state: ProgressState): void {
    this.state = state
    this.paused = false
    this.pendingSnapshot = 0
    this.inflights.reset()
  }

  becomeProbe(): void {
    // After a delivered snapshot, probing starts with the first entry after it.
    const next = this.state === "snapshot" ? Math.max(this.match, this.pendingSnapshot) + 1 : this.match + 1
    this.become("probe")
    this.next = next
    this.regressCommit()
  }

  becomeReplicate(): void {
    this.become("replicate")
    this.next = this.match + 1
  }

  becomeSnapshot(index: number): void {
    this.become("snapshot")
    this.pendingSnapshot = index
    this.next = index + 1
    this.sentCommitIndex = index
  }

  isPaused(): boolean {
    return this.state === "snapshot" || this.paused
  }

  /** An append with `count` entries was sent. */
  sentEntries(count: number, bytes: number): void {
    assert(this.state !== "snapshot", "entries were sent while a snapshot is pending")
    if (this.state === "probe") {
      if (count > 0) this.paused = true
      return
    }
    if (count > 0) {
      this.next += count
      this.inflights.add(this.next - 1, bytes)
    }
    // An append with a full window is a probe: its response resumes replication if the whole window was lost.
    this.paused = this.inflights.full()
  }

  sentCommit(index: number): void {
    this.sentCommitIndex = index
  }

  /** Whether `index` is higher than the commit index already sent, and of use to the member. */
  canBumpCommit(index: number): boolean {
    return index > this.sentCommitIndex && this.sentCommitIndex < this.next - 1
  }

  /** Records an acknowledgement up to `index`; false when it is not new. */
  maybeUpdate(index: number): boolean {
    if (index <= this.match) return false
    this.match = index
    this.next = Math.max(this.next, index + 1)
    this.paused = false
    return true
  }

  /**
   * The member rejected an append after entry `rejected`; the logs may match at `hint`. False when the rejection is
   * outdated: for an acknowledged index, or, while probing, for any other than the outstanding probe.
   */
  maybeDecrease(rejected: number, hint: number): boolean {
    if (rejected <= this.match) return false
    if (this.state === "replicate") {
      this.next = this.match + 1
    } else {
      if (this.next - 1 !== rejected) return false
      this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1)
      this.paused = false
    }
    this.regressCommit()
    return true
  }

  /** Appends beyond `next` were probably lost, and with them their commit index. */
  private regressCommit(): void {
    this.sentCommitIndex = Math.min(this.sentCommitIndex, this.next - 1)
  }
}
