/** `token create`, `generate`, `ls` and `rm`. */
import { TOKEN_TTL_DEFAULT_MS, TTL_MAX_MS } from "../../../base/limits.ts"
import { listOf } from "../../../base/name-list.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../../../model/name-rule.ts"
import type { TokenSpec, TokenView } from "../../../model/nodes/node.ts"
import { isPresharedToken, tokenIdOf, tokenKind } from "../../../model/nodes/tokens.ts"
import { tokensFromFuture, warnOfClockSkew } from "../../clock-warnings.ts"
import { forEachName } from "../../for-each-name.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { accessOfTokens } from "../../remaining-access.ts"
import { warnOfUnusedTenant } from "../../tenant-option.ts"
import { usageError } from "../../usage-error.ts"
import { defineCommand } from "../../command.ts"
import { relativeTime } from "../../render/text.ts"
import { listCommand, referenceTo } from "../../resource-commands.ts"

const TOKENS = { plural: "tokens", kind: "token", task: "Nodes" } as const

export const tokenCreate = defineCommand({
  path: ["token", "create"],
  task: "Nodes",
  summary: "Create a token and print it",
  details:
    "It only joins nodes; with --access it only opens the API. It cannot be shown again, since the cluster stores only its hash.",
  examples: [
    { what: "Join a second host", line: 'ovl join 192.168.1.51 --token "$(ssh host-1 ovl token create)"' },
    { what: "For one node, within ten minutes", line: "ovl token create --ttl 10m --uses 1" },
    {
      what: "For a team that manages its own networks",
      line: "ovl token create --access write --tenant acme --name alice",
    },
    { what: "For a laptop that runs only their workloads", line: "ovl token create --limited --tenant acme" },
  ],
  options: {
    name: {
      kind: "text",
      value: "TEXT",
      variable: "OVL_TOKEN_CREATE_NAME",
      config: NO_CONFIG_KEY,
      description: "Whose it is or what it is for, as `ovl token ls` shows it",
    },
    role: {
      kind: "text",
      value: "ROLE",
      choices: ["client", "server"],
      default: "client",
      description: "Role of the nodes that join with it: client or server",
    },
    ttl: {
      kind: "duration",
      value: "DURATION",
      min: 1,
      max: TTL_MAX_MS,
      default: TOKEN_TTL_DEFAULT_MS,
      description: "Period of validity",
    },
    uses: { kind: "integer", value: "N", min: 1, description: "Number of nodes that can join with it (default: any)" },
    "join-only": {
      kind: "flag",
      variable: "OVL_TOKEN_CREATE_JOIN_ONLY",
      description: "For a join only, which is the default without --access",
    },
    access: {
      kind: "text",
      value: "ACCESS",
      choices: ["read", "write"],
      variable: "OVL_TOKEN_CREATE_ACCESS",
      description: "For the API only, to read or to write; no node joins with it",
    },
    limited: {
      kind: "flag",
      variable: "OVL_TOKEN_CREATE_LIMITED",
      description: "For a join only; the node runs workloads of its tenants and is no administrator",
    },
    tenant: {
      kind: "list",
      value: "NAME",
      format: "tenant",
      variable: "OVL_TOKEN_CREATE_TENANT",
      description: "With --access one tenant (default: all), with --limited one or more (default: default)",
    },
  },
  async run(context) {
    const { name, role, ttl, uses, access, limited, tenant } = context.options
    if (tenant.length > 1 && !limited)
      throw usageError("token_spec_invalid", "token create: several tenants need --limited", "give --tenant once")
    // With --access, ignore a --join-only that comes from a variable or the configuration file, which may set it for
    // all join tokens of a host.
    const isAsked = context.origins["join-only"] === "line" && context.options["join-only"]
    const client = await context.client()
    const created = await client.createToken({
      name,
      role: role === "server" ? "server" : "client",
      ttlMs: ttl,
      uses: uses ?? null,
      access: access as TokenSpec["access"],
      // A daemon of 0.6.0 does not add this by itself.
      joinOnly: isAsked || (!access && !limited) || undefined,
      ...(limited ? { tenants: tenant.length > 0 ? tenant : [DEFAULT_TENANT] } : { tenant: tenant[0] }),
    })
    const scope = limited ? "the tenant default" : "all tenants"
    const remedy = `if that is not meant: \`ovl token rm ${created.id}\`, and give --tenant with --access or --limited`
    warnOfUnusedTenant(context, `the token is for ${scope}`, remedy)
    context.makePrivate("stdout")
    context.writeResult(created, () => `${created.token}\n`)
    if (!context.settings.json) await warnOfClockSkew(context)
  },
})

