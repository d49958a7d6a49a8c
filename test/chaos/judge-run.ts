/** Judges a run after the last fault. Returns violations; an empty list is a pass. */
import { judge } from "../linearize/judge.ts"
import { type LockOperation, judgeLocks } from "./lock-model.ts"
import type { HistoryRecorder } from "./recorder.ts"
import { judgeStale } from "./stale-reads.ts"
import type { ClusterUnderTest } from "./cluster-under-test.ts"
import { backOff } from "../support/wait.ts"

const MAX_STATES = 500_000
const KEY_TIMEOUT_MS = 120_000
const SAME_TIMEOUT_MS = 20_000
const POLL_MS = 100
const LISTED_MAX = 20

function limits() {
  const deadline = performance.now() + KEY_TIMEOUT_MS
  return { maxStates: MAX_STATES, stop: () => performance.now() >= deadline }
}

/** The history of the keys must be linearizable. With the final reads this includes that no acknowledged write was lost. */
function judgeKeys(recorder: HistoryRecorder): string[] {
  const { verdict, reason } = judge(recorder.text(), { limits: limits(), explain: true })
  if (verdict === "linearizable") return []
  return [`the history of the keys is ${verdict === "not" ? "not linearizable" : "undecided"}: ${reason.join("\n  ")}`]
}

/** Judges keys, stale reads and locks. */
export function judgeRecorded(recorder: HistoryRecorder, locks: readonly LockOperation[]): string[] {
  return shortened([...judgeKeys(recorder), ...judgeStale(recorder), ...judgeLocks(locks, limits)])
}

/** All members must have the same content, each read from its own state; a follower may need a moment. */
export async function compareMembers(cluster: ClusterUnderTest): Promise<string[]> {
  const end = performance.now() + SAME_TIMEOUT_MS
  for (;;) {
    const dumps = await Promise.all(cluster.members.map((member) => cluster.dump(member)))
    const different = dumps.findIndex((dump) => dump !== dumps[0])
    if (different < 0) return []
    if (performance.now() < end) {
      await backOff(POLL_MS)
      continue
    }
    const names = [cluster.members[0]!.name, cluster.members[different]!.name]
    return [`${names.join(" and ")} have different content: ${difference(dumps[0]!, dumps[different]!)}`]
  }
}

function difference(one: string, other: string): string {
  const ours = one.split("\n")
  const theirs = other.split("\n")
  const at = ours.findIndex((line, index) => line !== theirs[index])
  const lineIndex = at < 0 ? ours.length : at
  return `line ${lineIndex + 1}: ${ours[lineIndex] ?? "(nothing)"}\n  ${theirs[lineIndex] ?? "(nothing)"}`
}

function shortened(violations: string[]): string[] {
  if (violations.length <= LISTED_MAX) return violations
  return [...violations.slice(0, LISTED_MAX), `and ${violations.length - LISTED_MAX} more`]
}
