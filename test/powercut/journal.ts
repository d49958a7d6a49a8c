/**
 * Parses the journal that journal.c records: start and end of each call that changed a file of the store, and HTTP requests and
 * responses of the daemon, in their order.
 */

/** In the order of their numbers in journal.c, from 1. */
export const STORE_FILES = ["data.mdb", "wal"] as const
export type StoreFile = (typeof STORE_FILES)[number]

/** The start of a change of a file. Its end is a later event that refers to it by position. */
export type FileEvent =
  | { kind: "write"; member: number; offset: number; bytes: Uint8Array }
  | { kind: "sync"; member: number }
  | { kind: "truncate"; member: number; size: number }
  /** `begun`: position of the start; `durable`: this write is on disk, or, for a sync, all writes that ended before it. */
  | { kind: "end"; member: number; begun: number; result: number; durable: boolean }

export type DiskEvent = FileEvent & { file: StoreFile }

/** `connection` is the file descriptor. `text` is truncated to a kilobyte. */
export interface HttpEvent {
  kind: "request" | "answer"
  member: number
  connection: number
  text: string
}

export type JournalEvent = DiskEvent | HttpEvent

/** An event of the data directory outside the store. Paths are relative to the directory. */
export type PathEvent =
  /** What a file holds when it is flushed or renamed. */
  | { kind: "content"; path: string; bytes: Uint8Array }
  /** The start of a call. `target` is the new path of a rename. */
  | { kind: "flush" | "rename" | "remove" | "mkdir"; path: string; target: string }
  /** `begun` is the position of the call's start, and `errno` is 0 after a success. */
  | { kind: "returned"; path: string; begun: number; errno: number }

export type NodeEvent = JournalEvent | PathEvent

const MAGIC = 0x4a435750
const HEAD_BYTES = 32
const DURABLE = 1
const STORE_KINDS = ["write", "sync", "truncate", "end", "request", "answer", "strange", "start"] as const
const KINDS = [...STORE_KINDS, "content", "flush", "rename", "remove", "mkdir"] as const

interface RecordHead {
  kind: (typeof KINDS)[number]
  flags: number
  member: number
  file: number
  thread: number
  length: number
  place: number
  value: number
}

/** Position and file of the unfinished call, by member and thread. */
type OpenCalls = Map<string, { begun: number; file: StoreFile } | { begun: number; path: string }>

/** The recording cannot be judged: it has events that the harness does not support. */
export class InvalidRecording extends Error {}

/** Throws `InvalidRecording` for a damaged journal or a kind of change that images do not model. */
export function readJournal(journal: Uint8Array): JournalEvent[] {
  return readNodeJournal(journal).map((event) => {
    if ("path" in event) throw new InvalidRecording(`${event.path} is not a file of the store`)
    return event
  })
}

/** Reads a journal like `readJournal`, with the events of a data directory. */
export function readNodeJournal(journal: Uint8Array): NodeEvent[] {
  const view = new DataView(journal.buffer, journal.byteOffset, journal.byteLength)
  const events: NodeEvent[] = []
  const open: OpenCalls = new Map()
  for (let at = 0; at < journal.length;) {
    if (at + HEAD_BYTES > journal.length) throw new InvalidRecording("the journal is cut off")
    const head = readHead(view, at)
    const end = at + HEAD_BYTES + head.length
    if (end > journal.length) throw new InvalidRecording("the journal is cut off")
    const event = eventOf(head, journal.subarray(at + HEAD_BYTES, end), open, events.length)
    if (event !== null) events.push(event)
    at = end
  }
  return events
}

/** At the start of a daemon no call may be unfinished: its outcome would be unknown. */
function started(open: OpenCalls, member: number): null {
  for (const thread of open.keys())
    if (thread.startsWith(`${member} `)) throw new InvalidRecording("a daemon was killed during a change; try again")
  return null
}

function readHead(view: DataView, at: number): RecordHead {
  const kind = KINDS[view.getUint8(at + 4) - 1]
  if (view.getUint32(at, true) !== MAGIC || kind === undefined) throw new InvalidRecording(`no record at byte ${at}`)
  return {
    kind,
    flags: view.getUint8(at + 5),
    member: view.getUint8(at + 6),
    file: view.getUint8(at + 7),
    thread: view.getUint32(at + 8, true),
    length: view.getUint32(at + 12, true),
    place: Number(view.getBigInt64(at + 16, true)),
    value: Number(view.getBigInt64(at + 24, true)),
  }
}

function eventOf(head: RecordHead, bytes: Uint8Array, open: OpenCalls, position: number): NodeEvent | null {
  const { kind, member, place } = head
  const thread = `${member} ${head.thread}`
  if (kind === "request" || kind === "answer") return { kind, member, connection: place, text: latin1Text(bytes) }
  if (kind === "strange") throw new InvalidRecording(`the store's file was changed by ${latin1Text(bytes)}`)
  if (kind === "start") return started(open, member)
  if (kind === "end") {
    const call = open.get(thread)
    if (call === undefined) throw new InvalidRecording(`thread ${thread} ended a call that it had not begun`)
    open.delete(thread)
    if ("path" in call) return { kind: "returned", ...call, errno: -head.value || 0 }
    return { kind, member, ...call, result: head.value, durable: (head.flags & DURABLE) !== 0 }
  }
  if (open.has(thread)) throw new InvalidRecording(`thread ${thread} has two unfinished calls`)
  if (kind !== "write" && kind !== "sync" && kind !== "truncate") {
    const path = latin1Text(bytes.subarray(0, bytes.indexOf(0)))
    const rest = bytes.subarray(path.length + 1)
    if (kind === "content") return { kind, path, bytes: rest }
    open.set(thread, { begun: position, path })
    return { kind, path, target: latin1Text(rest) }
  }
  const file = STORE_FILES[head.file - 1]
  if (file === undefined) throw new InvalidRecording(`thread ${thread} changes an unknown file`)
  open.set(thread, { begun: position, file })
  if (kind === "write") return { kind, member, file, offset: place, bytes }
  return kind === "sync" ? { kind, member, file } : { kind, member, file, size: place }
}

function latin1Text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1")
}

/** Whether this member has an unfinished call. */
export function isWithinCall(events: readonly JournalEvent[], member: number): boolean {
  const open = new Set<number>()
  for (const [position, event] of events.entries()) {
    if ("text" in event || event.member !== member) continue
    if (event.kind === "end") open.delete(event.begun)
    else open.add(position)
  }
  return open.size > 0
}
