/** The commands `name add`, `ls`, `resolve` and `rm`. */
import { NETWORK_ARGUMENT } from "../../option.ts"
import { canonicalDomain } from "../../../model/dns/domain.ts"
import type { NameView } from "../../../model/dns/name.ts"
import { nameSettings } from "../../../model/dns/settings.ts"
import { notFound } from "../../../model/lookup.ts"
import { defineCommand } from "../../command.ts"
import { forEachName } from "../../for-each-name.ts"
import { withProgress } from "../../render/progress.ts"
import { type Columns, escapeControls, table } from "../../render/text.ts"
import { listCommand } from "../../resource-commands.ts"
import { pointToUndo } from "../../undo-notice.ts"
import { OvlError } from "../../../base/errors.ts"
import type { NameTarget } from "../../../model/dns/explanation.ts"

const NAMES = { plural: "names", kind: "name", task: "Networks" } as const

export const nameAdd = defineCommand({
  path: ["name", "add"],
  task: "Networks",
  summary: "Give a network a DNS record, or forward a zone to another server",
  details:
    "The names of workloads and services keep their answers. A zone's query is sent from the workload that asks, so that workload must reach port 53 of the server. Returns when all live nodes of the network have the name. Adding a name again changes nothing.",
  examples: [
    { what: "A host on the LAN", line: "ovl name add red nas.lan --to 192.168.1.20" },
    { what: "Every name below a domain, to a proxy", line: "ovl name add red '*.apps.lan' --to proxy" },
    { what: "A zone of the server at home", line: "ovl name add red lan --forward 192.168.1.2" },
  ],
  arguments: {
    network: NETWORK_ARGUMENT,
    name: { name: "NAME", description: "A domain name; that of a record may begin with *." },
  },
  options: {
    to: {
      kind: "list",
      value: "TARGET",
      suggests: "endpoint",
      commandLineOnly: true,
      description: "The record's answer: an address, or a workload or service of the network",
    },
    forward: {
      kind: "list",
      value: "ADDRESS",
      commandLineOnly: true,
      description: "The DNS server for NAME and all names below it; further ones stand by",
    },
  },
  async run(context) {
    const { network, name } = context.arguments
    const spec = { network, ...nameSettings({ ...context.options, name }) }
    const added = await withProgress(context, (await context.client()).create("names", spec), "waiting for the nodes")
    context.writeChanged(added, added.name)
  },
})

const COLUMNS: Columns<NameView> = {
  NETWORK: ({ network }) => network,
  NAME: ({ name }) => name,
  KIND: ({ forward }) => (forward ? "zone" : "record"),
  TO: ({ to = [], forward = to }) => forward.join(", "),
  ADDRESSES: ({ addresses }) => (addresses ? addresses.join(", ") || "none" : "-"),
}

export const nameLs = listCommand(NAMES, {
  summary: "List the records and zones of all networks, or of one",
  details: "ADDRESSES are those that a record's targets have now. -q prints only the names.",
  examples: [
    { what: "All records and zones", line: "ovl name ls" },
    { what: "Those of one network", line: "ovl name ls red" },
  ],
  arguments: { network: { ...NETWORK_ARGUMENT, description: "Only names of this network", optional: true } },
  columns: () => COLUMNS,
  word: ({ name }) => name,
})

const TARGET_COLUMNS: Columns<NameTarget> = {
  ADDRESS: ({ address }) => address,
  WORKLOAD: ({ workload = "-", service }) => (service ? `service ${service}` : workload),
  NODE: ({ node }) => node,
  NETWORK: ({ network }) => network,
}

export const nameResolve = defineCommand({
  path: ["name", "resolve"],
  task: "Networks",
  summary: "Say where a name leads, and why",
  details:
    "It shows what DNS answers, and asks no server outside the cluster. The answer can depend on the asker's Compose project, host and links. Without --from, the asker is a new workload of this node, on one network at a time.",
  examples: [
    { what: "The database that a container gets", line: "ovl name resolve db --from web" },
    { what: "The replicas behind an alias", line: "ovl name resolve web --network red" },
  ],
  arguments: { name: { name: "NAME", description: "A name as a workload would look it up", suggests: "endpoint" } },
  options: {
    network: {
      kind: "text",
      value: "NET",
      commandLineOnly: true,
      format: "network",
      description: "Search only this network",
    },
    from: {
      kind: "text",
      value: "WORKLOAD",
      commandLineOnly: true,
      format: "endpoint",
      description: "The workload that asks",
    },
  },
  async run(context) {
    const { name } = context.arguments
    const { network, from } = context.options
    const explanations = await (await context.client()).resolveName({ name, network, from })
    const targets = explanations.flatMap((each) => each.targets)
    const reasons = [...Map.groupBy(explanations, ({ why }) => why)].map(([why, same], _, all) =>
      all.length > 1 ? `on ${same.map((each) => each.network).join(", ")}: ${why}` : why,
    )
    if (targets.length === 0)
      throw new OvlError(
        "name_unresolved",
        `${name}: ovl gives no address: ${reasons.join("; ") || "no network has a name server"}`,
        {
          hint: "`ovl endpoint ls` lists the names and aliases on each network",
        },
      )
    const lines = reasons.map((reason) => `why: ${escapeControls(reason)}\n`)
    context.writeResult(explanations, () => table(TARGET_COLUMNS, targets) + lines.join(""))
  },
})

export const nameRm = defineCommand({
  path: ["name", "rm"],
  task: "Networks",
  summary: "Remove records and zones",
  details: "Their queries then go to a wider wildcard or zone, or to the host's resolvers.",
  examples: [
    { what: "A record", line: "ovl name rm red nas.lan" },
    { what: "A wildcard and a zone", line: "ovl name rm red '*.apps.lan' lan" },
  ],
  arguments: {
    network: NETWORK_ARGUMENT,
    names: { name: "NAME", description: "A name as `ovl name ls` shows it", takes: "many" },
  },
  async run(context) {
    const { network, names } = context.arguments
    const client = await context.client()
    const ids = new Map((await client.list("names", { network })).map(({ name, id }) => [name, id]))
    const status = await forEachName(context, names, (name) => {
      const id = ids.get(canonicalDomain(name))
      if (id === undefined) throw notFound("name", name, ids.keys())
      ids.delete(canonicalDomain(name))
      return client.remove("names", id)
    })
    return pointToUndo(context, status)
  },
})
