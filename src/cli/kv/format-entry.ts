/** Formats entries of the key-value store as JSON and as text. */
import { textFromBytes } from "../../base/byte-text.ts"
import type { KvEntry } from "../../client/kv.ts"
import { exactNumber } from "../../client/kv-json.ts"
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
