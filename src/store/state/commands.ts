/**
 * Commands that are proposed, committed in the Raft log and applied to the state machine. A command contains everything
 * it needs, time and ids included, so that all servers compute the same state. Commands are validated here before they
 * are proposed; applying a validated command never fails.
 */
import { OvlError } from "../../base/errors.ts"
import { SESSION_LOCK_DELAY_MAX_MS, STORE_KEY_MAX_BYTES, STORE_VALUE_MAX_BYTES } from "../../base/limits.ts"
import { COMMIT_BATCH_MAX_BYTES, LEASE_ID_MAX_BYTES } from "../limits.ts"
import { isByteString } from "../tables/keys.ts"
import type { Compare, KvVerb, Operation, SessionSpec, SnapshotInfo, SnapshotScope, Transaction } from "../store.ts"
import { onlyReads } from "./verbs.ts"

/**
 * The limits of one command: its conditions and operations, its verbs or exceptions, and its keys' and values' size.
 */
const TRANSACTION_PARTS_MAX = 16_384
const VERBS_MAX = 4_096
const TRANSACTION_MAX_BYTES = 8_388_608
/** The limits of a lease's TTL. Consul allows session TTLs from 10 s to 24 h; leases can be shorter. */
const LEASE_TTL_MIN_MS = 100
const LEASE_TTL_MAX_MS = 86_400_000
/** The most checks of a session, and the longest of its texts. */
const SESSION_CHECKS_MAX = 64
const SESSION_TEXT_MAX_BYTES = 1_024

/** A command in the log. `at` is the proposer's time in milliseconds since the epoch. */
export type Command =
  | { type: "transaction"; at: number; compare: Compare[]; operations: Operation[] }
  | { type: "kv"; at: number; verbs: KvVerb[] }
  /** Grants a lease. It changes even an existing lease, so that a pending expiry of the old grant has no effect. */
  | { type: "grant"; at: number; lease: string; ttlMs: number }
  | { type: "revoke"; at: number; lease: string }
  | { type: "open"; at: number; session: SessionSpec }
  | { type: "end"; at: number; session: string }
  /** Ends the sessions of a failed node that have the check `serfHealth`. */
  | { type: "invalidate"; at: number; node: string }
  /** Ends expired leases and sessions. `grantRevision` distinguishes them from later ones with the same id. */
  | { type: "expire"; at: number; leases: { id: string; grantRevision: number }[] }
  /** A part of a snapshot file to restore. Offset 0 starts a new restore and replaces an unfinished one. */
  | { type: "piece"; at: number; id: string; offset: number; bytes: Uint8Array }
  /** Restores the snapshot from the pieces sent under the same id. */
  | { type: "restore"; at: number; id: string; info: SnapshotInfo; scope: SnapshotScope }
  /** Deletes the pieces of an abandoned restore. */
  | { type: "discard"; at: number; id: string }

/** Size that each command counts in addition to its keys and values. */
const COMMAND_BYTES = 64

/** A validated command with its size, for the limits of batches and of the queue. */
export interface ValidatedCommand {
  command: Command
  bytes: number
  space: SpaceUse
}

/**
 * What a command needs disk space for. As the disk fills, users' `keys` and sessions are refused first, then the
 * cluster's own `records`. Deletions have `none`, and are always tried.
 */
export type SpaceUse = "keys" | "records" | "none"

/**
 * Validates a transaction. Throws `store_invalid` (invalid) and `transaction_too_large`, `value_too_large` (too_large).
 */
export function transactionCommand(transaction: Transaction, at: number): ValidatedCommand {
  const compare = transaction.compare ?? []
  const { operations } = transaction
  if (compare.length + operations.length > TRANSACTION_PARTS_MAX)
    throw tooLarge("transaction_too_large", `more than ${TRANSACTION_PARTS_MAX} compares and operations`)
  let bytes = COMMAND_BYTES
  for (const condition of compare) bytes += compareBytes(condition)
  for (const operation of operations) bytes += operationBytes(operation)
  checkSize(bytes)
  // A transaction that mostly deletes needs no space: removing an endpoint or a network also updates a counter, and
  // must work on a full disk.
  const puts = operations.filter((operation) => operation.op === "put").length
  const space = puts > 0 && puts >= operations.length - puts ? "records" : "none"
  return { command: { type: "transaction", at, compare, operations }, bytes, space }
}

const ADDING_VERBS: ReadonlySet<KvVerb["verb"]> = new Set<KvVerb["verb"]>(["set", "cas", "lock"])
/**
 * The largest unlock, with the value that it writes, that is still accepted when the disk has no room for users' keys,
 * so that a lock can be released.
 */
const SMALL_UNLOCK_BYTES = 4_096

