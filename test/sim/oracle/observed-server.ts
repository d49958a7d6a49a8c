/** What the oracle observes of a server, and what it last observed. */
import type { Raft } from "../../../src/raft/raft.ts"
import type { Configuration, Entry, NodeId, Role, StoredLog } from "../../../src/raft/types.ts"
import type { SimDisk } from "../disk.ts"

export interface ObservedServer {
  readonly id: NodeId
  readonly disk: SimDisk
  /** Null while the server is down. */
  readonly raft: Raft | null
  /** Last entry applied to its state. */
  readonly appliedIndex: number
}

export function entriesOf(log: StoredLog, first: number, last = log.lastIndex()): Entry[] {
  return Array.from({ length: Math.max(0, last + 1 - first) }, (_, i) => log.entry(first + i))
}

/** Indexes of a running core at the last check. */
export class LastObservation {
  readonly raft: Raft
  term: number
  role: Role = "follower"
  committed: number
  applied: number
  firstIndex: number
  lastIndex: number
  /** Applied commands were published up to this entry. */
  published: number
  configuration: Configuration | null = null

  /** `published`: entry up to which applied commands were published; `committed`: last entry known as committed. */
  constructor(raft: Raft, published: number, committed: number) {
    this.raft = raft
    this.term = raft.term
    this.committed = Math.min(raft.commitIndex, committed)
    this.applied = published
    this.firstIndex = raft.log.firstIndex()
    this.lastIndex = raft.log.lastIndex()
    this.published = published
  }
}
