/** What is written on boxes and lines beyond their names: the addresses in use, and the faults of a lab. */
import { workloadName } from "../absences.ts"
import { listOf } from "../../../base/name-list.ts"
import { bareIp, familyOf } from "../../../model/addresses/ip.ts"
import type { Inside } from "../../../model/diagnostics/trace.ts"
import type { EndpointView } from "../../../model/endpoints/endpoint.ts"
import type { ShownFault } from "../../lab-facts.ts"
import { faultsBetween, groupOf } from "../lab-faults.ts"
import type { Line } from "./elements.ts"
import type { Workload } from "./workloads.ts"

const NAMES_MAX = 2

export interface Marks {
  /**
   * What workloads have configured, by endpoint id. It covers the networks whose workloads may choose their addresses.
   */
  insides: ReadonlyMap<string, Inside>
  faults: readonly ShownFault[]
}

/** Returns the addresses that the endpoint's workload uses, without link-local addresses. */
export function addressesInUse(endpoint: EndpointView, { insides }: Pick<Marks, "insides">): string[] {
  const found =
    insides.get(endpoint.id)?.addresses ?? [endpoint.ip, endpoint.ip6].flatMap((ip) => (ip ? bareIp(ip) : []))
  return [...new Set(found)].filter((address) => !address.startsWith("fe80:"))
}

/** Whether the workload has several interfaces, and its kernel forwards between them. */
export function isRouter({ endpoints }: Workload, { insides }: Pick<Marks, "insides">): boolean {
  const forwards = (endpoint: EndpointView) => {
    const off = insides.get(endpoint.id)?.notForwarded
    return off !== undefined && addressesInUse(endpoint, { insides }).some((ip) => !off.includes(familyOf(ip)))
  }
  return endpoints.length > 1 && endpoints.some(forwards)
}

/** Describes the faults that name the workload or its node, unless one of its links shows them. */
export function faultsAt({ endpoints }: Workload, lines: readonly Line[], faults: readonly ShownFault[]): string[] {
  const onLinks = new Set(lines.flatMap((line) => (line.kind === "link" ? faultsBetween(line.ends, faults) : [])))
  return faults.flatMap((fault) => {
    const own = Math.max(...endpoints.map((each) => groupOf(fault, each)))
    if (own < 0 || onLinks.has(fault)) return []
    if (fault.isOfCable) return fault.effect
    const others = listOf(fault.groups.toSpliced(own, 1).flat(), NAMES_MAX)
    return fault.isCut ? `cut from ${others}` : `${fault.effect} with ${others}`
  })
}

/** Returns the rows of a line's label. The first row is the line's name. */
export function labelOf(line: Line, marks: Pick<Marks, "insides">): string[] {
  switch (line.kind) {
    case "link": {
      const ends = line.ends.flatMap((end) =>
        addressesInUse(end, marks)
          .slice(0, 1)
          .map((ip) => `${workloadName(end)} ${ip}`),
      )
      return [line.network.name, ...ends]
    }
    case "interface":
      return addressesInUse(line.endpoint, marks).slice(0, 1)
    case "route":
      return [line.route.unverified ? "route unknown" : line.route.state === "up" ? "route" : "route down"]
    case "flow":
      return [line.look === "allowed" ? line.text : `${line.look} ${line.text}`]
    case "member":
    case "trace":
      return []
  }
}
