/**
 * The store of a server that may not be the leader. Reads, watches and blocking queries are served locally. Writes are
 * carried out by the leader, through the calls `store/...`; then the server waits until its own reads show them.
 * Callers cannot tell which server is the leader.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { FORWARD_READ_BACK_MS } from "../../base/limits.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { grantCommand, kvCommand, openCommand, transactionCommand } from "../state/commands.ts"
import {
  decodeKvResult,
  decodeTransactionResult,
  encodeKv,
  encodeTransaction,
  type ResultAtRevision,
  STORE_METHODS,
} from "./codec.ts"
import { perhapsWritten, storeBusy, WRITE } from "../errors.ts"
import { fetchResult } from "./large-results.ts"
import { type LeaderLink, LeaderRoute } from "./leader-route.ts"
import { sendSnapshot } from "./restore.ts"
import type {
  KvOptions,
  KvResult,
  KvVerb,
  Lease,
  NewSession,
  Session,
  SnapshotInfo,
  SnapshotScope,
  Store,
  Transaction,
  TransactionResult,
} from "../store.ts"
import { refusedResult, emptyKeyProblems } from "../state/queries.ts"
import type { Replication } from "../replication.ts"
import { onlyReads } from "../state/verbs.ts"

/** Longest duration of a request on the leader, such as the deletion of millions of keys. */
const FORWARD_TIMEOUT_MS = 30_000

/** The methods that are not forwarded: they are those of the local store. */
const SERVED_LOCALLY = [
  "get",
  "range",
  "keys",
  "lastChange",
  "session",
  "sessions",
  "sessionsOfTenant",
  "sessionsWithPrefix",
  "usageOf",
  "lastSessionChange",
  "read",
  "status",
  "barrier",
  "reached",
  "view",
  "watch",
  "waitFor",
  "leases",
  "renewLeases",
  "extendLeases",
  "exportSnapshot",
] as const

export interface ForwardingStoreOptions {
  /** The local store, which rejects writes with `not_leader` while another server is the leader. */
  local: Store
  replication: Replication
  leader: LeaderLink
  /** Returns the reason why this server must not write although it leads, or null. */
  refusal?: () => OvlError | null
  clock: Clock
}

/**
 * Returns a store that forwards writes to the leader. It has two additional errors, both of kind unavailable:
 * `no_leader` if there is no leader for LEADER_WAIT_MS, when nothing was done, and `outcome_unknown` if the leader was
 * lost during the request.
 */
export function forwardingStore(options: ForwardingStoreOptions): Store {
  const { local } = options
  const reads = Object.fromEntries(SERVED_LOCALLY.map((name) => [name, local[name].bind(local)]))
  return Object.assign(new ForwardedWrites(options), reads as Pick<Store, (typeof SERVED_LOCALLY)[number]>)
}

class ForwardedWrites {
  readonly #local: Store
  readonly #route: LeaderRoute
  readonly #refusal: ForwardingStoreOptions["refusal"]

  constructor({ local, replication, leader, refusal, clock }: ForwardingStoreOptions) {
    this.#refusal = refusal
    this.#local = local
    this.#route = new LeaderRoute({ isLeader: () => local.status().leader, replication, leader, clock })
  }

