/** The commands `tenant create`, `ls`, `inspect`, `update` and `rm`. */
import { OvlError } from "../../../base/errors.ts"
import type { Quotas } from "../../../model/tenants/tenant.ts"
import { formatMemory, parseSize } from "../../../model/workloads/workload-options.ts"
import { defineCommand } from "../../command.ts"
import { DRY_RUN_OPTION } from "../../ended-objects.ts"
import type { OptionValues } from "../../option.ts"
import { relativeTime } from "../../render/text.ts"
import { inspectCommand, listCommand, referenceTo } from "../../resource-commands.ts"

const TENANTS = { plural: "tenants", kind: "tenant", task: "Networks" } as const

function quotaOptions(verb: "CREATE" | "UPDATE") {
  const count = { kind: "text", value: "N", format: "quota" } as const
  return {
    "max-networks": { ...count, description: "Most networks of the tenant, or none" },
    "max-endpoints": { ...count, description: "Most endpoints on all its networks, or none" },
    "max-services": {
      ...count,
      variable: `OVL_TENANT_${verb}_MAX_SERVICES`,
      description: "Most services on all its networks, or none",
    },
    "max-kv-bytes": {
      kind: "text",
      value: "SIZE",
      format: "size quota",
      variable: `OVL_TENANT_${verb}_MAX_KV_BYTES`,
      description: "Most bytes of the names and values of its keys, such as 10m, or none",
    },
  } as const
}

function quotasOf(options: OptionValues<ReturnType<typeof quotaOptions>>): Quotas {
  const quota = (text: string | undefined) =>
    text === undefined ? undefined : text === "none" ? null : parseSize(text)
  return {
    maxNetworks: quota(options["max-networks"]),
    maxEndpoints: quota(options["max-endpoints"]),
    maxServices: quota(options["max-services"]),
    maxKvBytes: quota(options["max-kv-bytes"]),
  }
}

export const tenantCreate = defineCommand({
  path: ["tenant", "create"],
  task: "Networks",
  summary: "Create a tenant, with names and keys of its own",
  details: "A tenant owns networks with all that is on them, and the keys below tenants/NAME/.",
  examples: [
    { what: "Without quotas", line: "ovl tenant create acme" },
    { what: "For a student", line: "ovl tenant create s17 --max-networks 3 --max-endpoints 20 --max-kv-bytes 10m" },
  ],
  options: quotaOptions("CREATE"),
  arguments: { name: { name: "NAME", description: "The tenant's name, without a dot", format: "new tenant" } },
  async run(context) {
    const client = await context.client()
    const tenant = await client.create("tenants", { name: context.arguments.name, ...quotasOf(context.options) })
    context.writeResult(tenant, () => `${tenant.name}\n`)
  },
})

export const tenantUpdate = defineCommand({
  path: ["tenant", "update"],
  task: "Networks",
  summary: "Change the quotas of a tenant",
  details: "A quota below what the tenant has removes nothing; it only refuses more.",
  examples: [
    { what: "Raise a quota", line: "ovl tenant update s17 --max-endpoints 50" },
    { what: "Remove one", line: "ovl tenant update s17 --max-networks none" },
  ],
  options: quotaOptions("UPDATE"),
  arguments: { name: referenceTo(TENANTS, "one") },
  async run(context) {
    const quotas = quotasOf(context.options)
    if (Object.values(quotas).every((quota) => quota === undefined))
      throw new OvlError("option_missing", "tenant update: a quota such as --max-networks is required", {
        hint: "see `ovl tenant update --help`",
      })
    const tenant = await (await context.client()).updateTenant(context.arguments.name, quotas)
    context.writeResult(tenant, () => `${tenant.name}\n`)
  },
})

/** Formats a count with its quota, as in `3 of 10`. The count is missing if no server has made it. */
function usage(
  count: number | undefined,
  max: number | null = null,
  format: (value: number) => string = String,
): string {
  const used = count === undefined ? "-" : format(count)
  return max === null ? used : `${used} of ${format(max)}`
}

export const tenantLs = listCommand(TENANTS, {
  summary: "List tenants, with their quotas and what they have",
  examples: [
    { what: "All tenants", line: "ovl tenant ls" },
    { what: "Only their names", line: "ovl tenant ls -q" },
  ],
  columns: (_, nowMs) => ({
    NAME: ({ name }) => name,
    NETWORKS: ({ networks, maxNetworks }) => usage(networks, maxNetworks),
    ENDPOINTS: ({ endpoints, maxEndpoints }) => usage(endpoints, maxEndpoints),
    SERVICES: ({ services, maxServices }) => usage(services, maxServices),
    RULES: ({ rules }) => usage(rules),
    ROUTES: ({ routes }) => usage(routes),
    KEYS: ({ keys }) => usage(keys),
    "KV BYTES": ({ kvBytes, maxKvBytes }) => usage(kvBytes, maxKvBytes, formatMemory),
    SESSIONS: ({ sessions }) => usage(sessions),
    CREATED: ({ created }) => (created === null ? "-" : relativeTime(created, nowMs)),
  }),
  word: ({ name }) => name,
})

export const tenantInspect = inspectCommand(TENANTS, {
  summary: "Show a tenant as JSON",
  examples: [
    { what: "One tenant", line: "ovl tenant inspect acme" },
    { what: "What belongs to no other", line: "ovl tenant inspect default" },
  ],
})

export const tenantRm = defineCommand({
  path: ["tenant", "rm"],
  task: "Networks",
  summary: "Remove tenants, and revoke their tokens",
  details:
    "Refused while a tenant has a network or a key, or a node is limited to it, unless --force is given. Returns when the live nodes have removed its workloads, and names the other nodes. Repeat the command if it was interrupted.",
  examples: [
    { what: "Two that own nothing", line: "ovl tenant rm s17 s18" },
    { what: "Show what would be lost", line: "ovl tenant rm acme --force --dry-run" },
    { what: "With all that it has", line: "ovl tenant rm acme --force" },
  ],
  arguments: { names: referenceTo(TENANTS, "many") },
  options: {
    force: {
      kind: "flag",
      short: "f",
      commandLineOnly: true,
      description: "Also remove its networks with all that is on them and its keys, and take it from limited nodes",
    },
    "dry-run": { ...DRY_RUN_OPTION, variable: "OVL_TENANT_RM_DRY_RUN" },
  },
  async run(context) {
    const { removeTenants } = await import("../../removed-tenants.ts")
    const { force, "dry-run": dryRun } = context.options
    return removeTenants(context, context.arguments.names, { force, dryRun })
  },
})