/** Validates Consul's verbs. Throws like `transactionCommand`. */
export function kvCommand(verbs: KvVerb[], at: number): ValidatedCommand {
  const bytes = verbsBytes(verbs)
  return { command: { type: "kv", at, verbs }, bytes, space: spaceOfVerbs(verbs, bytes) }
}

function spaceOfVerbs(verbs: KvVerb[], bytes: number): SpaceUse {
  if (verbs.some(({ verb }) => ADDING_VERBS.has(verb))) return "keys"
  if (!verbs.some(({ verb }) => verb === "unlock")) return "none"
  return bytes > SMALL_UNLOCK_BYTES ? "keys" : "records"
}

/** Validates verbs that are answered without a command. Throws like `transactionCommand`, also for verbs that write. */
export function checkReading(verbs: KvVerb[]): void {
  verbsBytes(verbs)
  const writing = verbs.find((verb) => !onlyReads(verb))
  if (writing) throw invalid(`${writing.verb} is not a read`)
}

function verbsBytes(verbs: KvVerb[]): number {
  if (verbs.length > VERBS_MAX) throw tooLarge("transaction_too_large", `more than ${VERBS_MAX} verbs`)
  const bytes = verbs.reduce((sum, verb) => sum + verbBytes(verb), COMMAND_BYTES)
  checkSize(bytes)
  return bytes
}

/** Validates a grant. Throws `lease_invalid` (invalid). */
export function grantCommand(lease: string, ttlMs: number, at: number): ValidatedCommand {
  checkLease(lease)
  if (!Number.isInteger(ttlMs) || ttlMs < LEASE_TTL_MIN_MS || ttlMs > LEASE_TTL_MAX_MS)
    throw new OvlError(
      "lease_invalid",
      `cannot grant lease: the TTL of ${ttlMs} ms is not between ${LEASE_TTL_MIN_MS} and ${LEASE_TTL_MAX_MS} ms`,
    )
  const bytes = COMMAND_BYTES + lease.length
  return { command: { type: "grant", at, lease, ttlMs }, bytes, space: "records" }
}

export function revokeCommand(lease: string, at: number): ValidatedCommand {
  checkLease(lease)
  return deletionCommand({ type: "revoke", at, lease })
}

export function expireCommand(leases: { id: string; grantRevision: number }[], at: number): ValidatedCommand {
  return { ...deletionCommand({ type: "expire", at, leases }), bytes: COMMAND_BYTES * (1 + leases.length) }
}

/** Validates a session. Throws `session_invalid` (invalid). */
export function openCommand(spec: SessionSpec, at: number): ValidatedCommand {
  const { id, name, node, behavior, lockDelayMs, ttl, ttlMs, checks } = spec
  if (id === "" || id.length > LEASE_ID_MAX_BYTES || !isByteString(id))
    throw sessionInvalid(`the id must have 1 to ${LEASE_ID_MAX_BYTES} bytes`)
  if (behavior !== "release" && behavior !== "delete") throw sessionInvalid(`unknown behavior ${behavior}`)
  if (ttlMs !== 0 && !(Number.isInteger(ttlMs) && ttlMs >= LEASE_TTL_MIN_MS && ttlMs <= LEASE_TTL_MAX_MS))
    throw sessionInvalid(`the TTL of ${ttlMs} ms is not between ${LEASE_TTL_MIN_MS} and ${LEASE_TTL_MAX_MS} ms`)
  if (!(lockDelayMs >= 0)) throw sessionInvalid(`a lock-delay of ${lockDelayMs} ms is not possible`)
  const texts = [name, node, ttl, ...checks]
  if (checks.length > SESSION_CHECKS_MAX || texts.some((text) => text.length > SESSION_TEXT_MAX_BYTES))
    throw sessionInvalid(
      `more than ${SESSION_CHECKS_MAX} checks, or a text longer than ${SESSION_TEXT_MAX_BYTES} bytes`,
    )
  const delay = Math.min(Math.ceil(lockDelayMs), SESSION_LOCK_DELAY_MAX_MS)
  const session: SessionSpec = { id, name, node, behavior, lockDelayMs: delay, ttl, ttlMs, checks: [...checks] }
  if (spec.tenant !== undefined) session.tenant = spec.tenant
  if (spec.serviceChecks) session.serviceChecks = spec.serviceChecks.filter((check) => checks.includes(check))
  const bytes = COMMAND_BYTES + id.length + texts.reduce((sum, text) => sum + text.length, 0)
  return { command: { type: "open", at, session }, bytes, space: "keys" }
}

export function endCommand(session: string, at: number): ValidatedCommand {
  return deletionCommand({ type: "end", at, session })
}

