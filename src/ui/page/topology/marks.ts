/** What is written on boxes and lines beyond their names: the addresses in use, and the faults of a lab. */
import { bareIp, familyOf } from "../../../model/addresses/ip.ts"
import type { Inside } from "../../../model/diagnostics/trace.ts"
import type { EndpointView } from "../../../model/endpoints/endpoint.ts"
import { qualifiedName } from "../../../model/name-rule.ts"
import type { ShownFault } from "../../lab-facts.ts"
import type { Line } from "./elements.ts"
import { type Workload, workloadName } from "./workloads.ts"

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

/** Returns the name of the endpoint's workload as the commands of `ovl lab` take it. */
export function nameInLab(endpoint: EndpointView): string {
  return qualifiedName({ name: workloadName(endpoint), tenant: endpoint.tenant })
}

export function networkInLab({ network, tenant }: EndpointView): string {
  return qualifiedName({ name: network, tenant })
}

/**
 * Returns the index of the fault's group that has the endpoint's workload or node. Returns -1 if there is no such
 * group, or the fault applies on another network.
 */
function groupOf(fault: ShownFault, endpoint: EndpointView): number {
  if (fault.network !== undefined && fault.network !== networkInLab(endpoint)) return -1
  const name = fault.of === "nodes" ? endpoint.node : nameInLab(endpoint)
  return fault.groups.findIndex((group) => group.includes(name))
}

/** The faults that apply to frames between two endpoints of one network. */
export function faultsBetween([a, b]: readonly EndpointView[], faults: readonly ShownFault[]): ShownFault[] {
  if (!a || !b) return []
  return faults.filter((fault) => {
    const one = groupOf(fault, a)
    const other = groupOf(fault, b)
    return one !== other && (fault.isOfCable || (one >= 0 && other >= 0))
  })
}

/** The faults that name the workload or its node, unless one of its links shows them. */
export function faultsAt({ endpoints }: Workload, lines: readonly Line[], faults: readonly ShownFault[]): ShownFault[] {
  const onLinks = new Set(lines.flatMap((line) => (line.kind === "link" ? faultsBetween(line.ends, faults) : [])))
  return faults.filter((fault) => !onLinks.has(fault) && endpoints.some((each) => groupOf(fault, each) >= 0))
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
