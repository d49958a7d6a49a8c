/**
 * Entries of the key-value store as text and as JSON. The format of `kv export` and `kv import` is Consul's: a JSON
 * array of `{"key","flags","value"}` with the value in base64.
 */
import { OvlError } from "../../base/errors.ts"
import { STORE_VALUE_MAX_BYTES } from "../../base/limits.ts"
import { decodeTextFile } from "../../base/text-file.ts"
import type { KvEntry, KvWrite } from "../../client/kv.ts"
import { exactNumber, parseExact } from "../../client/kv-json.ts"
import { strictJson } from "../../model/file/json-text.ts"
import { type Option, NO_CONFIG_KEY } from "../option.ts"
import { checkStoredKey, prefixOf, UINT64_MAX } from "./checks.ts"
import { textFromBytes } from "../../base/byte-text.ts"
import { alignedFacts, escapeControls, escapeLines } from "../render/text.ts"

export function base64(value: Uint8Array): string {
  return Buffer.from(value).toString("base64")
}

/** JSON form of an entry. The first three fields are those of `kv export`. */
export function entryDocument(entry: KvEntry): object {
  return {
    key: entry.key,
    flags: exactNumber(entry.flags),
    value: base64(entry.value),
    createIndex: entry.createIndex,
    modifyIndex: entry.modifyIndex,
    lockIndex: entry.lockIndex,
    session: entry.session,
  }
}

/** The value as one line of text, safe for a terminal. */
export function valueLine(value: Uint8Array): string {
  return escapeControls(textFromBytes(value))
}

/** Formats the value for a terminal: keeps line breaks and escapes other control characters. */
export function valueLines(value: Uint8Array): string {
  return escapeLines(textFromBytes(value))
}

/** The output of --detailed: a line per field. */
export function entryFacts(entry: KvEntry, asBase64: boolean): string {
  return alignedFacts([
    ["CreateIndex", String(entry.createIndex)],
    ["Flags", String(entry.flags)],
    ["Key", escapeControls(entry.key)],
    ["LockIndex", String(entry.lockIndex)],
    ["ModifyIndex", String(entry.modifyIndex)],
    ["Session", entry.session ?? "-"],
    ["Value", asBase64 ? base64(entry.value) : valueLine(entry.value)],
  ])
}

export async function* exportItems(entries: AsyncIterable<KvEntry>): AsyncGenerator<object> {
  for await (const { key, flags, value } of entries) yield { key, flags: exactNumber(flags), value: base64(value) }
}

export const EXCLUDE_OPTION = {
  kind: "list",
  value: "PREFIX",
  config: NO_CONFIG_KEY,
  description: "Leave out keys with this prefix",
  format: "key",
} as const satisfies Option

/** Whether the key has one of the prefixes of --exclude. */
export function isExcluded(key: string, prefixes: readonly string[]): boolean {
  return prefixes.some((prefix) => key.startsWith(prefixOf(prefix)))
}

/**
 * Parses the JSON of `kv export` into writes, and prepends `prefix` to each key. `source` names the input in error
 * messages. Errors: import_invalid (usage), with the number of the entry, from 1.
 */
export function parseImport(bytes: Uint8Array, source: string, prefix: string): KvWrite[] {
  const list = parse(bytes, source)
  if (!Array.isArray(list)) throw invalid(source, "it is not an array", "`ovl kv export` writes the expected format")
  const keys = new Set<string>()
  return list.map((item: unknown, at) => {
    const entry = parseEntry(item, prefix, (why) => invalid(`entry ${at + 1} of ${source}`, why, "nothing was written"))
    if (keys.has(entry.key))
      throw invalid(`entry ${at + 1} of ${source}`, `the key ${entry.key} appears twice`, "nothing was written")
    keys.add(entry.key)
    return entry
  })
}

function parse(bytes: Uint8Array, source: string): unknown {
  const text = decodeTextFile(source, bytes)
  try {
    return parseExact(text, "flags")
  } catch (thrown) {
    if (!(thrown instanceof SyntaxError)) throw thrown
  }
  const json = strictJson(text)
  if (typeof json === "string") return parseExact(json, "flags")
  const why = `it is not JSON: line ${json.line}, column ${json.column}: ${json.why}`
  throw invalid(source, why, "`ovl kv export` writes the expected format")
}

const FIELDS = ["key", "flags", "value", "namespace", "partition"]
/** Consul Enterprise adds these fields. Ovl has no namespaces and partitions, so only the default ones can be imported. */
const DEFAULT_ONLY = ["namespace", "partition"]

function parseEntry(item: unknown, prefix: string, refuse: (why: string) => OvlError): KvWrite {
  if (typeof item !== "object" || item === null || Array.isArray(item)) throw refuse("it is not an object")
  const unknown = Object.keys(item).find((name) => !FIELDS.includes(name))
  if (unknown !== undefined) throw refuse(`it has an unknown field ${JSON.stringify(unknown)}`)
  const fields = item as Record<string, unknown>
  const other = DEFAULT_ONLY.find((name) => !["", "default", undefined].includes(fields[name] as string | undefined))
  if (other !== undefined) throw refuse(`its ${other} is ${JSON.stringify(fields[other])}, and ovl has only "default"`)
  const { key, flags = 0n, value } = fields
  if (typeof key !== "string" || prefixOf(key) === "") throw refuse("its key is not a text, or empty")
  const fullKey = prefix + prefixOf(key)
  try {
    checkStoredKey(fullKey)
  } catch (thrown) {
    throw refuse((thrown as OvlError).message)
  }
  if (typeof flags !== "bigint" || flags < 0n || flags > UINT64_MAX)
    throw refuse(`its flags are not a whole number from 0 to ${UINT64_MAX}`)
  if (typeof value !== "string") throw refuse("its value is not a text")
  const decoded = Buffer.from(value, "base64")
  if (base64(decoded) !== value) throw refuse("its value is not base64")
  if (decoded.length > STORE_VALUE_MAX_BYTES)
    throw refuse(`its value has ${decoded.length} bytes, more than ${STORE_VALUE_MAX_BYTES}`)
  return { key: fullKey, flags, value: decoded }
}

function invalid(what: string, why: string, hint: string): OvlError {
  return new OvlError("import_invalid", `cannot import ${what}: ${why}`, { hint })
}