export function invalidateCommand(node: string, at: number): ValidatedCommand {
  return deletionCommand({ type: "invalidate", at, node })
}

/** Returns the command for one piece of a snapshot to restore. `bytes` has at most RESTORE_PIECE_MAX_BYTES. */
export function pieceCommand(id: string, offset: number, bytes: Uint8Array, at: number): ValidatedCommand {
  const weight = COMMAND_BYTES + id.length + bytes.length
  return { command: { type: "piece", at, id, offset, bytes }, bytes: weight, space: "keys" }
}

/** Returns the command that restores a snapshot. It counts as a full batch, so that it is committed alone. */
export function restoreCommand(id: string, info: SnapshotInfo, scope: SnapshotScope, at: number): ValidatedCommand {
  const command: Command = { type: "restore", at, id, info, scope }
  return { command, bytes: COMMIT_BATCH_MAX_BYTES, space: "keys" }
}

export function discardCommand(id: string, at: number): ValidatedCommand {
  return deletionCommand({ type: "discard", at, id })
}

function deletionCommand(command: Command): ValidatedCommand {
  return { command, bytes: COMMAND_BYTES + LEASE_ID_MAX_BYTES, space: "none" }
}

function checkSize(bytes: number): void {
  if (bytes > TRANSACTION_MAX_BYTES)
    throw tooLarge("transaction_too_large", `${bytes} bytes of keys and values, ${TRANSACTION_MAX_BYTES} are allowed`)
}

function compareBytes(condition: Compare): number {
  if ("prefix" in condition) return prefixesBytes([condition.prefix])
  if ("lease" in condition) {
    checkLease(condition.lease)
    return condition.lease.length
  }
  checkKey(condition.key)
  if ("modRevision" in condition && (!Number.isInteger(condition.modRevision) || condition.modRevision < 0))
    throw invalid(`${condition.modRevision} is not a revision`)
  return condition.key.length
}

function operationBytes(operation: Operation): number {
  if (operation.op === "endSessions")
    return operation.checks.reduce((sum, id) => sum + id.length, operation.node.length)
  if (operation.op === "deletePrefix") {
    const prefixes = [operation.prefix, ...(operation.except ?? [])]
    if (prefixes.length > VERBS_MAX)
      throw tooLarge("transaction_too_large", `more than ${VERBS_MAX} exceptions to one deletion`)
    return prefixesBytes(prefixes)
  }
  checkKey(operation.key)
  if (operation.op === "delete") return operation.key.length
  if (operation.value.length > STORE_VALUE_MAX_BYTES)
    throw tooLarge("value_too_large", `${operation.value.length} bytes of value, ${STORE_VALUE_MAX_BYTES} are allowed`)
  const { flags, lease } = operation
  if (flags !== undefined && (flags < 0n || flags > 0xffffffffffffffffn))
    throw invalid(`flags ${flags} are not an unsigned 64-bit number`)
  if (typeof lease === "string") checkLease(lease)
  return operation.key.length + operation.value.length
}

function verbBytes(verb: KvVerb): number {
  if (verb.verb === "delete-tree") return operationBytes({ op: "deletePrefix", prefix: verb.key, except: verb.except })
  if (verb.verb === "get-tree") return prefixesBytes([verb.key, ...(verb.except ?? [])])
  checkKey(verb.key)
  if (!("value" in verb)) return verb.key.length
  return operationBytes({ op: "put", key: verb.key, value: verb.value, flags: verb.flags })
}

function prefixesBytes(prefixes: string[]): number {
  for (const prefix of prefixes) checkPrefix(prefix)
  return prefixes.reduce((sum, prefix) => sum + prefix.length, 0)
}

function checkKey(key: string): void {
  if (key === "") throw invalid("a key is empty")
  checkPrefix(key)
}

function checkPrefix(prefix: string): void {
  if (prefix.length > STORE_KEY_MAX_BYTES)
    throw invalid(`a key of ${prefix.length} bytes is longer than ${STORE_KEY_MAX_BYTES}`)
  if (!isByteString(prefix)) throw invalid("a key holds a character above 255, so it is not a byte string")
}

function checkLease(id: string): void {
  if (id === "" || id.length > LEASE_ID_MAX_BYTES || !isByteString(id))
    throw new OvlError("lease_invalid", `a lease id must have 1 to ${LEASE_ID_MAX_BYTES} bytes`)
}

function sessionInvalid(why: string): OvlError {
  return new OvlError("session_invalid", `cannot create session: ${why}`)
}

function invalid(why: string): OvlError {
  return new OvlError("store_invalid", `cannot write to the store: ${why}`)
}

function tooLarge(code: "transaction_too_large" | "value_too_large", why: string): OvlError {
  return new OvlError(code, `cannot write to the store: ${why}`)
}
