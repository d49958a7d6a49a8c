/** Describes failures of egress and published ports as problems of the node's status. */
import { listOf } from "../../base/name-list.ts"
import { diagnosis } from "../observations/cause-search.ts"
import type { PathFailure } from "./forwarded-path.ts"
import type { ObservedPort } from "./observed-ports.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const EGRESS_CODES = { broken: "egress_failing", filtered: "probe_dropped", beyond: "outside_unreachable" } as const
const PORT_CODES = { broken: "port_not_forwarded", filtered: "probe_dropped", beyond: "port_unanswered" } as const

const UPLINK_HINT = "check the gateway and the uplink"
const HOST_HINT = "run `ovl doctor` on this node, and see `nft list ruleset`, `ip rule` and `tc qdisc`"

/** `name` names the way out, such as `IPv4 egress`. */
export function egressProblem(name: string, { kind, symptom, cause }: PathFailure): Problem {
  const hint = kind === "beyond" ? UPLINK_HINT : HOST_HINT
  return newProblem(EGRESS_CODES[kind], diagnosis(`${name}: ${symptom}`, cause, hint))
}

/** Returns one problem for all ports of a tenant that fail alike, with the first cause that was found for them. */
export function portProblems(failures: readonly (PathFailure & { port: ObservedPort })[]): Problem[] {
  const groups = Map.groupBy(failures, ({ port, kind, symptom }) => `${port.tenant} ${kind} ${symptom}`)
  return [...groups.values()].flatMap((group) => {
    const first = group.find(({ cause }) => cause !== null) ?? group[0]
    if (!first) return []
    const { kind, symptom, cause } = first
    const names = listOf(group.map(({ port }) => `${port.subject} of ${port.owner}`))
    const text = `${group.length > 1 ? "ports" : "port"} ${names}: ${symptom}`
    const hint = kind === "beyond" ? "run `ovl status` on the nodes of the service's members" : HOST_HINT
    return newProblem(PORT_CODES[kind], { ...diagnosis(text, cause, hint), tenant: first.port.tenant })
  })
}
