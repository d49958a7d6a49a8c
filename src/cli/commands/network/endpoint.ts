/** The commands `endpoint ls`, `inspect` and `rm`. */
import type { EndpointView } from "../../../model/endpoints/endpoint.ts"
import { isRouterEndpoint, ROUTE_PROGRAM, DOCKER_PROGRAM } from "../../../model/endpoints/endpoint-kind.ts"
import { formatExposedPort } from "../../../model/endpoints/host-device.ts"
import { defineCommand } from "../../command.ts"
import { forEachName } from "../../for-each-name.ts"
import { escapeControls, relativeTime } from "../../render/text.ts"
import { inspectCommand, listCommand, referenceTo } from "../../resource-commands.ts"
import { formatPublished } from "../../../model/ports/port-mapping-text.ts"

const ENDPOINTS = { plural: "endpoints", kind: "endpoint", task: "Networks" } as const

/** Length of a short container id in `podman ps` and `crictl ps`. */
const OWNER_ID_CHARS = 12

/** Formats the container, guest or host that an endpoint belongs to. */
function ownerText({ owner, host }: EndpointView): string {
  if (host) return ["host", ...host.expose.map(formatExposedPort)].join(" ")
  if (isRouterEndpoint({ owner })) return ROUTE_PROGRAM
  return owner ? `${owner.program} ${owner.id.slice(0, OWNER_ID_CHARS)}` : ""
}

/** Formats the last handshake of a WireGuard client, whose endpoint is `up` even while the client's device is off. */
function handshakeText({ wireguard }: EndpointView, nowMs: number): string {
  if (!wireguard) return ""
  if (wireguard.lastHandshake === undefined) return "unknown"
  return wireguard.lastHandshake === null ? "none" : relativeTime(wireguard.lastHandshake, nowMs)
}

const ALIASES_SHOWN = 6

/** Returns the aliases that users have chosen. A container's short id is left out, because OWNER shows it. */
function chosenAliases({ aliases = [], owner }: EndpointView): string[] {
  return aliases.filter((alias) => alias !== owner?.id.slice(0, OWNER_ID_CHARS))
}

function aliasesText(endpoint: EndpointView): string {
  const aliases = chosenAliases(endpoint)
  const more = aliases.length > ALIASES_SHOWN ? ` +${aliases.length - ALIASES_SHOWN}` : ""
  return aliases.slice(0, ALIASES_SHOWN).join(",") + more
}

/** Whether ovl publishes a port of a Docker container, which Docker then does not show. */
function hasDockerPorts({ owner, ports }: EndpointView): boolean {
  return owner?.program === DOCKER_PROGRAM && ports.length > 0
}

export const endpointLs = listCommand(ENDPOINTS, {
  summary: "List the endpoints of all nodes",
  details: "ALIASES has the first six, such as a Compose service's name. `ovl endpoint inspect` shows all.",
  examples: [
    { what: "All endpoints of the cluster", line: "ovl endpoint ls" },
    { what: "Endpoints of one network", line: "ovl endpoint ls --network red" },
  ],
  options: {
    network: { kind: "text", value: "NET", description: "Only endpoints of this network", format: "network" },
  },
  columns: (endpoints, nowMs) => ({
    NAME: ({ name }) => name,
    NETWORK: ({ network }) => network,
    NODE: ({ node }) => node,
    VTEP: ({ vtep }) => vtep,
    IP: ({ ip, ip6 }) => (ip6 && ip6 !== ip ? `${ip} ${ip6}` : ip),
    MAC: ({ mac }) => mac,
    IFNAME: ({ ifname }) => ifname,
    STATE: ({ state }) => state,
    ALIASES: endpoints.some((each) => chosenAliases(each).length > 0) && aliasesText,
    OWNER: endpoints.some(({ owner, host }) => owner ?? host) && ownerText,
    PORTS: endpoints.some(hasDockerPorts) && (({ ports }) => formatPublished(ports)),
    HANDSHAKE: endpoints.some(({ wireguard }) => wireguard) && ((endpoint) => handshakeText(endpoint, nowMs)),
    EXPIRES:
      endpoints.some(({ owner }) => owner?.expires) &&
      (({ owner }) => (owner?.expires ? relativeTime(owner.expires, nowMs) : "")),
  }),
  word: ({ name }) => name,
  notes(endpoints) {
    const nodes = new Set(
      endpoints.flatMap(({ node, nodeFailed, unverified }) => (nodeFailed || unverified ? node : [])),
    )
    const text = `warning: the states on these nodes are the last ones known: ${[...nodes].join(", ")}; see \`ovl status\``
    return nodes.size > 0 ? [escapeControls(text)] : []
  },
})

export const endpointInspect = inspectCommand(ENDPOINTS, {
  summary: "Show an endpoint as JSON",
  examples: [
    { what: "By the workload's name", line: "ovl endpoint inspect namespace_01" },
    { what: "Its endpoint on an additional network", line: "ovl endpoint inspect namespace_01.green" },
  ],
})

export const endpointRm = defineCommand({
  path: ["endpoint", "rm"],
  task: "Networks",
  summary: "Free an endpoint of a failed node",
  details:
    "Its name and addresses become free, and the node stays in the cluster. The other nodes drop the frames that it still sends for the endpoint. When it returns, it disconnects the workload.",
  examples: [
    { what: "All endpoints of a workload", line: "ovl endpoint rm web" },
    { what: "Its endpoint on one network", line: "ovl endpoint rm web --network red" },
  ],
  arguments: { names: referenceTo(ENDPOINTS, "many") },
  options: {
    network: { kind: "text", value: "NET", description: "Only the endpoint on this network", format: "network" },
  },
  async run(context) {
    const client = await context.client()
    return forEachName(context, context.arguments.names, (name) => client.freeEndpoint(name, context.options.network))
  },
})
