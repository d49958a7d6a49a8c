/**
 * The desired state of `--publish-from` on a host. A port is known by its destination after NAT, so that the filter
 * applies to exactly the connections that ovl translates, at whichever address and port of the host they arrive.
 */
import type { ServicePortState } from "../services/ports.ts"
import type { PublishedPort } from "./firewall.ts"

/** The chain of the table `inet ovl-edge` that drops the packets of clients that are not listed. */
export const UNLISTED_CHAIN = "published-refused"

export type TransitPorts = Pick<ServicePortState, "protocol" | "transitPort" | "count">

export interface PortSources {
  /** A workload's address on the egress bridge, or the ports that stand for a service's published ports between nodes. */
  target: string | TransitPorts
  /** The subnets of the admitted clients, of both families. */
  sources: readonly string[]
}

/** Returns an entry for each target of these ports that admits only some clients. */
export function portSources(
  ofWorkloads: readonly PublishedPort[],
  ofServices: readonly ServicePortState[] = [],
): PortSources[] {
  const all: PortSources[] = []
  for (const { to, to6, publishFrom: sources } of ofWorkloads)
    if (sources) all.push({ target: to, sources }, ...(to6 ? [{ target: to6, sources }] : []))
  for (const { protocol, transitPort, count, publishFrom: sources } of ofServices)
    if (sources) all.push({ target: { protocol, transitPort, count }, sources })
  return distinctTargets(all)
}

/** Keeps the last entry of each target, in an order that depends only on the targets. */
export function distinctTargets(all: readonly PortSources[]): PortSources[] {
  const byTarget = new Map(all.map((each) => [JSON.stringify(each.target), each]))
  return [...byTarget.keys()].sort().map((key) => byTarget.get(key)!)
}
