/** Raft entries and messages for tests in which only some of their fields matter. */
import type { Message, MessageBody } from "../../src/raft/messages.ts"
import type { Configuration, Entry, EntryId, NodeId } from "../../src/raft/types.ts"

type Route = Pick<Message, "from" | "to" | "term">

export const DATA = new Uint8Array([1])

export function voters(...ids: NodeId[]): Configuration {
  return { voters: ids, learners: [] }
}

export function command(index: number, term: number, data: Uint8Array = DATA): Entry {
  return { index, term, type: "command", data }
}

/** In these tests the data of a change is the configuration that it leads to. */
export function change(index: number, term: number, next: Configuration): Entry {
  return { index, term, type: "memberChange", data: Buffer.from(JSON.stringify(next)) }
}

export function append([index, term]: [index: number, term: number], entries: Entry[], leaderCommit = 1): MessageBody {
  return { type: "appendEntries", previous: { index, term }, entries, leaderCommit }
}

export function heartbeat(route: Route, leaderCommit = 0): Message {
  return { type: "heartbeat", ...route, leaderCommit, round: 0 }
}

export function requestVote(route: Route, lastEntry: EntryId): Message {
  return { type: "requestVote", ...route, lastEntry, isTransfer: false }
}
