/** Queues of a leader are bounded (invariant I20 in docs/simulation.md). */
import { payloadBytes } from "../../../src/raft/log/entries.ts"
import type { Raft } from "../../../src/raft/raft.ts"
import type { Entry, NodeId } from "../../../src/raft/types.ts"
import { violated } from "../violation.ts"

/** Called after a leader has appended `entries` to its log. */
export function checkBounds(id: NodeId, raft: Raft, entries: readonly Entry[]): void {
  const { maxUncommittedBytes, maxReads, maxInflightMessages } = raft.config
  // A single proposal may exceed the limit where nothing else is uncommitted.
  const limit = Math.max(maxUncommittedBytes, payloadBytes(entries))
  if (raft.uncommittedBytes > limit)
    violated("I20", `${id} has ${raft.uncommittedBytes} bytes uncommitted, not ${limit}`)
  const reads = raft.readOnly.count + raft.pendingReads.length
  if (reads > maxReads) violated("I20", `${reads} reads wait at ${id}, the limit is ${maxReads}`)
  for (const [to, { inflights }] of raft.tracker.progress) {
    if (inflights.count > maxInflightMessages) {
      violated("I20", `${inflights.count} messages are in flight from ${id} to ${to}`)
    }
  }
}
