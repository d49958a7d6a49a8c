/**
 * The calls `store/...` between servers. Small parameters are JSON; transactions, verbs and their results have a binary
 * format, because flags are 64-bit numbers and base64 inflates values. A request has the format of the command in the log.
 */
import { OvlError } from "../../base/errors.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import type {
  Entry,
  KvOptions,
  KvProblem,
  KvProblemCode,
  KvResult,
  KvVerb,
  Transaction,
  TransactionResult,
} from "../store.ts"
import { ByteReader, ByteWriter } from "../../base/bytes.ts"
import { decodeCommand, encodeCommand } from "../state/command-codec.ts"

export const STORE_METHODS = {
  transact: "store/transact",
  kv: "store/kv",
  kvInPieces: "store/kv/begin",
  resultPiece: "store/kv/piece",
  grantLease: "store/grantLease",
  renewLease: "store/renewLease",
  revokeLease: "store/revokeLease",
  createSession: "store/createSession",
  destroySession: "store/destroySession",
  renewSession: "store/renewSession",
  invalidateNode: "store/invalidateNode",
  restoreBegin: "store/restore/begin",
  restorePiece: "store/restore/piece",
  restoreEnd: "store/restore/end",
  restoreAbort: "store/restore/abort",
} as const

/** A result, and the revision at which reads of the caller's server show it. */
export interface ResultAtRevision<T> {
  value: T
  revision: number
}

/** The format version of encoded results. Commands have their own version. */
const VERSION = 1
/** Typical size of a result without a value. */
const ANSWER_BYTES = 256

export function encodeTransaction({ command, bytes }: ValidatedCommand): Uint8Array {
  return encodeCommand(command, bytes)
}

/** Decodes a forwarded transaction. Throws `call_malformed` (invalid), like all decoders in this file. */
export function decodeTransaction(bytes: unknown): Transaction {
  return decode(bytes, (input) => {
    const command = decodeCommand(input)
    if (command.type !== "transaction") throw malformed(`unexpected command ${command.type}`)
    return { compare: command.compare, operations: command.operations }
  })
}

export function encodeKv({ command, bytes }: ValidatedCommand, { root = "", quotas }: KvOptions): Uint8Array {
  const to = new ByteWriter(bytes + ANSWER_BYTES)
  to.byteString(root)
  to.bytes(encodeCommand(command, bytes))
  // Without tenants' quotas nothing follows the encoded command.
  if (quotas)
    to.list([...quotas], (_, [tenant, maxBytes]) => {
      to.byteString(tenant)
      to.uint64(BigInt(maxBytes))
    })
  return to.done()
}

export function decodeKv(bytes: unknown): { verbs: KvVerb[]; options: KvOptions } {
  return decode(bytes, (input) => {
    const from = new ByteReader(input, truncated)
    const root = from.byteString()
    const command = decodeCommand(from.bytes())
    const quotas = from.isAtEnd ? undefined : from.list(1, () => [from.byteString(), Number(from.uint64())] as const)
    if (!from.isAtEnd) throw malformed("unexpected data at the end")
    if (command.type !== "kv") throw malformed(`unexpected command ${command.type}`)
    return { verbs: command.verbs, options: { root, ...(quotas && { quotas: new Map(quotas) }) } }
  })
}

export function encodeTransactionResult({ succeeded, revision, failed, changed }: TransactionResult): Uint8Array {
  const to = begin()
  to.uint8(Number(succeeded))
  to.uint48(revision)
  to.uint48(failed + 1)
  to.list(changed, (_, count) => to.uint48(count))
  return to.done()
}

export function decodeTransactionResult(bytes: unknown): TransactionResult {
  return decodeAnswer(bytes, (from) => ({
    succeeded: from.uint8() === 1,
    revision: from.uint48(),
    failed: from.uint48() - 1,
    changed: from.list(6, () => from.uint48()),
  }))
}

export function encodeKvResult(result: KvResult): Uint8Array {
  const to = begin()
  to.uint8(Number(result.ok))
  to.uint48(result.revision)
  if (result.ok)
    to.list(result.results, (_, { index, entry }) => {
      to.uint48(index)
      writeEntry(to, entry)
    })
  else to.list(result.problems, writeProblem)
  return to.done()
}

export function decodeKvResult(bytes: unknown): KvResult {
  return decodeAnswer<KvResult>(bytes, (from) => {
    const ok = from.uint8() === 1
    const revision = from.uint48()
    if (!ok) return { ok, revision, problems: from.list(1, readProblem) }
    return { ok, revision, results: from.list(1, () => ({ index: from.uint48(), entry: readEntry(from) })) }
  })
}

function begin(): ByteWriter {
  const to = new ByteWriter(ANSWER_BYTES)
  to.uint8(VERSION)
  return to
}

function decodeAnswer<T>(bytes: unknown, read: (from: ByteReader) => T): T {
  return decode(bytes, (input) => {
    const from = new ByteReader(input, truncated)
    const version = from.uint8()
    if (version !== VERSION) throw malformed(`version ${version} is not supported, only ${VERSION}`)
    const value = read(from)
    if (!from.isAtEnd) throw malformed("unexpected data at the end")
    return value
  })
}

/** Runs a decoder, and reports invalid input as an invalid call, not as damaged data of this server. */
function decode<T>(bytes: unknown, read: (bytes: Uint8Array) => T): T {
  if (!(bytes instanceof Uint8Array)) throw malformed("binary data expected")
  try {
    return read(bytes)
  } catch (thrown) {
    if (thrown instanceof OvlError && thrown.code === "call_malformed") throw thrown
    throw malformed(thrown instanceof Error ? thrown.message : String(thrown))
  }
}

function truncated(): OvlError {
  return malformed("it is truncated")
}

function writeEntry(to: ByteWriter, { key, value, flags, createRevision, modRevision, lockIndex, lease }: Entry): void {
  to.byteString(key)
  to.bytes(value)
  to.uint64(flags)
  to.uint48(createRevision)
  to.uint48(modRevision)
  to.uint48(lockIndex)
  to.uint8(Number(lease !== null))
  if (lease !== null) to.byteString(lease)
}

function readEntry(from: ByteReader): Entry {
  return {
    key: from.byteString(),
    value: from.bytes(),
    flags: from.uint64(),
    createRevision: from.uint48(),
    modRevision: from.uint48(),
    lockIndex: from.uint48(),
    lease: from.uint8() === 1 ? from.byteString() : null,
  }
}

function writeProblem(to: ByteWriter, { index, code, what }: KvProblem): void {
  to.uint48(index)
  to.byteString(code)
  to.byteString(what)
}

/**
 * Decodes one problem. Its code may be unknown if the other server is newer; callers treat it like any other problem.
 */
function readProblem(from: ByteReader): KvProblem {
  return { index: from.uint48(), code: from.byteString() as KvProblemCode, what: from.byteString() }
}

export function malformed(why: string): OvlError {
  return new OvlError("call_malformed", `cannot read a call of another server: ${why}`, {
    hint: "run the same version of ovl on all servers",
  })
}
