/** Derives from a topology which connections its routers pass, and at which addresses. Pure. */
import { PEER_PORT } from "../../base/limits.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { LabHost, Topology } from "../topology.ts"
import { type LabSite, onePort, overlaps, plainHosts, type SiteOfHost, type Traffic } from "./site.ts"

type Sites = Pick<Topology, "hosts" | "sites">

export function sitesOfHosts({ hosts, sites = [] }: Sites): SiteOfHost {
  const nodes = hosts.flatMap(({ name, site }) => (site === undefined ? [] : [[name, site] as const]))
  const others = plainHosts({ sites }).map(({ name, site }) => [name, site.name] as const)
  return new Map([...nodes, ...others, ...sites.map(({ name }) => [name, name] as const)])
}

/** Of a node or a host without a daemon; undefined for one on the underlay, and for other names. */
export function siteOf({ hosts, sites }: Sites, name: string): LabSite | undefined {
  const host = hosts.find((each) => each.name === name)
  return sites?.find((site) => site.name === host?.site || site.hosts?.some((each) => each.name === name))
}

/** The address that the underlay sees of this node. */
export function outerAddress(lab: Sites, host: LabHost): string {
  return host.publicAddress ?? bareIp((siteOf(lab, host.name) ?? host).address)
}

/** The address to which the host `from` sends packets for the node. */
export function addressFrom(lab: Sites, from: string, to: LabHost): string {
  return siteOf(lab, from)?.name === to.site ? bareIp(to.address) : outerAddress(lab, to)
}

/** `traffic` is one port. */
export function mayLeave(site: LabSite | undefined, traffic: Traffic): boolean {
  return !site || (!includes(site.block, traffic) && (site.allow === null || includes(site.allow, traffic)))
}

/** Whether `traffic` to the node's outer address is meant for this node. */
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
  const [traffic, port] = [onePort("tcp", portOf(server)), `tcp ${portOf(server)}`]
  if (!isForwardedTo(server, traffic)) return `${server.name} has neither public-address nor forward: [${port}]`
  if (includes(siteOf(lab, server.name)?.block ?? [], traffic)) return `site ${server.site} blocks ${port}`
  return mayLeave(siteOf(lab, from.name), traffic) ? null : `site ${from.site} does not let ${port} out`
}

/** The servers that a node joins: `preferred` if it can connect to that one, else all to which it can. */
export function serversToJoin(lab: Sites, host: LabHost, preferred: LabHost): LabHost[] {
  if (obstacleTo(lab, host, preferred) === null) return [preferred]
  return lab.hosts.filter((each) => each.role === "server" && each.name !== host.name && !obstacleTo(lab, host, each))
}
