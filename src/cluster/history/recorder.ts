/** Adds the history of a change to the transaction that makes it. */
import { asOvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { fileRecords } from "../../model/file/export.ts"
import type { Author } from "../../model/history/change.ts"
import type { Operation, Store, Transaction, TransactionResult } from "../../store/store.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import {
  appendChange,
  changesOfCommand,
  dropRemovedTenants,
  emptyHead,
  storedHead,
  tenantCreated,
  writeHead,
} from "./change-log.ts"
import { type ChangedObjects, changedObjects } from "./changed-objects.ts"
import { digestWith, type GapDetector, gapEnd, type Sentinel, needsSentinel, openGap } from "./gaps.ts"

/** The error codes after which the store has changed nothing, and may accept the transaction without its history. */
const NO_ROOM = ["store_full", "transaction_too_large"]

/** A call that changes objects. Its commits form one change of the history. */
export interface ChangingCall {
  command: string
  author: Author | null
  /** The numbers of the first and the last change that the call has made so far, by tenant. */
  changes: Map<string, { first: number; last: number }>
}

interface TenantOperations {
  tenant: string
  /**
   * The operations that record the change, and the change's number. Null if the change exceeds the history's size
   * limit.
   */
  recorded: { operations: Operation[]; number: number } | null
  /** The number of the command's first change, if an earlier commit has made one. */
  first: number | undefined
  /** The operations to commit if the change cannot be recorded. They note a gap in this tenant's history only. */
  unrecorded: Operation[]
}

type RecorderContext = Omit<ClusterContext, "transactions">

export class HistoryRecorder {
  /**
   * Serialises the commits that write the sentinel, the key that shows that the history is complete. The transactions'
   * locks bound the number of waiting commits.
   */
  readonly #turns = new KeyedQueue()
  #term: number | null = null
  /**
   * The tenants for which the digest stored in the history was compared with their present objects in this Raft term.
   */
  readonly #verified = new Set<string>()

  constructor(
    private readonly context: RecorderContext,
    private readonly gaps: GapDetector,
    private readonly writer: Pick<Store, "transact"> = context.store,
  ) {}

  /**
   * Commits a transaction like `Store.transact`, together with its history. If the store has no room for the history,
   * the change is made anyway and leaves a gap.
   */
  commit(transaction: Transaction, call?: ChangingCall): Promise<TransactionResult> {
    if (!transaction.operations.some(needsSentinel)) return this.writer.transact(transaction)
    const recorded = call ?? { command: "change", author: null, changes: new Map() }
    return this.#turns.run("sentinel", () => this.#commitInTurn(transaction, recorded))
  }

  async #commitInTurn(transaction: Transaction, call: ChangingCall): Promise<TransactionResult> {
    const { store, log } = this.context
    await this.#enterTerm()
    const sentinel = this.gaps.sentinel()
    const tenants: TenantOperations[] = []
    for (const [tenant, changed] of await changedObjects(store, transaction.operations))
      tenants.push(await this.#operationsFor(tenant, changed, sentinel, call))
    const tryWith = (history: Operation[]) =>
      this.writer
        .transact({
          compare: [...(transaction.compare ?? []), sentinel.compare],
          operations: [...transaction.operations, sentinel.operation, ...history],
        })
        .catch(nullIfNoRoom)
    const whole = await tryWith(tenants.flatMap(({ recorded, unrecorded }) => recorded?.operations ?? unrecorded))
    const result =
      whole ??
      (await tryWith(tenants.flatMap(({ unrecorded }) => unrecorded))) ??
      (await this.writer.transact(transaction))
    for (const { tenant, recorded, first } of result.succeeded ? tenants : []) {
      if (!whole || !recorded) {
        log.warn("no room for the history of a change", { tenant, command: call.command })
        continue
      }
      this.#verified.add(tenant)
      call.changes.set(tenant, { first: first ?? recorded.number, last: recorded.number })
    }
    return result
  }

  /**
   * Catches up with the Raft log once in each term. A new leader may not have applied the last changes that a release
   * without a history has logged. Marking the history as complete would then hide the gap that those changes left.
   */
  async #enterTerm(): Promise<void> {
    const { store, replication } = this.context
    const { term } = replication.status()
    if (term === this.#term) return
    await store.barrier()
    this.#term = term
    this.#verified.clear()
  }

  async #operationsFor(
    tenant: string,
    { lines, records }: ChangedObjects,
    sentinel: Sentinel,
    { command, author, changes }: ChangingCall,
  ): Promise<TenantOperations> {
    const { store, clock, clusterState } = this.context
    const time = timestamp(clock)
    const created = tenantCreated(store, tenant) ?? time
    const stored = storedHead(store, tenant)
    const head = stored ?? emptyHead(tenant, created)
    const isTrusted = this.#verified.has(tenant) && gapEnd(head, sentinel) === undefined
    const digest = isTrusted ? head.digest : await digestWith("0", fileRecords(clusterState().of(tenant)))
    const gap = openGap(head, sentinel, digest, time)
    const own = changes.get(tenant) ?? changesOfCommand(store, head, { command, author })
    const continues = own?.first
    const change = { time, command, author, tenantCreated: created, continues, hasUndoCommand: true, gap }
    const next = {
      ...head,
      tenant,
      digest: await digestWith(digest, records),
      gaps: sentinel.gaps,
      unrecordedAt: undefined,
    }
    const recorded = appendChange(store, next, change, lines, own?.last)
    if (!stored) recorded?.operations.push(...dropRemovedTenants(store))
    return { tenant, recorded, first: own?.first, unrecorded: [writeHead({ ...head, unrecordedAt: time })] }
  }
}

function nullIfNoRoom(error: unknown): null {
  if (NO_ROOM.includes(asOvlError(error).code)) return null
  throw error
}
