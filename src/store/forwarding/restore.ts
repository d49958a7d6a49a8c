/**
 * Forwards a snapshot to the leader, which alone can restore it. It is sent in pieces, each after the previous one was
 * acknowledged, so that neither side buffers more than one. Nothing changes before the last call. A change of the
 * leader aborts the restore, because the file can be read only once.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { type ResultAtRevision, STORE_METHODS } from "./codec.ts"
import { leaderChanged, outcomeUnknown, storeBusy } from "../errors.ts"
import type { LeaderRoute } from "./leader-route.ts"
import type { SnapshotInfo, SnapshotScope, Store } from "../store.ts"

/** Longest duration of a forwarded restore. */
const FORWARD_RESTORE_TIMEOUT_MS = 600_000
/**
 * The size of a piece, how long the leader waits for the next piece, and the most restores that it receives at the same
 * time.
 */
const FORWARD_PIECE_BYTES = 524_288
const FORWARD_RESTORE_IDLE_MS = 30_000
const FORWARD_RESTORES_MAX = 4

/**
 * Sends a snapshot to the leader. Rejects like `importSnapshot`, with `leader_changed`, and after the last call with
 * `outcome_unknown`.
 */
export async function sendSnapshot(
  route: LeaderRoute,
  chunks: AsyncIterable<Uint8Array>,
  scope: SnapshotScope,
): Promise<ResultAtRevision<SnapshotInfo>> {
  const id = crypto.randomUUID()
  const connection = await begin(route, { id, scope })
  const leader = connection.remote.identity.nodeId
  let ending = false
  try {
    for await (const bytes of pieces(chunks))
      await route.awaitLeaderAnswer(leader, connection.call(STORE_METHODS.restorePiece, { id, bytes }, CALL_OPTIONS))
    ending = true
    const answer = connection.call(STORE_METHODS.restoreEnd, { id }, CALL_OPTIONS)
    return (await route.awaitLeaderAnswer(leader, answer)) as ResultAtRevision<SnapshotInfo>
  } catch (thrown) {
    if (!ending) await connection.call(STORE_METHODS.restoreAbort, { id }).catch(() => {})
    if (thrown instanceof OvlError && thrown.code === "not_leader") throw leaderChanged("restore", thrown)
    if (!(thrown instanceof OvlError && LOST_LEADER.has(thrown.code))) throw thrown
    throw ending ? outcomeUnknown("restore", thrown) : leaderChanged("restore", thrown)
  }
}

const CALL_OPTIONS = { timeoutMs: FORWARD_RESTORE_TIMEOUT_MS }
const LOST_LEADER = new Set(["peer_closed", "peer_timeout", "leader_lost"])

function begin(route: LeaderRoute, params: { id: string; scope: SnapshotScope }): Promise<PeerConnection> {
  return route.run({
    action: "restore",
    isRetrySafe: true,
    local: () => Promise.reject(leaderChanged("restore")),
    remote: async (connection) => {
      await connection.call(STORE_METHODS.restoreBegin, params)
      return connection
    },
  })
}

/** Regroups the chunks of a snapshot file into pieces of about FORWARD_PIECE_BYTES. */
async function* pieces(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let held: Uint8Array[] = []
  let length = 0
  for await (const chunk of chunks) {
    for (let at = 0; at < chunk.length; at += FORWARD_PIECE_BYTES) {
      const part = chunk.subarray(at, at + FORWARD_PIECE_BYTES)
      held.push(part)
      length += part.length
      if (length < FORWARD_PIECE_BYTES) continue
      yield Buffer.concat(held)
      held = []
      length = 0
    }
  }
  if (length > 0) yield Buffer.concat(held)
}

interface Receiving {
  file: IncomingFile
  done: Promise<SnapshotInfo>
}

/** Receives snapshots on the leader, by id. */
export class Restores {
  readonly #open = new Map<string, Receiving>()

  constructor(
    private readonly store: Store,
    private readonly clock: Clock,
  ) {}

  /** Starts to receive a snapshot. Throws `store_busy` (unavailable). */
  begin(key: string, scope: SnapshotScope): void {
    if (this.#open.has(key)) return
    if (this.#open.size >= FORWARD_RESTORES_MAX) throw storeBusy("other restores are running")
    const file = new IncomingFile(this.clock)
    const done = this.store.importSnapshot(file.chunks(), scope)
    const receiving = { file, done }
    this.#open.set(key, receiving)
    done
      .finally(() => {
        file.close()
        // The finished restore is kept for a while, so that the sender can still ask for its result.
        this.clock.after(FORWARD_RESTORE_IDLE_MS, () => {
          if (this.#open.get(key) === receiving) this.#open.delete(key)
        })
      })
      .catch(() => {})
  }

  /**
   * Passes the next piece of a forwarded snapshot to its restore, and resolves when the piece was consumed. Rejects as
   * soon as the snapshot file is known to be invalid.
   */
  async piece(key: string, bytes: Uint8Array): Promise<void> {
    const { file, done } = this.#get(key)
    await Promise.race([file.put(bytes), done])
  }

  async end(key: string): Promise<SnapshotInfo> {
    const { file, done } = this.#get(key)
    file.end()
    return done.finally(() => this.#open.delete(key))
  }

  /** Aborts a restore, and resolves when another restore may start. */
  async abort(key: string): Promise<void> {
    const receiving = this.#open.get(key)
    this.#open.delete(key)
    receiving?.file.fail(new OvlError("restore_aborted", "restore aborted by the sender"))
    await receiving?.done.catch(() => {})
  }

  #get(key: string): Receiving {
    const receiving = this.#open.get(key)
    if (receiving) return receiving
    throw new OvlError("leader_changed", "cannot restore: the restore was started on another server")
  }
}

/** Passes one piece at a time from the sender to the reader of the file. */
class IncomingFile {
  #piece: Uint8Array | null = null
  #taken: (() => void) | null = null
  #more: (() => void) | null = null
  #end: { error: OvlError | null } | null = null
  readonly #idle: Timer

  constructor(clock: Clock) {
    this.#idle = new Timer(clock, () =>
      this.fail(new OvlError("restore_aborted", "restore aborted: no more data received")),
    )
    this.#idle.set(FORWARD_RESTORE_IDLE_MS)
  }

  put(bytes: Uint8Array): Promise<void> {
    this.#idle.set(FORWARD_RESTORE_IDLE_MS)
    this.#piece = bytes
    this.#more?.()
    return new Promise((resolve) => {
      this.#taken = resolve
    })
  }

  end(): void {
    this.#end ??= { error: null }
    this.#more?.()
  }

  fail(error: OvlError): void {
    this.#end ??= { error }
    this.#more?.()
  }

  /** Called when the reader of the file has stopped. Releases a sender that is waiting. */
  close(): void {
    this.#idle.cancel()
    this.#end ??= { error: null }
    this.#taken?.()
  }

  async *chunks(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const piece = this.#piece
      this.#piece = null
      if (piece) {
        this.#taken?.()
        yield piece
      } else if (this.#end) {
        if (this.#end.error) throw this.#end.error
        return
      } else
        await new Promise<void>((resolve) => {
          this.#more = resolve
        })
    }
  }
}
