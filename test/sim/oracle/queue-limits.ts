/** Queues of a leader are bounded (invariant I20 in docs/development/simulation.md). */
import { RAFT_INFLIGHT_MAX_MESSAGES, RAFT_READS_MAX, RAFT_UNCOMMITTED_MAX_BYTES } from "../../../src/raft/limits.ts"
import type { Raft } from "../../../src/raft/raft.ts"
import type { Entry } from "../../../src/raft/types.ts"
import { violated } from "../violation.ts"
import { entriesOf } from "./observed-server.ts"

export function checkBounds({ id, roleState }: Raft): void {
  if (roleState.role !== "leader") return
  const reads = roleState.waitingReads.length
  if (reads > RAFT_READS_MAX) violated("I20", `${reads} reads wait at ${id}, the limit is ${RAFT_READS_MAX}`)
  for (const [to, { state }] of roleState.replicators) {
    if (state.mode === "replicate" && state.inFlight.length > RAFT_INFLIGHT_MAX_MESSAGES)
      violated("I20", `${state.inFlight.length} messages are in flight from ${id} to ${to}`)
  }
}

/** Called after a leader has appended `entries` to its log. They may exceed the limit where nothing else is unapplied. */
export function checkUnapplied({ id, log, term }: Raft, appliedIndex: number, entries: readonly Entry[]): void {
  const bytesOf = (some: readonly Entry[]) =>
    some.reduce((sum, entry) => sum + (entry.term === term && entry.type === "command" ? entry.data.length : 0), 0)
  const added = bytesOf(entries)
  const unapplied = bytesOf(entriesOf(log, appliedIndex + 1))
  if (added > 0 && unapplied > Math.max(RAFT_UNCOMMITTED_MAX_BYTES, added))
    violated("I20", `${id} has ${unapplied} bytes unapplied, the limit is ${RAFT_UNCOMMITTED_MAX_BYTES}`)
}
