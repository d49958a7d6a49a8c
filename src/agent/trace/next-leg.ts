/** Plans the leg that follows a workload, or says why the path ends there. */
import { familyOf } from "../../model/addresses/ip.ts"
import type { TraceFault, TraceLeg, TraceOnward } from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { gatewaysOf } from "../../model/network.ts"
import { askInside, firstHop, refusingRoute, type RouteContext, suggestRoute } from "../reachability/workload-routes.ts"
import { commandInWorkload } from "../reachability/hint-commands.ts"
import { byEgress, ownerOf, type TracePlan } from "./trace-plan.ts"

export type Stop = Pick<TraceFault, "code" | "detail" | "hint">

/** What all legs of a trace have in common. */
export interface Journey extends RouteContext {
  plan: TracePlan
  origin: TraceLeg["origin"]
  /** The endpoint that the user has named as the destination. */
  named: EndpointRecord | null
  /** The source has received an answer, or a reset. */
  hasAnswer: boolean
}

/** `at`: an endpoint of the workload. */
export async function nextLeg(journey: Journey, at: EndpointRecord, onward: TraceOnward): Promise<TracePlan | Stop> {
  const { catalog, origin } = journey
  const { packet, exit, device, via, refusal } = onward
  if (refusal) return refusal
  const source = exit && catalog.endpoints.get(exit.endpointId)
  const ofRoute = device === null && refusingRoute(catalog, at, packet.to)
  if (ofRoute) return { code: "trace_route", ...ofRoute }
  if (device === null || (exit?.way === "egress" && source && isInside(journey, source, onward))) {
    const { down, hint } = await suggestRoute(journey, at, packet.to, destinationOf(journey, packet.to))
    const why = down ? `: its interface ${down} is down` : device ? `, except by ${device} to the outside` : ""
    const detail = `${at.workload} has no route ${packet.kind === "request" ? "" : "back "}to ${packet.to}${why}`
    return { code: "trace_route", detail, hint }
  }
  if (!source) {
    const detail = `${at.workload} routes ${packet.to} by ${device}, which is not an interface of ovl`
    return { code: "trace_silent", detail, hint: routeQuery(at, packet.to) }
  }
  const network = catalog.networks.get(source.networkId)!
  const { from, kind, port } = packet
  // Destination NAT may have changed the port.
  const planned = journey.plan.ports
  const ports = planned && kind === "request" && port !== null ? { ...planned, called: port, inner: port } : planned
  const leg = { ...journey.plan, source, network, from, to: packet.to, ports, twin: null, leg: { origin, packet } }
  if (exit.way === "egress") return byEgress(catalog, leg)
  const to = via ?? packet.to
  const found = gatewaysOf(network).includes(to) ? { target: null } : await findNextHop(journey, source, to, onward)
  return "code" in found ? found : { ...leg, ...found, path: "overlay", to, isOwnHost: false }
}

export function routeQuery(endpoint: EndpointRecord, to: string): string {
  return commandInWorkload(endpoint, `ip ${familyOf(to) === 6 ? "-6 " : ""}route get ${to}`)
}

function destinationOf({ catalog, origin, named }: Journey, to: string): EndpointRecord | null {
  if (to === origin.from) return catalog.endpoints.get(origin.id) ?? null
  return (to === origin.to && named) || ownerOf(catalog.endpoints.values(), to)
}

/** The packet's destination is a workload, so the route to the outside is only the default route. */
function isInside(journey: Journey, source: EndpointRecord, { packet }: TraceOnward): boolean {
  const { catalog, named, hasAnswer } = journey
  if (packet.kind !== "request" || named) return true
  const owner = hasAnswer ? null : destinationOf(journey, packet.to)
  return owner !== null && firstHop(catalog, [...catalog.endpointsOfWorkload(source.workload)], owner) !== null
}

/** By the frame's MAC, else by the addresses inside the workloads of the network, else by those of the catalog. */
async function findNextHop(
  journey: Journey,
  source: EndpointRecord,
  address: string,
  { mac, via, packet }: TraceOnward,
): Promise<{ target: EndpointRecord } | Stop> {
  const others = [...journey.catalog.endpointsOf(source.networkId)].filter(({ id }) => id !== source.id)
  const byMac = others.find((each) => each.mac === mac)
  if (byMac) return { target: byMac }
  const { insides, silence } = await askInside(journey, others)
  const target =
    others.find(({ id }) => insides.get(id)?.addresses.includes(address)) ??
    others.find(({ id }) => insides.get(id)?.otherAddresses.includes(address)) ??
    ownerOf(others, address) ??
    // The MAC is behind the only other endpoint, a bridge. Or that one is down, and has lost its IPv6 addresses.
    (others.length === 1 && (mac !== null || insides.get(others[0]!.id)?.up === false) ? others[0] : null)
  if (target) return { target }
  const network = journey.catalog.nameOf("networks", source.networkId)
  const what = via === null ? address : `${address}, the next hop of ${source.workload} to ${packet.to}`
  if (silence) return { code: "trace_silent", detail: `${address} is not found: ${silence}`, hint: "ovl node ls" }
  const hint =
    via === null
      ? `ovl endpoint ls --network ${network}`
      : (await suggestRoute(journey, source, packet.to, destinationOf(journey, packet.to))).hint
  return { code: "trace_neighbour", detail: `no workload on ${network} has ${what}`, hint }
}
