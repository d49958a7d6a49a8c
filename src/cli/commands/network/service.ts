import { PORT_MAX } from "../../../base/limits.ts"
import { formatPublished } from "../../../model/ports/port-mapping-text.ts"
import { lostFamily } from "../../../model/services/families.ts"
import type { ServiceUpdate, ServiceView } from "../../../model/services/service.ts"
import {
  CHECK_FAILURES_MAX,
  CHECK_INTERVAL_MAX_MS,
  CHECK_INTERVAL_MIN_MS,
  CHECK_TIMEOUT_MAX_MS,
  formatServicePort,
  newSettings,
} from "../../../model/services/settings.ts"
import { defineCommand } from "../../command.ts"
import { type OptionTable, type OptionValues, givenList } from "../../option.ts"
import { withProgress } from "../../render/progress.ts"
import { type Columns, escapeControls } from "../../render/text.ts"
import { listCommand, referenceTo, removeCommand } from "../../resource-commands.ts"
import { optionMissing, usageError } from "../../usage-error.ts"
import { awaitIdleMember } from "../../wait/idle-member.ts"
import { publishFromOf, publishFromOption } from "../../publish-from.ts"

const SERVICES = { plural: "services", kind: "service", task: "Networks" } as const

const SETTINGS = {
  port: {
    kind: "list",
    value: "PORT[:TARGET][/udp]",
    format: "service port",
    description: "Port or range (9000-9009) of the service, and the members' if it differs",
  },
  select: {
    kind: "text",
    value: "SELECTOR",
    description:
      "The members: a name or alias, label:KEY=VALUE, an address or CIDR, or any (default: the service's name)",
  },
  check: {
    kind: "text",
    value: "CHECK",
    description: "tcp, http:/PATH, https:/PATH or none (default: tcp, or none without a TCP port)",
    suggests: ["tcp", "http:/", "https:/", "none"],
  },
  interval: {
    kind: "duration",
    value: "DURATION",
    min: CHECK_INTERVAL_MIN_MS,
    max: CHECK_INTERVAL_MAX_MS,
    description: "Time between checks (default: 2s)",
  },
  vip: {
    kind: "list",
    value: "ADDR",
    description: "Address of the service, one of each family (default: the last free one of the subnet)",
    format: "address",
  },
  publish: {
    kind: "list",
    short: "p",
    value: "[ADDR:]HOSTPORT:PORT[/udp]",
    description: "Publish a port or range of the service on every node; members see the client's address",
    format: "port mapping",
  },
} as const satisfies OptionTable

/**
 * Returns the options that `service create` and `service update` gained after their first release. The environment
 * variable of each has the command in its name.
 */
function laterSettings(command: "CREATE" | "UPDATE") {
  return {
    "publish-from": publishFromOption(`SERVICE_${command}`),
    "check-host": {
      kind: "text",
      value: "NAME",
      variable: `OVL_SERVICE_${command}_CHECK_HOST`,
      description: "The name that a check sends by HTTP and TLS; none: the member's address (default: none)",
    },
    "check-port": {
      kind: "integer",
      value: "PORT",
      format: "tcp port",
      min: 0,
      max: PORT_MAX,
      variable: `OVL_SERVICE_${command}_CHECK_PORT`,
      description: "The members' port for checks; 0: the target of the first TCP port (default: 0)",
    },
    "check-timeout": {
      kind: "duration",
      value: "DURATION",
      min: 0,
      max: CHECK_TIMEOUT_MAX_MS,
      variable: `OVL_SERVICE_${command}_CHECK_TIMEOUT`,
      description: "How long a check may take; 0s: the interval, but at most 10s (default: 0s)",
    },
    "check-failures": {
      kind: "integer",
      value: "N",
      min: 1,
      max: CHECK_FAILURES_MAX,
      variable: `OVL_SERVICE_${command}_CHECK_FAILURES`,
      description: "Failed checks in a row that take a member out (default: 1)",
    },
    affinity: {
      kind: "text",
      value: "AFFINITY",
      choices: ["client", "none"],
      variable: `OVL_SERVICE_${command}_AFFINITY`,
      description: "With client, each client address keeps its member while that passes (default: none)",
    },
    prefer: {
      kind: "text",
      value: "PLACE",
      choices: ["local", "none"],
      variable: `OVL_SERVICE_${command}_PREFER`,
      description: "With local, a node uses its own members while one of them passes (default: none)",
    },
  } as const satisfies OptionTable
}

