import { jsonText } from "../../../base/terminal-controls.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { keyOf, prefixOf } from "../../kv/checks.ts"
import { entryDocument, valueLine } from "../../kv/formats.ts"
import { type Change, watchKeys } from "../../kv/watch.ts"
import { truncate, escapeControls } from "../../render/text.ts"

export const kvWatch = defineCommand({
  path: ["kv", "watch"],
  task: "Keys and values",
  summary: "Show changes of a key, or of all keys with a prefix",
  details:
    "Prints a line per change: index, put or delete, key, value; with --json a document per line. With CMD, runs it for each change, one at a time, with the value on standard input and OVL_KV_ACTION, OVL_KV_KEY, OVL_KV_INDEX and OVL_KV_FLAGS in the environment. Of several quick changes of a key, only the last is reported. Waits while no daemon answers, then continues from the last index.",
  isStream: true,
  examples: [
    { what: "All keys below config/", line: "ovl kv watch --recurse config/" },
    {
      what: "Keep a file up to date",
      line: "ovl kv watch --initial config/web/cert -- install /dev/stdin /etc/web.pem",
    },
  ],
  arguments: {
    key: { name: "KEY", description: "A key; with --recurse a prefix, / for all keys", format: "key" },
    command: { name: "CMD", description: "Command to run for each change", optional: true, takes: "command" },
  },
  options: {
    recurse: { kind: "flag", short: "r", description: "Watch all keys with this prefix" },
    initial: { kind: "flag", description: "Report existing keys first" },
  },
  async run(context) {
    const { recurse, initial } = context.options
    const { command } = context.arguments
    const key = recurse ? prefixOf(context.arguments.key) : keyOf(context.arguments.key)
    if (command.length > 0 && context.settings.json)
      context.warnIgnored(["json"], "CMD gets the changes, and nothing is printed")
    const { kv } = await context.client()
    const changes = watchKeys(kv, key, {
      recurse,
      initial,
      onLost: (error) => context.notice(`waiting: ${error.message}`),
      onBack: () => context.notice("connected again"),
      sleep: context.sleep,
    })
    for await (const change of changes) {
      if (command.length > 0) await runFor(context, change, command)
      else if (context.settings.json) context.writeLine(jsonText(changeDocument(change)))
      else context.writeLine(changeLine(change, context.io.stdoutIsTerminal ? context.io.stdoutColumns : null))
    }
  },
})

function actionOf({ entry }: Change): string {
  return entry ? "put" : "delete"
}

function changeDocument(change: Change): object {
  const { index, key, entry } = change
  return { index, action: actionOf(change), ...(entry ? entryDocument(entry) : { key }) }
}

function changeLine(change: Change, columns: number | null): string {
  const { index, key, entry } = change
  const line = [index, actionOf(change), escapeControls(key), ...(entry ? [valueLine(entry.value)] : [])].join(" ")
  return columns === null ? line : truncate(line, columns)
}

async function runFor(context: BaseContext, change: Change, command: readonly string[]): Promise<void> {
  const { index, key, entry } = change
  const status = await context.io.runProgram(command, entry?.value ?? new Uint8Array(), {
    OVL_KV_ACTION: actionOf(change),
    OVL_KV_KEY: key,
    OVL_KV_INDEX: String(index),
    OVL_KV_FLAGS: String(entry?.flags ?? 0),
  })
  if (status !== 0) context.notice(`${command[0]} for ${key}: exit status ${status}`)
}
