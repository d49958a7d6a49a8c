/** Lists the places that a packet and its answer pass, in order, with what was seen at each. The functions are pure. */
import { TRACE_PLACES, type TraceEnd, type TracePlace, type TraceSighting } from "../../model/diagnostics/trace.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { Verdict } from "../../model/rules/verdict.ts"
import { isWayBack, type TracePlan } from "./trace-plan.ts"

export interface Side extends TraceEnd {
  node: string
  workload: string
}

export interface TraceFacts {
  plan: TracePlan
  source: Side
  /** What the target's node observed. Null if the address belongs to no endpoint, or that node takes no part. */
  target: Side | null
  /** The target's node and the reason, if that node takes no part in the trace. */
  silent: { node: string; why: string } | null
  /** What the rules say about the packet. Set if it crosses a closed network, or leaves by closed egress. */
  verdict?: Verdict
}

export interface Step {
  side: Side
  place: TracePlace
  /** Whether the packet travels towards the workload of `side`. */
  inbound: boolean
  isBack: boolean
  isWatched: boolean
  sighting: TraceSighting | undefined
}

/** Whether the source leaves by a bridge of its container runtime, such as `docker_gwbridge`. */
export function usesRuntimeBridge({ plan, source }: TraceFacts): boolean {
  return plan.path === "egress" && source.places.bridge.at !== EGRESS_BRIDGE_NAME
}

/** Whether the source has no egress of ovl, and its node has not followed the packet beyond the interface. */
export function isExitUnknown(facts: TraceFacts): boolean {
  return facts.plan.path === "egress" && facts.plan.source.egress === null && !usesRuntimeBridge(facts)
}

export function stepsOf(facts: TraceFacts): Step[] {
  const { plan, source, target } = facts
  const places = placesOf(facts)
  const half = (side: Side | null, inbound: boolean, isBack: boolean): Step[] => {
    if (side === null) return []
    if (side === source && isExitUnknown(facts)) return [stepAt(side, "interface", inbound, isBack)]
    // Two workloads on one node share the outermost place, so it is listed only once.
    const own = !inbound && places.length > 1 && source.node === target?.node ? places.slice(0, -1) : places
    return (inbound ? own.toReversed() : own).map((place) => stepAt(side, place, inbound, isBack))
  }
  // A leg of a routed path has only one direction, unless its answer is next seen at the sender. Otherwise the answer
  // may take other legs.
  const isBack = isWayBack(plan)
  if (plan.leg && (isBack || (target && plan.path === "overlay")))
    return [...half(source, false, isBack), ...half(target, true, isBack)]
  return [
    ...half(source, false, false),
    ...half(target, true, false),
    ...half(target, false, true),
    ...half(source, true, true),
  ]
}

/** Returns the places that the packet passes on one node, from the workload outwards. */
function placesOf({ plan, source: { sightings } }: TraceFacts): readonly TracePlace[] {
  const { source, target, path, isOwnHost } = plan
  // `isAside` is true if the packet was answered by `lo`, or through an interface that ovl does not manage.
  const isAside =
    sightings.some(({ inbound }) => inbound) &&
    sightings.every(({ place, kind }) => place === "interface" && kind !== "error")
  if (isAside && target === null && !plan.leg) return ["interface"]
  if (path === "egress")
    return TRACE_PLACES.filter((place) => place !== "vxlan" && !(isOwnHost && place === "underlay"))
  if (target?.id === source.id) return ["interface"]
  return target === null || target.nodeId === source.nodeId ? ["interface", "port", "bridge"] : TRACE_PLACES
}

function stepAt(side: Side, place: TracePlace, inbound: boolean, isBack: boolean): Step {
  const kinds = isBack ? ["reply", "reset"] : ["request"]
  const sighting = side.sightings.find(
    (each) => each.place === place && each.inbound === inbound && kinds.includes(each.kind),
  )
  return { side, place, inbound, isBack, isWatched: side.watched.includes(place), sighting }
}

/** Where a packet was seen last (-1: nowhere), and the next watched place, as indexes of steps. */
export interface Loss {
  last: number
  next: number
}

/** Returns where packets of at least `size` were lost, or null if such a packet was seen at the last watched place. */
export function lossOf(steps: readonly Step[], size: number): Loss | null {
  const last = steps.findLastIndex(({ sighting }) => sighting !== undefined && sighting.size >= size)
  const next = steps.findIndex(({ isWatched }, index) => isWatched && index > last)
  return next < 0 ? null : { last, next }
}

/**
 * Whether the workload has received an answer or a reset. If `size` is given, the packet must be at least that large.
 */
export function isAnswered(sightings: readonly TraceSighting[], size?: number): boolean {
  return sightings.some(
    (each) =>
      each.place === "interface" && each.inbound && ["reply", "reset"].includes(each.kind) && each.size >= (size ?? 0),
  )
}

/** Returns the addresses of the outermost IP header, such as `10.65.10.2 > 10.65.10.3`. */
export function addressesIn(sighting: TraceSighting | undefined): string | undefined {
  return sighting?.headers.find(({ layer }) => layer.startsWith("IPv"))?.text.split(",")[0]
}
