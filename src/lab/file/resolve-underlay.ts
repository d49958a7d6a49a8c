/** Resolves the underlay of a lab file: its subnet, its sites, and the hosts with their addresses and cables. */
import { ETHERNET_MTU_BYTES } from "../../base/limits.ts"
import { nearest } from "../../base/nearest.ts"
import { parseValue } from "../faults/values.ts"
import { SWITCH_NAMESPACE } from "../paths.ts"
import type { LabHost, Topology } from "../topology.ts"
import { SWITCH_BRIDGE } from "../underlay/desired.ts"
import type { MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import { Segment } from "./host-addresses.ts"
import {
  checkSites,
  plainHostRequests,
  publicAddressRequests,
  resolveSites,
  siteFieldsOf,
  siteSegments,
} from "./resolve-sites.ts"
import type { LabFile } from "./schema.ts"
import type { Path } from "../../model/file/yaml-source.ts"
import { formatSubnet, parseIp, subnetContains } from "../../model/addresses/ip.ts"

const DEFAULT_SUBNET = "192.168.1.0/24"
/**
 * The default underlay of a lab with sites: TEST-NET-2 of RFC 5737. The underlay then stands for the internet, and the
 * sites use the private ranges.
 */
const DEFAULT_SUBNET_WITH_SITES = "198.51.100.0/24"
const DEFAULT_OUTSIDE = { name: "outside", address: "203.0.113.1" }

/** A host's interface on the switch has the host's name, so names with another meaning there are reserved. */
const RESERVED = new Map([
  [SWITCH_NAMESPACE, "the name of the switch"],
  [SWITCH_BRIDGE, "the name of the switch's bridge"],
  ["lo", "the name of the loopback interface"],
  ["all", "reserved by the kernel (/proc/sys/net/ipv4/conf/all)"],
  ["default", "reserved by the kernel (/proc/sys/net/ipv4/conf/default)"],
])

type Underlay = Pick<Topology, "underlay" | "hosts" | "sites" | "outside">

/** Resolves the underlay and adds the names of hosts to `names`. Returns null if the underlay subnet is invalid. */
export function resolveUnderlay(
  file: LabFile,
  report: MistakeReport,
  names: UniqueValues,
  before: Topology | null,
): Underlay | null {
  const hasSites = Object.keys(file.sites ?? {}).length > 0
  const { subnet = hasSites ? DEFAULT_SUBNET_WITH_SITES : DEFAULT_SUBNET, mtu = ETHERNET_MTU_BYTES } =
    file.underlay ?? {}
  const underlay = Segment.parse(subnet, "underlay", ["underlay", "subnet"], report)
  if (underlay === null) return null
  const outside = resolveOutside(file, underlay, report, names)
  checkNames(file, report, names)
  const segments = siteSegments(file, underlay, outside.address, report)
  const requestsIn = (site?: string) =>
    Object.entries(file.nodes).flatMap(([name, node]) => {
      const current = before?.hosts.find((host) => host.name === name && host.site === site)?.address
      const request = { owner: `node ${name}`, path: ["nodes", name, "address"], requested: node.address, current }
      return node.site === site ? request : []
    })
  underlay.assign([...requestsIn(), ...publicAddressRequests(file, before)])
  for (const [name, segment] of segments) segment.assign([...requestsIn(name), ...plainHostRequests(file, name)])
  const hosts = resolveHosts(file, underlay, segments, report)
  if (hosts.length === 0) report.add(["nodes"], "a lab needs at least one node")
  else if (!hosts.some((host) => host.role === "server")) report.add(["nodes"], "at least one node must be a server")
  const placed = { hosts, ...(hasSites && { sites: resolveSites(file, segments, underlay, report) }) }
  // Sites are checked only in an otherwise valid file, because earlier mistakes would cause follow-up errors.
  if (report.mistakes.length === 0) checkSites(placed, report)
  return { underlay: { subnet: formatSubnet(underlay.subnet), mtu }, ...placed, outside }
}

function resolveOutside(
  file: LabFile,
  segment: Segment,
  report: MistakeReport,
  names: UniqueValues,
): Topology["outside"] {
  const { name = DEFAULT_OUTSIDE.name, address = DEFAULT_OUTSIDE.address } = file.outside ?? {}
  names.claim(name, "the outside host")
  const underlay = segment.assignGateway("the outside host", ["underlay", "gateway"], file.underlay?.gateway)
  const path = ["outside", "address"]
  const parsed = parseIp(address)
  if (parsed?.family !== 4) report.add(path, `${address}: not an IPv4 address`)
  else if (subnetContains(segment.subnet, parsed)) report.add(path, `${address}: inside the underlay subnet`)
  if (RESERVED.has(name)) report.add(["outside", "name"], `${name} is ${RESERVED.get(name)}`)
  return { name, underlay, address: `${address}/32` }
}

function checkNames(file: LabFile, report: MistakeReport, names: UniqueValues): void {
  const check = (kind: string, path: Path, entries: object = {}) => {
    for (const name of Object.keys(entries)) {
      const other = names.claim(name, `${kind} ${name}`)
      if (other !== null) report.addForKey([...path, name], `the name is used by ${other}`)
      if (RESERVED.has(name)) report.addForKey([...path, name], `${name} is ${RESERVED.get(name)}`)
    }
  }
  check("site", ["sites"], file.sites)
  check("node", ["nodes"], file.nodes)
  for (const [site, { hosts }] of Object.entries(file.sites ?? {})) check("host", ["sites", site, "hosts"], hosts)
}

function resolveHosts(
  file: LabFile,
  underlay: Segment,
  segments: ReadonlyMap<string, Segment>,
  report: MistakeReport,
): LabHost[] {
  const entries = Object.entries(file.nodes)
  const sites = Object.keys(file.sites ?? {})
  const anyServer = entries.some(([, node]) => node.role === "server")
  return entries.map(([name, node], at): LabHost => {
    const path = ["nodes", name]
    const { site, port } = node
    const role = node.role ?? (at === 0 && !anyServer ? "server" : "client")
    if (site !== undefined && !sites.includes(site)) report.add([...path, "site"], unknownName(site, "site", sites))
    if (port !== undefined && role === "client") report.addForKey([...path, "port"], "only a server has a port")
    const rate = node.rate === undefined ? undefined : rateBits(node.rate, [...path, "rate"], report)
    const common = file.underlay?.rate === undefined ? null : rateBits(file.underlay.rate, ["underlay", "rate"], report)
    return {
      name,
      address: (segments.get(site ?? "") ?? underlay).addressOf(`node ${name}`),
      role,
      mtu: node.mtu ?? file.underlay?.mtu ?? ETHERNET_MTU_BYTES,
      rateBits: rate ?? common,
      cable: node.link ?? "up",
      ...(port !== undefined && { port }),
      ...siteFieldsOf(file, name, underlay, report),
    }
  })
}

function rateBits(text: string, path: Path, report: MistakeReport): number | null {
  return report.validate(path, () => parseValue("rate", text)) || null
}

/** Returns the message for an unknown name, such as `unknown node swarm-3: did you mean swarm-03?` */
export function unknownName(name: string, kind: string, known: readonly string[]): string {
  const suggestion = nearest(name, known)
  if (suggestion) return `unknown ${kind} ${name}: did you mean ${suggestion}?`
  return `unknown ${kind} ${name}${known.length === 0 ? "" : `: known are ${known.join(", ")}`}`
}
