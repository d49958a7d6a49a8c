import type { KvEntry } from "../../../client/kv.ts"
import { defineCommand } from "../../command.ts"
import { prefixOf } from "../../kv/checks.ts"
import { EXCLUDE_OPTION, exportItems, isExcluded } from "../../kv/formats.ts"

export const kvExport = defineCommand({
  path: ["kv", "export"],
  task: "Keys and values",
  summary: "Print keys with flags and values as JSON, for `ovl kv import`",
  details:
    "The format is that of `consul kv export`, with values in base64. A byte of a key that is not UTF-8 is written as an escape from \\udc80 to \\udcff, which only `ovl kv import` restores; a warning names such keys.",
  examples: [
    { what: "All keys below config/", line: "ovl kv export config/ > config.json" },
    {
      what: "All keys except the records of networks",
      line: "ovl kv export --exclude ovl/docker/network/ > keys.json",
    },
    { what: "From one cluster to another", line: "ovl kv export config/ | ssh other ovl kv import" },
  ],
  arguments: {
    prefix: { name: "PREFIX", description: "Prefix of the keys (default: all keys)", optional: true, format: "key" },
  },
  options: { exclude: EXCLUDE_OPTION },
  async run(context) {
    const { exclude } = context.options
    const { kv } = await context.client()
    async function* checked(): AsyncGenerator<KvEntry> {
      for await (const entry of kv.entries(prefixOf(context.arguments.prefix))) {
        if (isExcluded(entry.key, exclude)) continue
        if (!entry.key.isWellFormed()) context.warn(`key ${entry.key} is not UTF-8: only \`ovl kv import\` restores it`)
        yield entry
      }
    }
    context.makePrivate("stdout")
    await context.writeJsonItems(exportItems(checked()))
  },
})
