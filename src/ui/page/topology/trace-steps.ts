/** Turns a trace into steps between workloads, services and addresses. */
import { type LegEnds, legEnds } from "../../../base/matched-texts.ts"
import type { TraceHop, TraceView } from "../../../model/diagnostics/trace.ts"

export interface Step extends LegEnds {
  direction: TraceHop["direction"]
  /** False if the packet did not get beyond this step. `from` equals `to` if the packet ended inside a router. */
  ok: boolean
  /** The end of the step that is a service of `network`, if any. A workload may have the same name. */
  serviceEnd?: "from" | "to"
}

/** The way between two workloads, or to an address. `service` is the service that translates the packet on that way. */
type Leg = Step & Pick<TraceHop, "service">

export function stepsOf(trace: TraceView): Step[] {
  const steps = legsOf(trace).flatMap(splitAtService)
  // The kernel chooses a member before it applies the rules. But the missing rule and the refused flow name the service.
  const isRefusedService = trace.hops.at(-1)?.code === "rule_missing" && steps.at(-1)?.serviceEnd === "from"
  return isRefusedService ? [...steps.slice(0, -2), { ...steps.at(-2)!, ok: false }] : steps
}

function legsOf({ from, to, hops }: TraceView): Leg[] {
  const legs: Leg[] = []
  for (const [index, { leg, direction, ok, service }] of hops.entries()) {
    const before = hops[index - 1]
    const last = legs.at(-1)
    const isTurning = last !== undefined && last.direction !== direction
    const usual = isTurning ? { ...last, from: last.to, to: last.from } : (last ?? { from, to, network: null })
    const next: Leg = { ...(endsOf(leg) ?? usual), direction, ok }
    // The first hops of a routed trace to a name or a service have no `leg`, and belong to the leg that follows them.
    const isSameLeg = last !== undefined && !isTurning && (before?.leg === leg || before?.leg === undefined)
    if (isSameLeg) Object.assign(last, next)
    else legs.push(next)
    if (service && direction === "there") legs.at(-1)!.service = service
  }
  return legs
}

/** Returns the ends that a hop's `leg` names. A hop inside a router has only the router's name. */
function endsOf(leg: string | undefined): LegEnds | null {
  if (leg === undefined) return null
  return leg.includes(" ") ? legEnds(leg) : { from: leg, to: leg, network: null }
}

function splitAtService({ service, ...step }: Leg): Step[] {
  if (!service) return [step]
  const { name, network, member } = service
  const toService: Step = { ...step, network, to: name, serviceEnd: "to" }
  const fromService: Step = { ...step, network, from: name, serviceEnd: "from" }
  if (member === undefined) return [step.direction === "there" ? toService : fromService]
  if (step.direction === "there")
    return [
      { ...toService, ok: true },
      { ...fromService, to: member },
    ]
  const fromMember = { ...toService, from: member }
  return step.ok ? [fromMember, fromService] : [fromMember]
}

/** Says where a step leads, or where the packet was lost. */
export function stepText({ from, to, ok, serviceEnd }: Step): string {
  const target = serviceEnd === "to" ? `service ${to}` : to
  if (ok) return `→ ${target}`
  return from === to && !serviceEnd ? `✕ in ${target}` : `✕ to ${target}`
}
