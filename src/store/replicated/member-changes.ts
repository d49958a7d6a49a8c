/** Changes of the Raft configuration: their effect on the table of members, and the errors that refuse them. */
import { assert } from "../../base/assert.ts"
import { OvlError } from "../../base/errors.ts"
import { decodeConfChange, type ConfChange, type SingleChange } from "../../raft/confchange/change.ts"
import type { ConfState, Entry, NodeId } from "../../raft/types.ts"
import type { Members } from "./raft-disk.ts"

/** A change of one server. It carries the node id, so that every server knows the ids of the others. */
export function memberChange(type: SingleChange["type"], node: NodeId, nodeId: string): ConfChange {
  return { transition: "auto", changes: [{ type, node }], context: nodeId }
}

export function confChangeOf(entry: Entry): ConfChange {
  const change = decodeConfChange(entry.data)
  assert(change !== undefined, `entry ${entry.index}: unreadable configuration change`)
  return change
}

/** The members after the change. */
export function membersAfter({ nodes, removed }: Members, { changes, context }: ConfChange): Members {
  const named = new Map(nodes)
  const gone = new Set(removed)
  for (const { type, node } of changes) {
    if (type === "removeNode") {
      named.delete(node)
      gone.add(node)
    } else if (context !== "") named.set(node, context)
  }
  return { nodes: named, removed: gone }
}

export function isVoterIn({ voters, votersOutgoing }: ConfState, node: NodeId): boolean {
  return voters.includes(node) || votersOutgoing.includes(node)
}

/** Whether this server can commit without others. */
export function isOnlyMember({ voters, votersOutgoing, learners }: ConfState, node: NodeId): boolean {
  return voters.length === 1 && voters[0] === node && votersOutgoing.length + learners.length === 0
}

export function isIn(confState: ConfState, node: NodeId): boolean {
  const { learners, learnersNext } = confState
  return isVoterIn(confState, node) || learners.includes(node) || learnersNext.includes(node)
}

export function memberUnknown(nodeId: string): OvlError {
  return new OvlError("member_unknown", `node ${nodeId} is not a server of the store`, {
    kind: "not_found",
  })
}

export function memberRemoved(nodeId: string): OvlError {
  return new OvlError("member_removed", `server ${nodeId} was removed; an id is not used again`, {
    kind: "conflict",
    hint: "join it again with an empty data directory",
  })
}

export function memberChangeBusy(why: string): OvlError {
  return new OvlError("member_change_busy", `cannot change the servers: ${why}`, {
    kind: "conflict",
    hint: "try again in a moment",
  })
}

export function memberLagging(nodeId: string, lag: number): OvlError {
  return new OvlError("member_lagging", `cannot promote server ${nodeId}: it lags by ${lag} entries`, {
    kind: "conflict",
    hint: "wait until it has caught up; `ovl raft ls` shows its lag",
  })
}

export function quorumWouldBeLost(nodeId: string): OvlError {
  return new OvlError(
    "quorum_would_be_lost",
    `cannot remove server ${nodeId}: the remaining servers that answer would not form a majority`,
    { kind: "conflict", hint: "start the missing servers, or add one, before you remove this one" },
  )
}

export function transferFailed(why: string): OvlError {
  return new OvlError("transfer_failed", `cannot transfer leadership: ${why}`, {
    kind: "unavailable",
    hint: "try again",
  })
}
