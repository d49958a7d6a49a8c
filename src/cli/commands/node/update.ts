/** The commands `node update` and `drain`. */
import { plural } from "../../../base/name-list.ts"
import { defineCommand } from "../../command.ts"
import { accessOfNodes } from "../../remaining-access.ts"
import { withProgress } from "../../render/progress.ts"
import { warnOfUnusedTenant } from "../../tenant-option.ts"
import { optionMissing, usageError } from "../../usage-error.ts"

const VOTE_WAIT_MS = 60_000

export const nodeUpdate = defineCommand({
  path: ["node", "update"],
  task: "Nodes",
  summary: "Change the role of a node, limit it to tenants, or make it an administrator",
  details:
    "With --role server, the node's daemon starts again and loads the store, while its workloads keep running; the command returns when the node votes. The leader must be able to connect to its --bind port. With --role client, a server gives up its vote and deletes its store and local backups, while its workloads keep running; the other servers must keep a majority. A limited node runs workloads of its tenants and nothing else. Its endpoints and reservations of other tenants are removed at once, and its daemon removes their workloads and erases their records. A node that does not cooperate keeps what it has read, and the tokens that it has created stay valid; the command lists them. A server cannot be limited.",
  examples: [
    { what: "A further server", line: "ovl node update host-3 --role server" },
    { what: "A server too many", line: "ovl node update host-1 --role client" },
    { what: "Only for one tenant", line: "ovl node update host-2 --access limited --tenant acme" },
    { what: "An administrator again", line: "ovl node update host-2 --access admin" },
  ],
  arguments: { name: { name: "NAME", description: "The node's name or id", format: "node" } },
  options: {
    role: {
      kind: "text",
      value: "ROLE",
      commandLineOnly: true,
      choices: ["server", "client"],
      description: "The node's role from now on",
    },
    access: {
      kind: "text",
      value: "ACCESS",
      choices: ["admin", "limited"],
      commandLineOnly: true,
      description: "What the node may do (required without --role)",
    },
    tenant: {
      kind: "list",
      value: "NAME",
      format: "tenant",
      commandLineOnly: true,
      description: "With --access limited: all its tenants from now on (default: default)",
    },
  },
  async run(context) {
    const { name } = context.arguments
    const { role, access, tenant } = context.options
    if (role !== undefined) {
      if (access === "limited" || tenant.length > 0) throw limitWithRole(role)
      const { demoteNode, promoteNode } = await import("../../promote-node.ts")
      const wait = {
        client: await context.client(),
        timeoutMs: VOTE_WAIT_MS,
        now: context.now,
        sleep: context.sleep,
      }
      const more = access === "admin" ? ({ access } as const) : {}
      if (role === "client") {
        const client = await withProgress(context, demoteNode(wait, name, more), "waiting for the node's daemon")
        return context.writeChanged(client, client.name)
      }
      const promotion = promoteNode(wait, name, more)
      const server = await withProgress(context, promotion, "waiting for the node's vote")
      return context.writeChanged(server, server.name)
    }
    if (access !== "admin" && access !== "limited")
      throw optionMissing("node update", "--access", "give --access admin, --access limited or --role")
    if (access === "admin" && tenant.length > 0)
      throw usageError("options_conflict", "node update: an administrator has all tenants", "leave --tenant out")
    const client = await context.client()
    const update = client.updateNode(name, { access, ...(tenant.length > 0 && { tenants: tenant }) })
    const updated = await withProgress(context, update, "waiting for the nodes")
    const scope = access === "admin" ? "all tenants" : "the tenant default"
    const remedy = `if that is not meant: \`ovl node update ${updated.name} --access limited --tenant NAME\``
    warnOfUnusedTenant(context, `${updated.name} serves ${scope}`, remedy)
    if (access === "admin") return context.writeChanged(updated, updated.name)
    const tokens = await accessOfNodes(client, [updated])
    const problems = [...(updated.problems ?? []), ...tokens]
    context.writeResult({ ...updated, ...(problems.length > 0 && { problems }) }, () => `${updated.name}\n`)
    if (context.settings.json) return
    context.warnOf(updated.problems, { evenIfQuiet: true })
    context.warnOf(tokens)
    context.notice(`removed ${plural(updated.removedEndpoints, "endpoint")} of other tenants`)
    context.notice(`root on ${updated.name} may have copies of what it could read, and tokens: see \`ovl token ls\``)
  },
})

function limitWithRole(role: string) {
  return role === "server"
    ? usageError("options_conflict", "node update: a server has all tenants", "leave --access limited and --tenant out")
    : usageError("options_conflict", "node update: only a client can be limited", "first give --role client alone")
}

export const nodeDrain = defineCommand({
  path: ["node", "drain"],
  task: "Nodes",
  summary: "Stop new connections to all service members on a node",
  details:
    "Returns when no node sends them new connections; open ones stay, and the workloads keep running. Members that start there later are drained too, until --undo. Warns of each service that has no other passing member.",
  examples: [
    { what: "Before a host is rebooted", line: "ovl node drain host-2" },
    { what: "Send connections to it again", line: "ovl node drain host-2 --undo" },
  ],
  arguments: { name: { name: "NAME", description: "The node's name or id", format: "node" } },
  options: { undo: { kind: "flag", description: "End the drain" } },
  async run(context) {
    const drain = (await context.client()).drainNode(context.arguments.name, { undo: context.options.undo })
    const node = await withProgress(context, drain, "waiting for the nodes")
    context.writeChanged(node, node.name)
  },
})
