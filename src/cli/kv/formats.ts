/**
 * Entries of the key-value store as text and as JSON. The format of `kv export` and `kv import` is Consul's: a JSON
 * array of `{"key","flags","value"}` with the value in base64.
 */
import type { KvEntry } from "../../client/kv.ts"
import { exactNumber } from "../../client/kv-json.ts"
import { type Option, NO_CONFIG_KEY } from "../option.ts"
import { prefixOf } from "./checks.ts"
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
