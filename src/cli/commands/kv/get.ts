import { bytesFromText } from "../../../base/byte-text.ts"
import { OvlError } from "../../../base/errors.ts"
import type { KvClient, KvEntry } from "../../../client/kv.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { keyOf, prefixOf } from "../../kv/checks.ts"
import { base64, entryDocument, entryFacts, valueLine, valueLines } from "../../kv/formats.ts"
import { escapeControls } from "../../render/text.ts"
import { usageError } from "../../usage-error.ts"

export const kvGet = defineCommand({
  path: ["kv", "get"],
  task: "Keys and values",
  summary: "Print the value of a key, or all keys with a prefix",
  details:
    "Writes the value unchanged to a pipe or a file. On a terminal, control characters are escaped and a line end is added; --raw prints the bytes there too. Exits 3 if the key does not exist. --json prints values in base64.",
  examples: [
    { what: "A value, into a file", line: "ovl kv get config/web/cert > cert.pem" },
    { what: "With flags and indexes", line: "ovl kv get config/web/port --detailed" },
    { what: "All keys below config/ with their values", line: "ovl kv get --recurse config/" },
  ],
  arguments: {
    key: { name: "KEY", description: "A key; with --recurse or --keys a prefix, / for all keys", format: "key" },
  },
  options: {
    raw: { kind: "flag", description: "Print the bytes unchanged, on a terminal too" },
    detailed: { kind: "flag", description: "Print flags, indexes and session too" },
    recurse: { kind: "flag", description: "Print all keys with this prefix, as KEY:VALUE lines" },
    keys: { kind: "flag", description: "Print only the names of keys with this prefix" },
    separator: { kind: "text", value: "TEXT", default: "/", description: "With --keys: cut names after this text" },
    base64: { kind: "flag", description: "Print values in base64" },
  },
  async run(context) {
    const { options, settings } = context
    const { raw, detailed, recurse, keys } = options
    if (raw && (detailed || recurse || keys || options.base64 || settings.json))
      throw usageError(
        "raw_and_more",
        "kv get: --raw cannot be combined with other output options",
        "leave out the others",
      )
    if (keys && (detailed || options.base64))
      throw usageError("keys_and_values", "kv get: --keys shows no values", "leave out --detailed and --base64")
    if (context.origins.separator === "line" && !keys)
      throw usageError("separator_without_keys", "kv get: --separator requires --keys", "add --keys")
    if (recurse) context.warnIgnored(["separator"], "--recurse lists whole names")
    const { kv } = await context.client()
    if (keys) return showKeys(context, kv, recurse ? "" : options.separator)
    if (recurse) return showBelow(context, kv)
    return showOne(context, kv)
  },
})

type GetContext = BaseContext & {
  arguments: { key: string }
  options: { raw: boolean; detailed: boolean; base64: boolean }
}

async function showKeys(context: GetContext, kv: KvClient, separator: string): Promise<void> {
  const names = await kv.keys(prefixOf(context.arguments.key), { separator })
  const shown = context.io.stdoutIsTerminal ? names.map(escapeControls) : names
  if (context.settings.json) context.writeJson(names)
  else context.write(bytesFromText(shown.map((name) => `${name}\n`).join("")))
}

async function showBelow(context: GetContext, kv: KvClient): Promise<void> {
  const { detailed, base64: asBase64 } = context.options
  const entries = kv.entries(prefixOf(context.arguments.key))
  if (context.settings.json) {
    await context.writeJsonItems(documents(entries))
    return
  }
  let separator = ""
  await context.writeTexts(entries, (entry) => {
    if (!detailed) return entryLine(entry, asBase64, context.io.stdoutIsTerminal)
    const text = `${separator}${entryFacts(entry, asBase64)}`
    separator = "\n"
    return text
  })
}

async function* documents(entries: AsyncIterable<KvEntry>): AsyncGenerator<object> {
  for await (const entry of entries) yield entryDocument(entry)
}

/** Formats `KEY:VALUE`. The value is raw bytes, except on a terminal. */
function entryLine({ key, value }: KvEntry, asBase64: boolean, onTerminal: boolean): string | Uint8Array {
  if (asBase64) return bytesFromText(`${onTerminal ? escapeControls(key) : key}:${base64(value)}\n`)
  if (onTerminal) return `${escapeControls(key)}:${valueLine(value)}\n`
  return Buffer.concat([bytesFromText(`${key}:`), value, Buffer.from("\n")])
}

async function showOne(context: GetContext, kv: KvClient): Promise<void> {
  const { raw, detailed, base64: asBase64 } = context.options
  const key = keyOf(context.arguments.key)
  const { entry } = await kv.get(key)
  if (!entry)
    throw new OvlError("key_not_found", `kv get ${key}: there is no such key`, { hint: "`ovl kv ls` lists the keys" })
  context.writeResult(entryDocument(entry), () => {
    if (detailed) return entryFacts(entry, asBase64)
    if (asBase64) return `${base64(entry.value)}\n`
    if (context.io.stdoutIsTerminal && !raw) return `${valueLines(entry.value)}\n`
    context.write(entry.value)
    return ""
  })
}
