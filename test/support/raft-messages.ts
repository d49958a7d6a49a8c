/** Raft messages for tests in which only some of their fields matter. */
import type { Message } from "../../src/raft/messages.ts"
import type { Entry, EntryId } from "../../src/raft/types.ts"

type Route = Pick<Message, "from" | "to" | "term">

export function append(route: Route, previous: EntryId, entries: Entry[] = [], leaderCommit = 0): Message {
  return { type: "appendEntries", ...route, previous, entries, leaderCommit }
}

export function heartbeat(route: Route, leaderCommit = 0): Message {
  return { type: "heartbeat", ...route, leaderCommit, round: 0 }
}

export function requestVote(route: Route, lastEntry: EntryId): Message {
  return { type: "requestVote", ...route, lastEntry, isTransfer: false }
}

export function command(index: number, term: number, data: Uint8Array = new Uint8Array()): Entry {
  return { index, term, type: "command", data }
}
