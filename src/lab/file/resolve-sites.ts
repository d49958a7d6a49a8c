/** Resolves `sites` of a lab file, and the keys of nodes that refer to them. */
import { bareIp, formatSubnet, subnetsOverlap, parseIp, subnetContains } from "../../model/addresses/ip.ts"
import { obstacleTo } from "../sites/reach.ts"
import { type LabSite, overlaps, parseTraffic, type Traffic, TRAFFIC_FORMS } from "../sites/site.ts"
import type { LabHost, Topology } from "../topology.ts"
import type { MistakeReport } from "../../model/file/file-error.ts"
import { type AddressRequest, Segment } from "./host-addresses.ts"
import type { LabFile } from "./schema.ts"
import type { Path } from "../../model/file/yaml-source.ts"

const DEFAULT_SUBNET = "192.168.1.0/24"
/** The value of a node's `public-address` that requests the next free address of the underlay. */
const AUTO = "auto"

const routerOf = (site: string) => `site ${site}`
const hostOf = (name: string) => `host ${name}`
const publicOf = (node: string) => `the public address of ${node}`

/** Returns the subnet of each site by site name, leaving out the sites whose subnet is invalid. */
export function siteSegments(file: LabFile, underlay: Segment, outside: string, report: MistakeReport) {
  const segments = new Map<string, Segment>()
  for (const [name, { subnet: text = DEFAULT_SUBNET }] of Object.entries(file.sites ?? {})) {
    const path = ["sites", name, "subnet"]
    const segment = Segment.parse(text, "site", path, report)
    if (segment === null) continue
    const own = segment.subnet
    const internet = underlay.subnet
    const outsideIp = parseIp(bareIp(outside))
    if (subnetsOverlap(own, internet))
      report.add(path, `${text} overlaps the underlay subnet ${formatSubnet(internet)}`)
    else if (outsideIp && subnetContains(own, outsideIp))
      report.add(path, `${text} contains the address of the outside host`)
    segment.assignGateway(routerOf(name), path)
    segments.set(name, segment)
  }
  return segments
}

/** Returns the requests for the underlay addresses of site routers: their own, and the public addresses of nodes. */
export function publicAddressRequests(file: LabFile, before: Topology | null): AddressRequest[] {
  const request = (owner: string, entry: Path, text: string | undefined, current: string | undefined) => {
    return { owner, path: [...entry, "public-address"], requested: text === AUTO ? undefined : text, current }
  }
  const routers = Object.entries(file.sites ?? {}).map(([name, { "public-address": text }]) =>
    request(routerOf(name), ["sites", name], text, before?.sites?.find((each) => each.name === name)?.address),
  )
  const nodes = Object.entries(file.nodes).flatMap(([name, { "public-address": text }]) => {
    const current = before?.hosts.find((each) => each.name === name)?.publicAddress
    return text === undefined ? [] : request(publicOf(name), ["nodes", name], text, current)
  })
  return [...routers, ...nodes]
}

export function plainHostRequests(file: LabFile, site: string): AddressRequest[] {
  return Object.entries(file.sites![site]!.hosts ?? {}).map(([name, requested]) => {
    return { owner: hostOf(name), path: ["sites", site, "hosts", name], requested, current: undefined }
  })
}

export function resolveSites(
  file: LabFile,
  segments: ReadonlyMap<string, Segment>,
  underlay: Segment,
  report: MistakeReport,
): LabSite[] {
  return [...segments].map(([name, segment]) => {
    const { nat = "keep-ports", block, allow, hosts: entries = {} } = file.sites![name]!
    const hosts = Object.keys(entries).map((host) => ({ name: host, address: segment.addressOf(hostOf(host)) }))
    return {
      name,
      subnet: formatSubnet(segment.subnet),
      gateway: segment.addressOf(routerOf(name)),
      address: underlay.addressOf(routerOf(name)),
      nat,
      block: trafficList(block ?? [], ["sites", name, "block"], report),
      allow: allow === undefined ? null : trafficList(allow, ["sites", name, "allow"], report),
      ...(hosts.length > 0 && { hosts }),
    }
  })
}

function trafficList(texts: string | number | (string | number)[], path: Path, report: MistakeReport): Traffic[] {
  return [texts].flat().flatMap((text, at) => {
    const traffic = parseTraffic(String(text))
    const why = `${text}: not a protocol, or one with ports from 1 to 65535, as in: ${TRAFFIC_FORMS.join(", ")}`
    if (traffic === null) report.add(Array.isArray(texts) ? [...path, at] : path, why)
    return traffic ?? []
  })
}

/** Returns a node's `site`, `publicAddress` and `forward`. Keys that the file does not have are left out. */
export function siteFieldsOf(file: LabFile, name: string, underlay: Segment, report: MistakeReport): Partial<LabHost> {
  const { site, forward, "public-address": publicAddress } = file.nodes[name]!
  const path = ["nodes", name]
  const key = forward === undefined ? publicAddress && "public-address" : "forward"
  if (key && site === undefined) report.addForKey([...path, key], "needs a site: a node without one is public")
  else if (forward !== undefined && publicAddress !== undefined)
    report.addForKey([...path, "forward"], "all ports of its public-address lead to the node already")
  return {
    ...(site !== undefined && { site }),
    ...(publicAddress !== undefined && { publicAddress: bareIp(underlay.addressOf(publicOf(name))) }),
    ...(forward !== undefined && { forward: trafficList(forward, [...path, "forward"], report) }),
  }
}

/** Reports ports that are forwarded twice, and nodes that could not join. */
export function checkSites(lab: Pick<Topology, "hosts" | "sites">, report: MistakeReport): void {
  const servers = lab.hosts.filter(({ role }) => role === "server")
  for (const [at, host] of lab.hosts.entries()) {
    const path = ["nodes", host.name]
    const isForwarded = (traffic: Traffic) => host.forward?.some((own) => overlaps(own, traffic))
    const rival = lab.hosts.slice(0, at).find(({ site, forward }) => site === host.site && forward?.some(isForwarded))
    if (rival) report.add([...path, "forward"], `site ${host.site} forwards one of these ports to ${rival.name}`)
    const targets = host.role === "server" ? servers.slice(0, 1) : servers
    const obstacles = targets.map((server) => obstacleTo(lab, host, server))
    const what = host.role === "server" ? "the first server" : "a server"
    if (obstacles.length > 0 && !obstacles.includes(null))
      report.addForKey(path, `cannot connect to ${what}: ${[...new Set(obstacles)].join("; ")}`)
  }
}
