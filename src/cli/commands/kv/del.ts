import { defineCommand } from "../../command.ts"
import { consentOption, requireConsent } from "../../consent.ts"
import { casIndex, keyOf, prefixOf } from "../../kv/checks.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { usageError } from "../../usage-error.ts"
import { casFailed } from "./put.ts"

const LISTED_KEYS_MAX = 50

export const kvDel = defineCommand({
  path: ["kv", "del"],
  task: "Keys and values",
  summary: "Delete a key, or all keys with a prefix",
  details:
    "Deleting a missing key is not an error. A prefix is plain text: config matches configuration too. ovl's own read-only keys stay. Before it deletes all keys, the command asks; a script needs --yes.",
  examples: [
    { what: "One key", line: "ovl kv del config/web/port" },
    { what: "All keys below config/", line: "ovl kv del --recurse config/" },
  ],
  arguments: {
    key: { name: "KEY", description: "A key; with --recurse a prefix, / for all keys", format: "key" },
  },
  options: {
    recurse: { kind: "flag", short: "r", config: NO_CONFIG_KEY, description: "Delete all keys with this prefix" },
    yes: consentOption("OVL_KV_DEL_YES", "Do not ask before --recurse / deletes all keys"),
    cas: {
      kind: "flag",
      config: NO_CONFIG_KEY,
      description: "Delete only if the key's ModifyIndex equals --modify-index",
    },
    "modify-index": {
      kind: "text",
      value: "N",
      config: NO_CONFIG_KEY,
      description: "The key's ModifyIndex",
      format: "uint64",
    },
  },
  async run(context) {
    const { recurse } = context.options
    const cas = casIndex("kv del", context.options.cas, context.options["modify-index"])
    if (recurse && cas !== undefined)
      throw usageError("recurse_and_cas", "kv del: --recurse and --cas: only one can be used", "leave one of them out")
    const key = recurse ? prefixOf(context.arguments.key) : keyOf(context.arguments.key)
    const { kv } = await context.client()
    if (recurse && key === "" && !context.options.yes) {
      const keys = await kv.keys("", { separator: "/", limit: LISTED_KEYS_MAX })
      const objects = keys.map((each) => (each.endsWith("/") ? `the keys below ${each}` : `key ${each}`))
      if (keys.length === LISTED_KEYS_MAX) objects.push("all further keys")
      const effect = "deletes all keys; if the prefix comes from a variable, check that it is set"
      requireConsent(context, {
        reason: "an empty prefix matches all keys but ovl's own read-only ones",
        objects,
        option: "--yes",
        effect,
      })
    }
    if (!(await kv.delete(key, { recurse, cas }))) throw casFailed(`kv del ${key}`, key)
    context.writeOutcome(
      { key, recurse, deleted: true },
      recurse ? `deleted all keys with the prefix ${key || "/"}` : `deleted ${key}`,
    )
  },
})
