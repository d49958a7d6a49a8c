/** The boxes and lines of the topology, and their ids. */
import type { EndpointView } from "../../../model/endpoints/endpoint.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import type { ServiceView } from "../../../model/services/service.ts"
import type { Look } from "../flow-states.ts"
import type { Workload } from "./workloads.ts"

export type Box = { id: string; frame?: string } & (
  | { kind: "workload"; workload: Workload }
  /**
   * A network's frame. `members` are its workloads without a line, which stand in rows below its name. `drawn` counts
   * its endpoints that are drawn.
   */
  | { kind: "network"; network: NetworkView; members: Workload[]; drawn: number }
  /** A workload that has left its network, and that a flow still names. */
  | { kind: "gone"; name: string; state: string; isMissed: boolean }
  | { kind: "service"; service: ServiceView }
  /** The destination of a route, or an end of a flow or a trace that has no other box. */
  | { kind: "address"; address: string }
)

export type Line = { id: string; from: string; to: string } & (
  | { kind: "link"; network: NetworkView; ends: EndpointView[] }
  /** A line from a workload with several networks to one of those networks. */
  | { kind: "interface"; endpoint: EndpointView }
  | { kind: "route"; route: RouteView }
  | { kind: "member" }
  | { kind: "flow"; text: string; look: Look }
  /** A step of the shown trace between two boxes that no other line joins. */
  | { kind: "trace" }
)

/** Returns the network of a link or interface line, or null for any other kind of line. */
export function networkOf(line: Line): string | null {
  if (line.kind === "link") return line.network.name
  return line.kind === "interface" ? line.endpoint.network : null
}

export function boxId(kind: Box["kind"], name: string): string {
  return `${kind} ${name}`
}

/**
 * Returns the id of a service's box. It includes the network, because two networks may have services of the same name.
 */
export function serviceId(name: string, network: string): string {
  return boxId("service", `${name} ${network}`)
}
