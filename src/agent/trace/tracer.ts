/**
 * Traces between workloads of any nodes. The first run watches the path that the catalog expects. If the workloads' routes
 * lead elsewhere, the path is followed leg by leg.
 */
import { OvlError } from "../../base/errors.ts"
import { type Random, randomHex } from "../../base/random.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { TraceRequest, TraceView } from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { gatewaysOf } from "../../model/network.ts"
import { type PingPair, pairOf } from "../reachability/ping-pairs.ts"
import { routedPairOf } from "../reachability/routed-pairs.ts"
import { serviceTarget } from "../reachability/service-target.ts"
import { firstHop, leadsToRouter, type RouteContext } from "../reachability/workload-routes.ts"
import { followLegs } from "./legs.ts"
import { traceHostPort } from "./port-trace.ts"
import { traceService } from "./service-trace.ts"
import { isAnswered, type Side, type TraceFacts } from "./steps.ts"
import { ownerOf, planTrace, type TracePlan } from "./trace-plan.ts"
import { type RunContext, refined, run, SECOND_WAIT_MS, WAIT_MS } from "./trace-run.ts"

/** An ICMP redirect can change each direction of a path once while it is followed. */
const ATTEMPTS_MAX = 3

export interface TracerOptions extends RouteContext, Pick<RunContext, "hidesHosts" | "findings"> {
  /** This node's own; a client has only the endpoints of its networks. */
  catalog: Catalog
  completeCatalog(): Promise<Catalog>
  random: Random
}

/** Errors: those of `pairOf` and `traceService`; trace_silent if the source's node takes no part. */
export async function trace(own: TracerOptions, request: TraceRequest): Promise<TraceView> {
  const context = { ...own, catalog: await catalogFor(own, request), flow: randomHex(own.random, 8) }
  const target = serviceTarget(context.catalog, request)
  if (!target) return traceAddress(context, request)
  // With the ports of the first flow, the second would clash with its conntrack entry, and get another source port.
  const toMember = (each: TraceRequest) => traceAddress({ ...context, flow: randomHex(own.random, 8) }, each)
  const { to, hops, warnings } = await traceService(context, target, request, toMember)
  return { from: target.source.name, to, ok: hops.every(({ ok }) => ok), hops, warnings }
}

async function traceAddress(context: TracerOptions & RunContext, request: TraceRequest): Promise<TraceView> {
  const { pair, twin } = await pairOrTwin(context, request)
  const plan = planTrace(context.catalog, request, pair, twin)
  const to = twin?.name ?? pair.sides.to.name ?? plan.to
  const named = context.catalog.endpointsNamed(request.to).find(({ name }) => name === to) ?? null
  const follow = () => followPlan(context, plan, named, twin ? SECOND_WAIT_MS : WAIT_MS)
  const isHostPort = plan.host && plan.ports && !plan.target
  const { hops, warnings } = await (isHostPort ? traceHostPort(context, plan, follow) : follow())
  return { from: plan.source.name, to, ok: hops.every(({ ok }) => ok), hops, warnings }
}

async function followPlan(
  context: TracerOptions & RunContext,
  plan: TracePlan,
  named: EndpointRecord | null,
  waitMs: number,
): Promise<Pick<TraceView, "hops" | "warnings">> {
  for (let attempt = 1; ; attempt++) {
    const facts = await run(context, plan, { waitMs, withRules: false })
    if (!isRouted(context.catalog, facts)) return refined(context, withOlderNodes(context.catalog, facts))
    const catalog = await context.completeCatalog().catch(() => context.catalog)
    const path = await followLegs({ ...context, catalog }, facts, named)
    if (!path.hasChanged || attempt === ATTEMPTS_MAX) return path
  }
}

/** A node that is cut off from the servers still traces from its own workloads. */
async function catalogFor(
  { catalog, completeCatalog }: TracerOptions,
  { from, to, network }: TraceRequest,
): Promise<Catalog> {
  const source = catalog.findEndpoint(from)
  if (!source) return completeCatalog()
  const isKnown = network === undefined && catalog.findEndpoint(to)?.networkId === source.networkId
  return isKnown ? catalog : completeCatalog().catch(() => catalog)
}

/** A workload on another network with the same subnet looks like a neighbour, so its address is traced. */
async function pairOrTwin(
  context: RouteContext,
  request: TraceRequest,
): Promise<{ pair: PingPair; twin: EndpointRecord | null }> {
  try {
    return { pair: await routedPairOf(context, request, "trace"), twin: null }
  } catch (error) {
    const isApart = error instanceof OvlError && error.code === "no_shared_network"
    const twin = isApart ? context.catalog.findEndpoint(request.to) : undefined
    const pair = twin?.ip ? pairOf(context.catalog, { ...request, to: bareIp(twin.ip) }, "trace") : undefined
    if (twin && pair?.onLink) return { pair, twin }
    throw error
  }
}

/** The packet or its answer goes to another workload than planned, or the source lacks the route to a router. */
function isRouted(catalog: Catalog, { plan, source, target }: TraceFacts): boolean {
  if (!source.onward || plan.twin?.isNamed) return false
  const hasAnswer = isAnswered(source.sightings)
  const turnsOff = (onward: Side["onward"], peer: EndpointRecord | null) => {
    const network = onward?.exit?.way === "overlay" && catalog.networks.get(onward.exit.networkId)
    if (!network) return false
    const { packet, via, mac } = onward
    if (leadsToRouter(network, packet.to, via)) return true
    // A floating address belongs to the workload that answers ARP for it.
    if (!network.allowSpoof || network.id !== plan.network.id || gatewaysOf(network).includes(via ?? packet.to))
      return false
    if (peer === null) return true
    return (
      mac !== null &&
      mac !== peer.mac &&
      (hasAnswer || [...catalog.endpointsOf(network.id)].some((each) => each.mac === mac))
    )
  }
  if (turnsOff(source.onward, plan.target)) return true
  if (plan.path === "overlay") return turnsOff(target?.onward, plan.source)
  // Such a workload has no egress interface because a router is its way out.
  const needsRouter = !plan.source.egress && (plan.source.routes || gatewaysOf(plan.network).length === 0)
  if (needsRouter && source.onward.device === null) return true
  const owner = hasAnswer ? null : ownerOf(catalog.endpoints.values(), plan.to)
  return Boolean(owner && firstHop(catalog, [...catalog.endpointsOfWorkload(source.workload)], owner)?.router)
}

/** Version 0.2 takes each route by a router for a fault, and goes on with the planned path. Only its first hop is valid. */
function withOlderNodes(catalog: Catalog, facts: TraceFacts): TraceFacts {
  const isPlanned = facts.plan.path === "overlay"
  const corrected = (side: Side): Side => {
    const { node, workload, onward, places } = side
    if (onward !== undefined || (isPlanned && !places.interface.outbound.includes(" via "))) return side
    const inside = side.sightings.filter(({ place }) => place === "interface")
    const at = inside.find(({ inbound }) => !inbound)?.device
    if (!at || ![...catalog.endpointsOfWorkload(workload)].some(({ ifname }) => ifname === at)) return side
    const detail = `the path beyond ${workload} is not shown: the version of ${node} does not follow routers`
    return {
      ...side,
      sightings: isPlanned ? side.sightings : inside,
      faults: [{ place: "interface", stops: "outbound", code: "trace_silent", detail, hint: "ovl version --cluster" }],
      places: { ...places, interface: { ...places.interface, at, inbound: `${workload} receives it` } },
    }
  }
  return { ...facts, source: corrected(facts.source), target: facts.target && corrected(facts.target) }
}