  #writable(): Store {
    const refusal = this.#refusal?.()
    if (refusal) throw refusal
    return this.#local
  }

  get #isLeader(): boolean {
    return this.#local.status().leader
  }

  get revision(): number {
    return this.#local.revision
  }

  async transact(transaction: Transaction): Promise<TransactionResult> {
    // Encoding validates the transaction before a leader is looked for. The engine validates a local write itself.
    const encode = (): Uint8Array => encodeTransaction(transactionCommand(transaction, 0))
    let bytes = this.#isLeader ? undefined : encode()
    const result = await this.#route.run({
      action: WRITE,
      isRetrySafe: transaction.operations.length === 0,
      local: () => this.#writable().transact(transaction),
      remote: async (connection) => {
        bytes ??= encode()
        return decodeTransactionResult(await call(connection, STORE_METHODS.transact, bytes))
      },
    })
    return result.revision > this.revision ? this.#readBack({ value: result, revision: result.revision }) : result
  }

  async kv(verbs: KvVerb[], options: KvOptions = {}): Promise<KvResult> {
    const empty = emptyKeyProblems(verbs, options.root ?? "")
    if (empty.length > 0) return refusedResult(empty, this.revision, options.root ?? "")
    const encode = (): Uint8Array => encodeKv(kvCommand(verbs, 0), options)
    let bytes = this.#isLeader ? undefined : encode()
    const result = await this.#route.run({
      action: WRITE,
      isRetrySafe: verbs.every(onlyReads),
      local: () => this.#writable().kv(verbs, options),
      remote: async (connection) => {
        bytes ??= encode()
        const result = verbs.some(onlyReads)
          ? callInPieces(connection, bytes)
          : call(connection, STORE_METHODS.kv, bytes)
        return decodeKvResult(await result)
      },
    })
    return result.revision > this.revision ? this.#readBack({ value: result, revision: result.revision }) : result
  }

  async grantLease(id: string, ttlMs: number): Promise<Lease> {
    grantCommand(id, ttlMs, 0)
    return this.#callForId("grantLease", { id, ttlMs }, () => this.#writable().grantLease(id, ttlMs))
  }

  renewLease(id: string): Promise<Lease> {
    return this.#callForId("renewLease", { id }, () => this.#writable().renewLease(id))
  }

  async revokeLease(id: string): Promise<void> {
    await this.#callForId("revokeLease", { id }, () =>
      this.#writable()
        .revokeLease(id)
        .then(() => null),
    )
  }

  /** Session ids are unique, so if a retry finds the session, an earlier attempt has created it. */
  async createSession(spec: NewSession): Promise<Session> {
    openCommand(spec, 0)
    return this.#callForId(
      "createSession",
      spec,
      () => this.#writable().createSession(spec),
      async (error) => {
        if (error.code !== "session_exists") return undefined
        await this.#local.barrier()
        return this.#local.session(spec.id)
      },
    )
  }

  async destroySession(id: string): Promise<void> {
    if (id !== "")
      await this.#callForId("destroySession", { id }, () =>
        this.#writable()
          .destroySession(id)
          .then(() => null),
      )
  }

  renewSession(id: string): Promise<Session> {
    return this.#callForId("renewSession", { id }, () => this.#writable().renewSession(id))
  }

  invalidateNode(node: string): Promise<number> {
    return this.#callForId("invalidateNode", { node }, () => this.#writable().invalidateNode(node))
  }

  async importSnapshot(chunks: AsyncIterable<Uint8Array>, scope: SnapshotScope): Promise<SnapshotInfo> {
    if (this.#isLeader) return this.#writable().importSnapshot(chunks, scope)
    return sendSnapshot(this.#route, chunks, scope).then((result) => this.#readBack(result))
  }

  async close(): Promise<void> {
    this.#route.close()
    await this.#local.close()
  }

  /**
   * Runs on the leader a request about one lease or session that can safely be repeated. `findResult` finds the result
   * of an earlier attempt.
   */
  async #callForId<T>(
    method: keyof typeof STORE_METHODS,
    params: unknown,
    runLocally: () => Promise<T>,
    findResult: (error: OvlError) => Promise<T | undefined> = async () => undefined,
  ): Promise<T> {
    const orEarlierResult = async (
      mayBeDone: boolean,
      attempt: Promise<ResultAtRevision<T>>,
    ): Promise<ResultAtRevision<T>> => {
      try {
        return await attempt
      } catch (error) {
        const value = mayBeDone && error instanceof OvlError ? await findResult(error) : undefined
        if (value === undefined) throw error
        return { value, revision: this.revision }
      }
    }
    const result = await this.#route.run<ResultAtRevision<T>>({
      action: WRITE,
      isRetrySafe: true,
      local: (mayBeDone) =>
        orEarlierResult(
          mayBeDone,
          runLocally().then((value) => ({ value, revision: this.revision })),
        ),
      remote: (connection, mayBeDone) =>
        orEarlierResult(mayBeDone, call(connection, STORE_METHODS[method], params) as Promise<ResultAtRevision<T>>),
    })
    return this.#readBack(result)
  }

  /** Waits until local reads show the write. If this takes too long, the write was done all the same. */
  async #readBack<T>({ value, revision }: ResultAtRevision<T>): Promise<T> {
    if (revision > this.revision) await this.#local.reached(revision, FORWARD_READ_BACK_MS)
    return value
  }
}

/** Runs verbs whose result may exceed a frame. */
async function callInPieces(connection: PeerConnection, verbs: Uint8Array): Promise<unknown> {
  const beginning = await call(connection, STORE_METHODS.kvInPieces, verbs)
  return fetchResult(beginning, (method, params) => call(connection, method, params))
}

async function call(connection: PeerConnection, method: string, params: unknown): Promise<unknown> {
  try {
    return await connection.call(method, params, { timeoutMs: FORWARD_TIMEOUT_MS })
  } catch (error) {
    if (!(error instanceof OvlError)) throw error
    if (error.code === "peer_busy") throw storeBusy("too many writes are being forwarded to the leader")
    // `frame_too_large` means that the result was too large, because commands are smaller than a frame. The write may
    // therefore have been done.
    throw error.code === "frame_too_large" ? perhapsWritten(error) : error
  }
}
