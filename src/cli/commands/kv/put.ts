import { bytesFromText } from "../../../base/byte-text.ts"
import { OvlError } from "../../../base/errors.ts"
import { STORE_VALUE_MAX_BYTES } from "../../../base/limits.ts"
import { plural } from "../../../base/name-list.ts"
import { shellWord } from "../../../base/shell-word.ts"
import type { KvCondition } from "../../../client/kv.ts"
import { defineCommand } from "../../command.ts"
import { readInput } from "../../io/read-input.ts"
import type { Io } from "../../io/io.ts"
import { casIndex, keyOf } from "../../kv/checks.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { optionMissing, usageError } from "../../usage-error.ts"

export const kvPut = defineCommand({
  path: ["kv", "put"],
  task: "Keys and values",
  summary: "Set a key",
  details:
    "Without VALUE, the value is empty. Writing the same value again does not wake watchers. Exits 4 and writes nothing if the index does not match --cas, or if the lock is held by another session.",
  examples: [
    { what: "A text", line: "ovl kv put config/web/port 8080" },
    { what: "The content of a file", line: "ovl kv put config/web/cert @cert.pem" },
    { what: "The output of a program", line: "date | ovl kv put last-run -" },
    { what: "Only if the key does not exist", line: "ovl kv put jobs/7/owner me --cas --modify-index 0" },
  ],
  arguments: {
    key: { name: "KEY", description: "The key", format: "key" },
    value: {
      name: "VALUE",
      description: "The value; - reads standard input, @FILE a file",
      optional: true,
      bytes: true,
    },
  },
  options: {
    flags: {
      kind: "text",
      value: "N",
      description: "Number from 0 to 2^64-1, stored with the key (default: 0)",
      format: "uint64",
    },
    base64: { kind: "flag", description: "VALUE is base64: decode it before writing" },
    cas: { kind: "flag", description: "Write only if the key's ModifyIndex equals --modify-index" },
    "modify-index": {
      kind: "text",
      value: "N",
      config: NO_CONFIG_KEY,
      description: "The key's ModifyIndex; 0 for a key that does not exist",
      format: "uint64",
    },
    acquire: { kind: "flag", description: "Lock the key for --session" },
    release: { kind: "flag", description: "Release the lock of --session" },
    session: {
      kind: "text",
      value: "ID",
      config: NO_CONFIG_KEY,
      description: "Id of a session from PUT /v1/session/create",
    },
  },
  async run(context) {
    const { options } = context
    const key = keyOf(context.arguments.key)
    const condition = conditionOf(options)
    const value = valueGiven(context.io, context.arguments.value ?? "", options.base64)
    const { kv } = await context.client()
    const write = { key, value, flags: BigInt(options.flags ?? 0) }
    if (!(await kv.put(write, condition))) throw refusal(key, condition)
    context.writeOutcome({ key, written: true }, `wrote ${key} (${plural(value.length, "byte")})`)
  },
})

interface PutOptions {
  cas: boolean
  "modify-index": string | undefined
  acquire: boolean
  release: boolean
  session: string | undefined
}

function conditionOf(options: PutOptions): KvCondition {
  const { acquire, release, session } = options
  const cas = casIndex("kv put", options.cas, options["modify-index"])
  if ([options.cas, acquire, release].filter((each) => each).length > 1)
    throw usageError(
      "conditions_conflict",
      "kv put: of --cas, --acquire and --release only one can be used",
      "leave out the others",
    )
  if (!acquire && !release) {
    if (session === undefined) return { cas }
    throw usageError("session_unused", "kv put: --session requires --acquire or --release", "add one of them")
  }
  if (session === undefined)
    throw optionMissing("kv put", "--session", "name the session that locks the key: --session ID")
  return acquire ? { acquire: session } : { release: session }
}

function valueGiven(io: Io, text: string, isBase64: boolean): Uint8Array {
  const value = bytesOf(io, text)
  const decoded = isBase64 ? fromBase64(new TextDecoder().decode(value)) : value
  // Only the store's fixed limit is checked here. The daemon checks its own --kv-max-value.
  if (decoded.length <= STORE_VALUE_MAX_BYTES) return decoded
  throw new OvlError(
    "value_too_large",
    `kv put: the value has ${decoded.length} bytes, more than ${STORE_VALUE_MAX_BYTES}`,
    { hint: "divide it among several keys" },
  )
}

function bytesOf(io: Io, text: string): Uint8Array {
  // Read enough for the largest value in base64, so that an oversized value can be reported with its size.
  const maxBytes = 2 * STORE_VALUE_MAX_BYTES
  if (text === "-") return readInput(io, text, maxBytes, "a value")
  if (text.startsWith("@")) return readInput(io, text.slice(1), maxBytes, "a value")
  return bytesFromText(text)
}

function fromBase64(text: string): Uint8Array {
  const digits = text.replace(/\s/g, "")
  const bytes = Buffer.from(digits, "base64")
  if (bytes.toString("base64") === digits) return bytes
  throw usageError("base64_invalid", "kv put: the value is not base64", "leave out --base64 to write it as it is")
}

function refusal(key: string, condition: KvCondition): OvlError {
  if (condition.acquire !== undefined)
    return new OvlError("lock_not_acquired", `kv put ${key}: locked by another session, or in its lock-delay`, {
      hint: `\`ovl kv get ${shellWord(key)} --detailed\` shows the session`,
    })
  if (condition.release !== undefined)
    return new OvlError("lock_not_held", `kv put ${key}: not locked by session ${condition.release}`, {
      hint: `\`ovl kv get ${shellWord(key)} --detailed\` shows the session that holds the lock`,
    })
  return casFailed(`kv put ${key}`, key)
}

export function casFailed(what: string, key: string): OvlError {
  return new OvlError("cas_failed", `${what}: its ModifyIndex has changed`, {
    hint: `\`ovl kv get ${shellWord(key)} --detailed\` shows it`,
  })
}
