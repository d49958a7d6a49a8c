/** A netlink batch that is filled with operations, with the indexes of the devices that its requests name. */
import { OvlError } from "../../base/errors.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { NETLINK_SEND_MAX_REQUESTS } from "../../netlink/batch.ts"
import { type Batch, link, type NetlinkError, type NetlinkSocket } from "../../netlink/index.ts"
import { ABSENT_ERRORS, needsIndexOf, type NetlinkOperation, request } from "./operation-requests.ts"
import { interfaceTaken, namespaceNotFound } from "./errors.ts"
import type { OpenNamespace } from "../namespace-sockets.ts"

/** Collects the requests of operations in one namespace, and resolves the interface indexes that they need. */
export class OperationBatch {
  private readonly batch: Batch
  /** The operation of each request in the batch. */
  private readonly owners: NetlinkOperation[] = []
  private readonly indexes = new Map<string, number | null>()
  /** The devices that unsent requests create or rename. Their indexes are unknown until the requests are sent. */
  private readonly pending = new Set<string>()

  constructor(
    private readonly socket: NetlinkSocket,
    private readonly peers: ReadonlyMap<string, OpenNamespace>,
  ) {
    this.batch = socket.batch()
  }

  /** False if the waiting requests must be sent first, because this operation needs an index that they determine. */
  isReadyFor(operation: NetlinkOperation): boolean {
    if (this.batch.length > REQUESTS_PER_BATCH_MAX) return false
    if (this.pending.size === 0) return true
    if (isHostPair(operation) && this.pending.has(operation.name)) return false
    const name = needsIndexOf(operation)
    return name === null || !this.pending.has(name)
  }

  private readonly descriptorOf = (ns: string): number => this.peers.get(ns)?.fd ?? -1

  private indexOf(name: string): number | null {
    return this.indexes.getOrInsertComputed(name, () => link.indexOf(this.socket, name))
  }

  /** Drops the cached indexes of links that were deleted outside this batch. */
  forget(deleted: readonly LinkDeletion[]): void {
    for (const { name } of deleted) this.indexes.delete(name)
  }

  /**
   * Adds an operation's requests. Returns an error instead if a device or namespace that it names does not exist, or if
   * the name of a new veth pair is taken on the host.
   */
  push(operation: NetlinkOperation): OvlError | null {
    if (operation.op === "veth-add" && !this.peers.has(operation.peer.ns)) return namespaceNotFound(operation.peer.ns)
    // The requests that follow a failed creation would mark another program's link as ovl's, and a repair delete it.
    if (isHostPair(operation) && link.indexOf(this.socket, operation.name) !== null) {
      this.indexes.set(operation.name, null)
      return interfaceTaken(operation)
    }
    const name = needsIndexOf(operation)
    const index = name === null ? 0 : this.indexOf(name)
    if (index === null) return new OvlError("device_not_found", `${name}: no such device`)
    const before = this.batch.length
    request(this.batch, operation, index, this.descriptorOf)
    for (let i = before; i < this.batch.length; i++) this.owners.push(operation)
    // The bridge's end of a veth pair has the index that ovl chose, so the index need not be looked up.
    if (operation.op === "veth-add") this.indexes.set(operation.name, operation.index)
    else if (CHANGES_INDEXES.has(operation.op) && "name" in operation) this.pending.add(operation.name)
    return null
  }

  flush(): { done: NetlinkOperation[]; failures: { operation: NetlinkOperation; error: NetlinkError }[] } {
    const failures = this.batch.send()
    if (failures.length === 0) {
      // The requests of one operation are consecutive.
      const done = this.owners.filter((operation, position) => operation !== this.owners[position - 1])
      this.clear()
      return { done, failures: [] }
    }
    const refusedOnes = new Map<NetlinkOperation, NetlinkError>()
    for (const failure of failures) {
      const owner = this.owners[failure.index]!
      if (!isHarmless(owner, failure.errnoName)) refusedOnes.getOrInsert(owner, failure)
    }
    // An operation whose first request succeeded has created its object, even if a later request failed.
    const wasCreated = (operation: NetlinkOperation) => {
      const failure = refusedOnes.get(operation)
      return failure === undefined || this.owners.indexOf(operation) !== failure.index
    }
    const result = {
      done: [...new Set(this.owners.filter(wasCreated))],
      failures: [...refusedOnes].map(([operation, error]) => ({ operation, error })),
    }
    this.clear()
    for (const [operation] of refusedOnes) if (operation.op === "veth-add") this.indexes.delete(operation.name)
    return result
  }

  private clear(): void {
    this.owners.length = 0
    for (const name of this.pending) this.indexes.delete(name)
    this.pending.clear()
  }
}

function isHostPair(operation: NetlinkOperation): operation is Extract<NetlinkOperation, { op: "veth-add" }> {
  return operation.op === "veth-add" && operation.ns === HOST_NAMESPACE
}

/**
 * Whether an error can be ignored: the object to delete is already gone, or `addrgenmode` was set on a device without
 * IPv6 (IPv6 is off on the host, or the MTU is below 1280).
 */
function isHarmless({ op }: NetlinkOperation, errno: string): boolean {
  if (op === "veth-add" || op === "link-set") return errno === "EAFNOSUPPORT"
  return op.endsWith("-del") && ABSENT_ERRORS.includes(errno)
}

const CHANGES_INDEXES: ReadonlySet<string> = new Set(["bridge-add", "responder-add", "link-del"])
/** Maximum number of requests for one operation. */
const REQUESTS_PER_OPERATION_MAX = 4
/**
 * A batch must fit into one send. The kernel processes a whole send even if the process is killed meanwhile, so no link
 * is left without ovl's mark, which the request after the link's creation sets.
 */
const REQUESTS_PER_BATCH_MAX = NETLINK_SEND_MAX_REQUESTS - REQUESTS_PER_OPERATION_MAX

// The functions below find consecutive operations that can be sent together.

/**
 * Returns the end (exclusive) of the operations that can share a batch with the operation at `start`. Returns `start`
 * if that operation cannot be batched.
 */
export function endOfRun(operations: readonly Operation[], start: number): number {
  const { ns } = operations[start]!
  let end = start
  while (end < operations.length && operations[end]!.ns === ns && isNetlink(operations[end]!)) {
    if (end > start && deletionsOfSeveral(operations, end).length > 0) break
    end++
  }
  return end
}

/**
 * Returns the consecutive link deletions that begin at `start` if they concern several namespaces, and otherwise none.
 */
export function deletionsOfSeveral(operations: readonly Operation[], start: number): readonly LinkDeletion[] {
  if (operations[start]!.op !== "link-del" || operations[start - 1]?.op === "link-del") return NONE
  const run = runOfDeletions(operations, start)
  return run.some(({ ns }) => ns !== run[0]!.ns) ? run : NONE
}

export type LinkDeletion = Extract<Operation, { op: "link-del" }>
export const NONE: readonly LinkDeletion[] = []

/** The consecutive link deletions from `start` on. */
export function runOfDeletions(operations: readonly Operation[], start: number): LinkDeletion[] {
  const run: LinkDeletion[] = []
  for (let i = start; operations[i]?.op === "link-del"; i++) run.push(operations[i] as LinkDeletion)
  return run
}

function isNetlink(operation: Operation): operation is NetlinkOperation {
  switch (operation.op) {
    case "netns-add":
    case "netns-del":
    case "sysctl":
    case "sysctl-restore":
    case "vxlan-add":
      return false
    default:
      return true
  }
}