export const tokenGenerate = defineCommand({
  path: ["token", "generate"],
  task: "Nodes",
  summary: "Print a token for a cluster that does not exist yet",
  details:
    "It needs no daemon and stores nothing. Give this preshared token to all hosts, with `ovl join SERVER --founder NAME`: one founds the cluster, and the others join it as servers or clients. A cluster that exists already does not accept it, and neither does the API.",
  examples: [
    { what: "For a cloud-init file", line: "ovl token generate" },
    { what: "For hosts that all boot within an hour", line: "ovl token generate --ttl 1h" },
  ],
  options: {
    ttl: {
      kind: "duration",
      value: "DURATION",
      variable: "OVL_TOKEN_GENERATE_TTL",
      min: 1,
      max: TTL_MAX_MS,
      default: TOKEN_TTL_DEFAULT_MS,
      description: "Period of validity, from now on",
    },
  },
  async run(context) {
    const { generatePresharedToken, parsePresharedToken } = await import("../../../transport/tls/preshared-token.ts")
    const { systemRandom } = await import("../../../linux/runtime/system-clock.ts")
    const token = generatePresharedToken(systemRandom, context.now() + context.options.ttl)
    const { id, expires } = parsePresharedToken(token)
    context.makePrivate("stdout")
    context.writeResult({ id, token, expires }, () => `${token}\n`)
  },
})

function tenantsText({ tenant, tenants }: TokenView): string {
  return tenant ?? tenants?.join(",") ?? ALL_TENANTS
}

/** At most this many nodes are named in one cell of the table. */
const NODES_SHOWN_MAX = 3

function creatorText({ createdBy }: TokenView): string {
  if (!createdBy) return "unknown"
  const caller = createdBy.token ? `token/${createdBy.token}` : createdBy.user
  return caller ? `${caller}@${createdBy.node}` : createdBy.node
}

function lastUseText({ lastUsed }: TokenView, nowMs: number): string {
  if (lastUsed === undefined) return "unknown"
  return lastUsed === null ? "never" : relativeTime(lastUsed, nowMs)
}

function nodesText({ nodes, nodesIncomplete }: TokenView): string {
  if (nodes?.length) return `${listOf(nodes, NODES_SHOWN_MAX)}${nodesIncomplete ? ", perhaps others" : ""}`
  return !nodes || nodesIncomplete ? "unknown" : "-"
}

export const tokenLs = listCommand(TOKENS, {
  summary: "List tokens, without their secrets",
  details:
    "The last use is recorded once an hour, so a token may have been used for an hour after it. NODES are those that joined with the token. What a server before 0.4.0 has not recorded is unknown.",
  examples: [
    { what: "All valid tokens", line: "ovl token ls" },
    { what: "Revoke all of them", line: "ovl token rm $(ovl token ls -q)" },
  ],
  columns: (tokens, nowMs) => ({
    ID: (token) => token.id,
    ROLE: tokenKind,
    TENANTS: tokens.some(({ tenant, tenants }) => tenant ?? tenants) && tenantsText,
    "USES LEFT": (token) => token.usesLeft ?? "any",
    EXPIRES: (token) => relativeTime(token.expires, nowMs),
    CREATED: (token) => relativeTime(token.created, nowMs),
    BY: creatorText,
    "LAST USED": (token) => lastUseText(token, nowMs),
    NODES: nodesText,
    NAME: tokens.some(({ name }) => name) && (({ name }) => name),
  }),
  word: ({ id }) => id,
  warn(context, tokens) {
    context.warnOf(tokensFromFuture(tokens, context.now()))
    return warnOfClockSkew(context)
  },
})

export const tokenRm = defineCommand({
  path: ["token", "rm"],
  task: "Nodes",
  summary: "Revoke tokens",
  details:
    "Waits for the live nodes, and names those that lack the removal. Nodes that have joined with a token stay in the cluster, and tokens that were created with it stay valid; both are listed.",
  examples: [
    { what: "One token", line: "ovl token rm 3f9c2a7e01bd" },
    { what: "A token that has leaked", line: 'ovl token rm "$LEAKED"' },
    { what: "All tokens", line: "ovl token rm $(ovl token ls -q)" },
  ],
  arguments: {
    names: {
      ...referenceTo(TOKENS, "many"),
      name: "ID",
      description: "A token's id, as `ovl token ls` shows it, or the token itself, of which only the id is sent",
    },
  },
  options: {},
  async run(context) {
    const client = await context.client()
    const remaining = (ids: readonly string[]) => accessOfTokens(client, ids)
    const { parsePresharedToken } = await import("../../../transport/tls/preshared-token.ts")
    const idOf = (name: string) => (isPresharedToken(name) ? parsePresharedToken(name).id : tokenIdOf(name))
    const ids = context.arguments.names.map(idOf)
    return forEachName(context, ids, (id) => client.remove("tokens", id), 1, { remaining })
  },
})
