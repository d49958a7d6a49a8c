/**
 * The leader, the votes and the entries of each term, recorded outside of all servers. An entry is identified by term and
 * index and created once, by the leader of that term: every log that has it must have the same data and the same predecessor.
 * By induction whole logs match, without a comparison of two of them.
 */
import type { Entry, EntryId, NodeId } from "../../../src/raft/types.ts"
import { violated } from "../violation.ts"

/** Consecutive entries that one leader created in its term. */
interface LeaderEntries {
  readonly leader: NodeId
  readonly before: EntryId
  readonly entries: Entry[]
}

export class TermHistory {
  private readonly runs = new Map<number, LeaderEntries>()
  private readonly votes = new Map<string, NodeId>()

  get count(): number {
    return this.runs.size
  }

  leaderOf(term: number): NodeId | undefined {
    return this.runs.get(term)?.leader
  }

  hasLed(id: NodeId | undefined): boolean {
    return [...this.runs.values()].some(({ leader }) => leader === id)
  }

  /** A server was elected; `before` is the entry before its first own one. */
  leaderElected(term: number, leader: NodeId, before: EntryId): void {
    const run = this.runs.get(term)
    if (run !== undefined) violated("I1", `term ${term} has the leaders ${run.leader} and ${leader}, or one twice`)
    this.runs.set(term, { leader, before, entries: [] })
  }

  /** The leader of a term has appended a new entry. */
  entryCreated(entry: Entry): void {
    const run = this.runs.get(entry.term)
    if (run === undefined) violated("I2", `entry ${entryName(entry)} of a term without a leader`)
    const next = run.before.index + run.entries.length + 1
    if (entry.index !== next)
      violated("I10", `the leader of term ${entry.term} created ${entryName(entry)}, not ${next}`)
    run.entries.push(entry)
  }

  /** Checks an entry of any log, whose predecessor has `previousTerm`. */
  checkEntry(entry: Entry, previousTerm: number, where: string): void {
    const run = this.runs.get(entry.term)
    const offset = run === undefined ? 0 : entry.index - run.before.index - 1
    const original = run?.entries[offset]
    if (run === undefined || original === undefined) {
      violated("I2", `${where} has ${entryName(entry)}, which the leader of that term did not create`)
    }
    if (original !== entry && !isSame(original, entry)) violated("I3", `${where} has another entry ${entryName(entry)}`)
    const expected = offset === 0 ? run.before.term : entry.term
    if (previousTerm !== expected) {
      violated("I3", `${where} has ${entryName(entry)} behind one of term ${previousTerm}, its leader had ${expected}`)
    }
  }

  /** A server has sent or stored its vote for a candidate. */
  recordVote(voter: NodeId, term: number, candidate: NodeId): void {
    const key = `${voter}/${term}`
    const before = this.votes.get(key)
    if (before !== undefined && before !== candidate) {
      violated("I11", `${voter} voted in term ${term} for ${before} and for ${candidate}`)
    }
    this.votes.set(key, candidate)
  }
}

function entryName({ term, index }: EntryId): string {
  return `${term}/${index}`
}

function isSame(a: Entry, b: Entry): boolean {
  if (a.type !== b.type || a.index !== b.index || a.data.length !== b.data.length) return false
  return a.data.every((byte, i) => byte === b.data[i])
}
