import { defineCommand } from "../../command.ts"
import { prefixOf } from "../../kv/checks.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { escapeControls } from "../../render/text.ts"

export const kvLs = defineCommand({
  path: ["kv", "ls"],
  task: "Keys and values",
  summary: "List keys like the entries of a directory",
  details:
    "Prints one full key per line; keys with a further / after the prefix are shown once, up to that /. For the next page of a long listing, pass the last name to --after.",
  examples: [
    { what: "The top level", line: "ovl kv ls" },
    { what: "All keys below config/", line: "ovl kv ls --recurse config/" },
    { what: "The second hundred", line: "ovl kv ls jobs/ --limit 100 --after jobs/0100" },
  ],
  arguments: {
    prefix: {
      name: "PREFIX",
      description: "Key prefix; end it with / to list a directory",
      optional: true,
      format: "key",
    },
  },
  options: {
    recurse: { kind: "flag", short: "r", description: "List all keys, not only one level" },
    limit: { kind: "integer", value: "N", min: 1, description: "Maximum number of names" },
    after: { kind: "text", value: "NAME", config: NO_CONFIG_KEY, description: "Start after this name", format: "key" },
  },
  async run(context) {
    const { recurse, limit, after } = context.options
    const { kv } = await context.client()
    const names = await kv.keys(prefixOf(context.arguments.prefix), { separator: recurse ? "" : "/", limit, after })
    context.writeResult(names, () => names.map((name) => `${escapeControls(name)}\n`).join(""))
  },
})
