/** `tenant create`, `ls`, `inspect`, `update` and `rm`. */
import { OvlError } from "../../base/errors.ts"
import type { Quotas } from "../../model/tenant.ts"
import { defineCommand } from "../command.ts"
import type { OptionValues } from "../option.ts"
import { relativeTime } from "../render/text.ts"
import { inspectCommand, listCommand, referenceTo, removeCommand } from "../resource-commands.ts"

const TENANTS = { plural: "tenants", kind: "tenant", task: "Networks" } as const

const QUOTA_OPTIONS = {
  "max-networks": { kind: "text", value: "N", format: "quota", description: "Most networks of the tenant, or none" },
  "max-endpoints": {
    kind: "text",
    value: "N",
    format: "quota",
    description: "Most endpoints on all its networks, or none",
  },
} as const

function quotasOf(options: OptionValues<typeof QUOTA_OPTIONS>): Quotas {
  const quota = (text: string | undefined) => (text === undefined ? undefined : text === "none" ? null : Number(text))
  return { maxNetworks: quota(options["max-networks"]), maxEndpoints: quota(options["max-endpoints"]) }
}

export const tenantCreate = defineCommand({
  path: ["tenant", "create"],
  task: "Networks",
  summary: "Create a tenant, with names and keys of its own",
  details: "A tenant owns networks with all that is on them, and the keys below tenants/NAME/.",
  examples: [
    { what: "Without quotas", line: "ovl tenant create acme" },
    { what: "For a student", line: "ovl tenant create s17 --max-networks 3 --max-endpoints 20" },
  ],
  options: QUOTA_OPTIONS,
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
  options: QUOTA_OPTIONS,
  arguments: { name: referenceTo(TENANTS, "one") },
  async run(context) {
    const quotas = quotasOf(context.options)
    if (Object.values(quotas).every((quota) => quota === undefined))
      throw new OvlError("option_missing", "tenant update: --max-networks or --max-endpoints is required", {
        hint: "see `ovl tenant update --help`",
      })
    const tenant = await (await context.client()).updateTenant(context.arguments.name, quotas)
    context.writeResult(tenant, () => `${tenant.name}\n`)
  },
})

const usage = (count: number, max: number | null) => (max === null ? `${count}` : `${count} of ${max}`)

export const tenantLs = listCommand(TENANTS, {
  summary: "List tenants, with their quotas and what they have",
  examples: [
    { what: "All tenants", line: "ovl tenant ls" },
    { what: "Only their names", line: "ovl tenant ls -q" },
  ],
  columns: (_, nowMs) => [
    { title: "NAME", text: ({ name }) => name },
    { title: "NETWORKS", text: ({ networks, maxNetworks }) => usage(networks, maxNetworks) },
    { title: "ENDPOINTS", text: ({ endpoints, maxEndpoints }) => usage(endpoints, maxEndpoints) },
    { title: "CREATED", text: ({ created }) => (created === null ? "-" : relativeTime(created, nowMs)) },
  ],
  word: ({ name }) => name,
})

export const tenantInspect = inspectCommand(TENANTS, {
  summary: "Show a tenant as JSON",
  examples: [
    { what: "One tenant", line: "ovl tenant inspect acme" },
    { what: "What belongs to no other", line: "ovl tenant inspect default" },
  ],
})

export const tenantRm = removeCommand(TENANTS, {
  summary: "Remove tenants that own nothing, and revoke their tokens",
  examples: [
    { what: "One tenant", line: "ovl tenant rm acme" },
    { what: "Several", line: "ovl tenant rm s17 s18" },
  ],
})
