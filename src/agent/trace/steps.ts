/** The places that a packet and its answer pass, in order, with what was seen at each. Pure. */
import { TRACE_PLACES, type TraceEnd, type TracePlace, type TraceSighting } from "../../model/diagnostics/trace.ts"
import type { Verdict } from "../../model/rules/verdict.ts"
import { isWayBack, type TracePlan } from "./trace-plan.ts"

export interface Side extends TraceEnd {
  node: string
  workload: string
}

export interface TraceFacts {
  plan: TracePlan
  source: Side
  /** Null if the address belongs to no endpoint, or its node does not participate. */
  target: Side | null
  /** The target's node, if it takes no part. */
  silent: { node: string; why: string } | null
  /** Set if the packet goes from one member of a closed network to another. */
  verdict?: Verdict | undefined
}

export interface Step {
  side: Side
  place: TracePlace
  /** Towards the side's workload. */
  inbound: boolean
  isBack: boolean
  isWatched: boolean
  sighting: TraceSighting | undefined
}

export function stepsOf(facts: TraceFacts): Step[] {
  const { plan, source, target } = facts
  const places = placesOf(facts)
  const half = (side: Side | null, inbound: boolean, isBack: boolean): Step[] => {
    if (side === null) return []
    // Egress that ovl does not manage is not traced.
    if (side === source && plan.path === "egress" && plan.source.egress === null)
      return [stepAt(side, "interface", inbound, isBack)]
    // Two workloads of one node have the outermost place in common.
    const own = !inbound && places.length > 1 && source.node === target?.node ? places.slice(0, -1) : places
    return (inbound ? own.toReversed() : own).map((place) => stepAt(side, place, inbound, isBack))
  }
  // The answer may take other legs, unless it is next seen at the sender.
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

/** From the workload outwards. */
function placesOf({ plan, source: { sightings } }: TraceFacts): readonly TracePlace[] {
  const { source, target, path, isOwnHost } = plan
  // Answered by `lo`, or through an interface that is not ovl's.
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

/** Null if a packet of this size was seen at the last watched place. */
export function lossOf(steps: readonly Step[], size: number): Loss | null {
  const last = steps.findLastIndex(({ sighting }) => sighting !== undefined && sighting.size >= size)
  const next = steps.findIndex(({ isWatched }, index) => isWatched && index > last)
  return next < 0 ? null : { last, next }
}

/** The workload has received an answer or a reset: to a packet of this size, if one is given. */
export function isAnswered(sightings: readonly TraceSighting[], size?: number): boolean {
  return sightings.some(
    (each) =>
      each.place === "interface" && each.inbound && ["reply", "reset"].includes(each.kind) && each.size >= (size ?? 0),
  )
}

/** `10.65.10.2 > 10.65.10.3`, of the outermost IP header. */
export function addressesIn(sighting: TraceSighting | undefined): string | undefined {
  return sighting?.headers.find(({ layer }) => layer.startsWith("IPv"))?.text.split(",")[0]
}