function requestOf(options: OptionValues<typeof SETTINGS & ReturnType<typeof laterSettings>>): ServiceUpdate {
  const { port, select, check, interval, vip, publish } = options
  if (vip.length > 2) throw usageError("address_invalid", "--vip: more than two addresses", "give one of each family")
  return {
    ports: givenList(port),
    select,
    check,
    checkHost: options["check-host"],
    checkPort: options["check-port"],
    checkTimeoutMs: options["check-timeout"],
    checkFailures: options["check-failures"],
    intervalMs: interval,
    affinity: options.affinity as ServiceUpdate["affinity"],
    prefer: options.prefer as ServiceUpdate["prefer"],
    vip: vip[0],
    vip6: vip[1],
    publish: givenList(publish),
    publishFrom: givenList(options["publish-from"]),
  }
}

const HEADINGS = {
  "Health checks": ["interval", "check-host", "check-port", "check-timeout", "check-failures"],
  "Address and balancing": ["vip", "affinity", "prefer"],
} as const

export const serviceCreate = defineCommand({
  path: ["service", "create"],
  task: "Networks",
  summary: "Give several workloads one address and print the service's id",
  details:
    "The name resolves to the service's address, and tasks.NAME to its healthy members. New connections go in turn to the members that pass their check. If none does, they go to members whose check has timed out, or are refused. Members need not exist yet.",
  examples: [
    {
      what: "For all workloads with the name or alias web",
      line: "ovl service create web --network red --port 80:8080",
    },
    {
      what: "By label, with an HTTP check, and on port 8080 of every node",
      line: "ovl service create api --network red --port 80 --select label:app=api --check http:/healthz -p 8080:80",
    },
  ],
  arguments: {
    name: { name: "NAME", description: "The service's name, unique on its network", format: "new service" },
  },
  options: {
    network: { kind: "text", value: "NET", description: "The network of the service", format: "network" },
    ...SETTINGS,
    ...laterSettings("CREATE"),
  },
  headings: HEADINGS,
  async run(context) {
    const { name } = context.arguments
    const { network, port } = context.options
    if (network === undefined) throw optionMissing("service create", "--network", "name one of `ovl network ls`")
    if (port.length === 0)
      throw optionMissing("service create", "--port", "add --port PORT[:TARGET][/udp], such as --port 80:8080")
    const spec = {
      ...requestOf(context.options),
      name,
      network,
      ports: port,
      publishFrom: await publishFromOf(context),
    }
    newSettings(name, spec)
    const client = await context.client()
    const service = await withProgress(context, client.create("services", spec), `creating service ${name}`)
    context.writeChanged(service, service.id)
  },
})

export const serviceUpdate = defineCommand({
  path: ["service", "update"],
  task: "Networks",
  summary: "Change a service",
  details:
    "Settings that are not given keep their values. --port, -p and --publish-from replace their lists. A new selector, target or check takes effect when the new members have been checked.",
  examples: [
    { what: "Switch to other members", line: "ovl service update web --select label:version=2" },
    { what: "No longer on the ports of the nodes", line: "ovl service update web --unpublish" },
  ],
  arguments: { name: referenceTo(SERVICES, "one") },
  options: {
    ...SETTINGS,
    ...laterSettings("UPDATE"),
    unpublish: { kind: "flag", description: "Publish no ports" },
    "keep-connections": {
      kind: "flag",
      variable: "OVL_SERVICE_UPDATE_KEEP_CONNECTIONS",
      description:
        "Members that a new selector drops keep their open TCP connections, which are otherwise reset after 3s",
    },
  },
  headings: HEADINGS,
  async run(context) {
    const { name } = context.arguments
    const request = requestOf(context.options)
    if (context.options.unpublish) {
      if (request.publish)
        throw usageError("options_conflict", "-p and --unpublish exclude each other", "leave one out")
      request.publish = []
    }
    if (Object.values(request).every((value) => value === undefined))
      throw optionMissing(
        "service update",
        context.options["keep-connections"] ? "--select for --keep-connections" : "an option",
        "give one such as --port, --select, --check, --interval, --vip, -p or --unpublish",
      )
    if (context.options["keep-connections"]) request.keepConnections = true
    const client = await context.client()
    const service = await withProgress(context, client.updateService(name, request), `updating ${name}`)
    if (service.publishFrom && service.publish.length === 0)
      context.warnIgnored(["publish-from"], `${service.name} publishes no port yet; the list is kept for -p`)
    context.writeChanged(service, name)
  },
})

