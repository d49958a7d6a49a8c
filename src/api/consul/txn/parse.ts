/** Parses the body of `PUT /v1/txn` to verbs of the store, by Consul's rules. */
import { isProtectedKey, kvKey } from "../../../model/store/keys.ts"
import { onlyReads } from "../../../store/state/verbs.ts"
import type { KvVerb } from "../../../store/store.ts"
import { consulText } from "../../errors.ts"
import { parseUint64, toByteString } from "../decode.ts"
import { field, isObject, JsonNumber, type JsonObject, stringField } from "../json.ts"
import { refuseProtected } from "../kv/key.ts"

export interface TxnError {
  OpIndex: number
  What: string
}

export interface TxnLimits {
  kvPrefix: string
  valueMaxBytes: number
  operationsMax: number
}

export type Parsed = { verbs: KvVerb[] } | { errors: TxnError[] } | { refusal: Response }

/** Operations on Consul's service registry, which transactions do not support. */
const OTHER_KINDS = ["Node", "Service", "Check", "Session"]
const FIELDS = ["Verb", "Key", "Value", "Flags", "Index", "Session", "Namespace", "Partition"]
/** Parses a transaction's operations. Throws SyntaxError if the JSON does not have the expected structure. */
export function parseTxn(body: unknown, limits: TxnLimits): Parsed {
  if (body !== null && !Array.isArray(body)) throw new SyntaxError("the body is not a list")
  const operations: unknown[] = body ?? []
  if (operations.length > limits.operationsMax) {
    const count = `(${operations.length} > ${limits.operationsMax})`
    return { refusal: consulText(413, `Transaction contains too many operations ${count}`) }
  }
  const verbs: KvVerb[] = []
  const errors: TxnError[] = []
  for (const [index, operation] of operations.entries()) {
    if (!isObject(operation)) throw new SyntaxError(`operation ${index} is not an object`)
    const one = parseOperation(operation, limits)
    if (one instanceof Response) return { refusal: one }
    if (typeof one === "string") errors.push({ OpIndex: index, What: one })
    else verbs.push(one)
  }
  return errors.length > 0 ? { errors } : { verbs }
}

/** Returns the operation's verb, a text that says what is wrong with it, or the refusal of the whole transaction. */
function parseOperation(operation: JsonObject, limits: TxnLimits): KvVerb | string | Response {
  checkFields(operation, ["KV", ...OTHER_KINDS])
  const kv = field(operation, "KV")
  if (kv === undefined) {
    const other = OTHER_KINDS.find((kind) => field(operation, kind) !== undefined)
    return other ? `${other} operations are not served: use /v1/catalog/register` : "unknown operation type"
  }
  if (!isObject(kv)) throw new SyntaxError("KV is not an object")
  checkFields(kv, FIELDS)
  for (const name of ["Namespace", "Partition"])
    if (!["", "default"].includes(stringField(kv, name))) return `${name}s are a Consul Enterprise feature`
  const keyText = stringField(kv, "Key")
  const value = bytes(kv)
  if (value.length > limits.valueMaxBytes) {
    const size = `(${value.length} > ${limits.valueMaxBytes} bytes)`
    return consulText(413, `Value for key ${JSON.stringify(keyText)} is too large ${size}`)
  }
  const key = toByteString(keyText).replace(/^\/+/, "")
  const verb = makeVerb(stringField(kv, "Verb"), kv, { key: kvKey(key), value })
  const writes = typeof verb !== "string" && !onlyReads(verb)
  // Deleting a tree that contains the protected keys skips them; one inside them is refused like a single key.
  return (writes && isProtectedKey(limits.kvPrefix, key) && refuseProtected(limits.kvPrefix, key)) || verb
}

function makeVerb(verb: string, kv: JsonObject, { key, value }: { key: string; value: Uint8Array }): KvVerb | string {
  const flags = uint64(kv, "Flags")
  // Indexes above 2^53 do not exist, so rounding them does no harm.
  const index = Number(uint64(kv, "Index"))
  const session = stringField(kv, "Session")
  switch (verb) {
    case "set":
      return { verb, key, value, flags }
    case "cas":
      return { verb, key, value, flags, index }
    case "lock":
    case "unlock":
      return { verb, key, value, flags, session }
    case "delete":
    case "delete-tree":
    case "get":
    case "get-or-empty":
    case "get-tree":
    case "check-not-exists":
      return { verb, key }
    case "delete-cas":
    case "check-index":
      return { verb, key, index }
    case "check-session":
      return { verb, key, session }
    default:
      return `unknown KV operation: ${verb}`
  }
}

function checkFields(object: JsonObject, known: string[]): void {
  for (const name of Object.keys(object))
    if (!known.some((one) => one.toLowerCase() === name.toLowerCase()))
      throw new SyntaxError(`unknown field ${JSON.stringify(name)}`)
}

function uint64(object: JsonObject, name: string): bigint {
  const value = field(object, name)
  if (value === undefined) return 0n
  const parsed = value instanceof JsonNumber ? parseUint64(value.text) : { problem: "" }
  if ("problem" in parsed) throw new SyntaxError(`${name} is not an unsigned 64-bit number`)
  return parsed.value
}

/**
 * Matches the characters of base64. That the length is a multiple of four is checked separately, because a repeated
 * group would take seconds for a few megabytes.
 */
const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/

/** Decodes `Value` like Go's `base64.StdEncoding`, which ignores line ends. */
function bytes(kv: JsonObject): Uint8Array {
  const base64 = stringField(kv, "Value").replace(/[\r\n]/g, "")
  if (base64.length % 4 !== 0 || !BASE64.test(base64)) throw new SyntaxError("Value is not base64")
  return Buffer.from(base64, "base64")
}
