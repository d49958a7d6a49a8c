/**
 * The sequence of configurations that the committed entries make, computed independently of the core and more simply: ovl
 * changes one member at a time, so there are voters, learners, and removed ids that may never return.
 */
import type { Configuration, Entry, NodeId } from "../../../src/raft/types.ts"
import { violated } from "../violation.ts"
import { decodeMemberChange } from "../../../src/store/replicated/member-changes.ts"

export interface Members {
  /** The entry that made this configuration. */
  readonly index: number
  readonly voters: ReadonlySet<NodeId>
  readonly learners: ReadonlySet<NodeId>
}

export class Configurations {
  readonly all: Members[]
  readonly removed = new Set<NodeId>()

  constructor(index: number, voters: readonly NodeId[]) {
    this.all = [{ index, voters: new Set(voters), learners: new Set() }]
  }

  get lastRemoved(): NodeId | undefined {
    return [...this.removed].at(-1)
  }

  get last(): Members {
    return this.all.at(-1)!
  }

  /** The configuration after entry `index`. */
  at(index: number): Members {
    for (let i = this.all.length - 1; i > 0; i--) if (this.all[i]!.index <= index) return this.all[i]!
    return this.all[0]!
  }

  /** Takes the next committed member change; returns its kind. */
  append(entry: Entry): "joined" | "promoted" | "removed" | "nothing" {
    const before = this.last
    const voters = new Set(before.voters)
    const learners = new Set(before.learners)
    const { id: node, type } = decodeMemberChange(entry)
    voters.delete(node)
    learners.delete(node)
    if (type !== "removeNode" && this.removed.has(node)) violated("I15", `${node} was removed and is back`)
    if (type === "addNode") voters.add(node)
    else if (type === "addLearnerNode") learners.add(node)
    else this.removed.add(node)
    if (before.voters.symmetricDifference(voters).size > 1) violated("I15", `entry ${entry.index} changes two voters`)
    this.all.push({ index: entry.index, voters, learners })
    if (type === "removeNode") return "removed"
    if (type === "addLearnerNode") return "joined"
    return before.learners.has(node) ? "promoted" : "nothing"
  }
}

/** Whether a configuration of a server equals the expected one. */
export function sameMembers(members: Members, { voters, learners }: Configuration): boolean {
  return (
    voters.length === members.voters.size &&
    learners.length === members.learners.size &&
    voters.every((id) => members.voters.has(id)) &&
    learners.every((id) => members.learners.has(id))
  )
}

export function membersText({ voters, learners }: Members): string {
  return `voters ${[...voters].join(" ")}${learners.size > 0 ? `, learners ${[...learners].join(" ")}` : ""}`
}