export const serviceDrain = defineCommand({
  path: ["service", "drain"],
  task: "Networks",
  summary: "Stop new connections to a member of a service",
  details:
    "Returns when no node sends new connections to the member; open ones stay. Fails if a live node does not confirm that, and warns of failed nodes. The member stays drained until --undo, or until its endpoint ends.",
  examples: [
    { what: "Before a replica is replaced", line: "ovl service drain web web-1 --wait" },
    { what: "Send connections to it again", line: "ovl service drain web web-1 --undo" },
  ],
  arguments: {
    name: referenceTo(SERVICES, "one"),
    member: { name: "MEMBER", description: "The member's workload", format: "endpoint" },
  },
  options: {
    undo: { kind: "flag", description: "End the drain" },
    wait: {
      kind: "flag",
      variable: "OVL_SERVICE_DRAIN_WAIT",
      description: "Return only when the member has no connection through the service",
    },
  },
  async run(context) {
    const { name, member } = context.arguments
    const { undo, wait } = context.options
    if (undo && wait) throw usageError("options_conflict", "--undo and --wait exclude each other", "leave one out")
    const client = await context.client()
    const request = client.drainMember(name, { member, undo })
    const drained = await withProgress(context, request, "waiting for the nodes")
    if (!wait) return context.writeChanged(drained, member)
    const idle = awaitIdleMember(client, drained, context.sleep)
    context.writeChanged(await withProgress(context, idle, `waiting for the connections of ${member} to end`), member)
  },
})

const COLUMNS: Columns<ServiceView> = {
  NAME: ({ name }) => name,
  NETWORK: ({ network }) => network,
  VIP: ({ vip, vip6 }) => (vip6 && vip6 !== vip ? `${vip} ${vip6}` : vip),
  PORTS: ({ ports }) => ports.map(formatServicePort).join(", "),
  PUBLISHED: ({ publish, publishFrom }) => formatPublished(publish, publishFrom) || "-",
  CHECK: ({ check }) => check,
  PASSING: passingText,
}

function passingText({ members }: ServiceView): string {
  const passing = members.filter(({ health }) => health === "passing")
  const unverified = passing.filter((each) => each.unverified).length
  const family = lostFamily(members)
  const notes = [...(unverified > 0 ? [`${unverified} unknown`] : []), ...(family ? [`none in IPv${family}`] : [])]
  return `${passing.length - unverified}/${members.length}${notes.length > 0 ? ` (${notes.join(", ")})` : ""}`
}

export const serviceLs = listCommand(SERVICES, {
  summary: "List the cluster's services",
  details: "-q prints only the full ids.",
  examples: [
    { what: "All services", line: "ovl service ls" },
    { what: "Those of one network", line: "ovl service ls --network red" },
  ],
  options: {
    network: { kind: "text", value: "NET", description: "Only services of this network", format: "network" },
  },
  columns: () => COLUMNS,
  word: ({ id }) => id,
  notes: (services) =>
    services.flatMap((service) => [...failingNote(service), ...unservedNote(service), ...problemNotes(service)]),
})

/** Returns a note that says why the service's first failing member fails, or nothing if no member fails. */
function failingNote({ name, network, members }: ServiceView): string[] {
  const [first, ...others] = members.filter(({ health }) => health === "critical")
  if (!first) return []
  const more = others.length > 0 ? `; \`ovl service inspect ${name}.${network}\` has ${others.length} more` : ""
  return [escapeControls(`${name}: member ${first.name} fails: ${first.output}${more}`)]
}

function problemNotes({ problems = [] }: ServiceView): string[] {
  return problems.map(({ message }) => escapeControls(message))
}

function unservedNote({ name, members }: ServiceView): string[] {
  const member = members.find(({ unserved }) => unserved)
  return member ? [escapeControls(`${name}: member ${member.name} passes, but ${member.unserved}`)] : []
}

export const serviceInspect = defineCommand({
  path: ["service", "inspect"],
  task: "Networks",
  summary: "Show a service, and the health and connections of its members, as JSON",
  examples: [
    { what: "By its name", line: "ovl service inspect web" },
    { what: "Where several networks have one of that name", line: "ovl service inspect web.red" },
  ],
  arguments: { name: referenceTo(SERVICES, "one") },
  options: {},
  async run(context) {
    const client = await context.client()
    context.writeJson(await client.get("services", context.arguments.name, { connections: true }))
  },
})

export const serviceRm = removeCommand(SERVICES, {
  hasUndo: true,
  summary: "Remove services",
  details: "Their connections end. The members keep running.",
  examples: [
    { what: "Two at once", line: "ovl service rm web api" },
    { what: "All services of a network", line: "ovl service rm $(ovl service ls --network red -q)" },
  ],
})
