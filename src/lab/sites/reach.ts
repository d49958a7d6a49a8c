/** Derives from a topology which connections the routers of its sites let through, and at which addresses. Pure. */
import { PEER_PORT } from "../../base/limits.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { LabHost, Topology } from "../topology.ts"
import { type LabSite, onePort, overlaps, plainHosts, type SiteOfHost, type Traffic } from "./site.ts"

export type Sites = Pick<Topology, "hosts" | "sites">

export function sitesOfHosts({ hosts, sites = [] }: Sites): SiteOfHost {
  const nodes = hosts.flatMap(({ name, site }) => (site === undefined ? [] : [[name, site] as const]))
  const others = plainHosts({ sites }).map(({ name, site }) => [name, site.name] as const)
  return new Map([...nodes, ...others, ...sites.map(({ name }) => [name, name] as const)])
}

/**
 * Returns the site of a node or of a host without a daemon; undefined for a host on the underlay or an unknown name.
 */
export function siteOf({ hosts, sites }: Sites, name: string): LabSite | undefined {
  const host = hosts.find((each) => each.name === name)
  return sites?.find((site) => site.name === host?.site || site.hosts?.some((each) => each.name === name))
}

/** Returns the address that the node has on the underlay, after the NAT of its site. */
export function outerAddress(lab: Sites, host: LabHost): string {
  return host.publicAddress ?? bareIp((siteOf(lab, host.name) ?? host).address)
}

/** The address to which the host `from` sends packets for the node. */
export function addressFrom(lab: Sites, from: string, to: LabHost): string {
  return siteOf(lab, from)?.name === to.site ? bareIp(to.address) : outerAddress(lab, to)
}

/** Returns whether the site's router lets `traffic`, which must be a single port, out. True without a site. */
export function mayLeave(site: LabSite | undefined, traffic: Traffic): boolean {
  return !site || (!includes(site.block, traffic) && (site.allow === null || includes(site.allow, traffic)))
}

/** Returns whether `traffic` that is sent to the node's underlay address reaches the node through its site's router. */
export function isForwardedTo({ site, publicAddress, forward = [] }: LabHost, traffic: Traffic): boolean {
  return site === undefined || publicAddress !== undefined || includes(forward, traffic)
}

function includes(list: readonly Traffic[], traffic: Traffic): boolean {
  return list.some((each) => overlaps(each, traffic))
}

export function portOf({ port = PEER_PORT }: LabHost): number {
  return port
}

/** Why the node cannot connect to the server's port; null if it can. */
export function obstacleTo(lab: Sites, from: LabHost, server: LabHost): string | null {
  if (from.site === server.site) return null
  const traffic = onePort("tcp", portOf(server))
  const port = `tcp ${portOf(server)}`
  if (!isForwardedTo(server, traffic)) return `${server.name} has neither public-address nor forward: [${port}]`
  if (includes(siteOf(lab, server.name)?.block ?? [], traffic)) return `site ${server.site} blocks ${port}`
  return mayLeave(siteOf(lab, from.name), traffic) ? null : `site ${from.site} does not let ${port} out`
}

/** Returns the servers that a node joins: `preferred` if the node can connect to it, or else all reachable servers. */
export function serversToJoin(lab: Sites, host: LabHost, preferred: LabHost): LabHost[] {
  if (obstacleTo(lab, host, preferred) === null) return [preferred]
  return lab.hosts.filter((each) => each.role === "server" && each.name !== host.name && !obstacleTo(lab, host, each))
}
