/** Resolves the underlay of a lab file: its subnet, and the hosts with their addresses and cables. */
import { ETHERNET_MTU_BYTES } from "../../base/limits.ts"
import { nearest } from "../../base/nearest.ts"
import {
  type Cidr,
  cidrSize,
  containsAddress,
  firstHost,
  formatCidr,
  formatIpv4,
  lastHost,
  parseCidr,
  parseIpv4,
} from "../../model/addresses/ipv4.ts"
import { parseValue } from "../faults/values.ts"
import { SWITCH_NAMESPACE } from "../paths.ts"
import type { LabHost, Topology } from "../topology.ts"
import { SWITCH_BRIDGE } from "../underlay/desired.ts"
import { type MistakeReport, UniqueValues } from "./file-error.ts"
import type { LabFile } from "./schema.ts"
import type { Path } from "./yaml-source.ts"
import { bareIp } from "../../model/addresses/ip.ts"

const DEFAULT_SUBNET = "192.168.1.0/24"
const DEFAULT_OUTSIDE = { name: "outside", address: "203.0.113.1" }
/** Prefix lengths of the underlay subnet. A /29 has addresses for five nodes and the outside host. */
const PREFIX_MIN = 8
const PREFIX_MAX = 29

/** A host's interface on the switch has the host's name, so names with another meaning there are reserved. */
const RESERVED = new Map([
  [SWITCH_NAMESPACE, "the name of the switch"],
  [SWITCH_BRIDGE, "the name of the switch's bridge"],
  ["lo", "the name of the loopback interface"],
  ["all", "reserved by the kernel (/proc/sys/net/ipv4/conf/all)"],
  ["default", "reserved by the kernel (/proc/sys/net/ipv4/conf/default)"],
])

type Underlay = Pick<Topology, "underlay" | "hosts" | "outside">

/** Null if the underlay subnet is invalid. Adds the names of hosts to `names`. */
export function resolveUnderlay(
  file: LabFile,
  report: MistakeReport,
  names: UniqueValues,
  before: Topology | null,
): Underlay | null {
  const underlay = file.underlay ?? {}
  const mtu = underlay.mtu ?? ETHERNET_MTU_BYTES
  const subnet = underlaySubnet(underlay.subnet ?? DEFAULT_SUBNET, report)
  if (subnet === null) return null
  const addresses = new UniqueValues()
  const outside = resolveOutside(file, subnet, report, names, addresses)
  const hosts = resolveHosts(file, subnet, report, names, addresses, before)
  if (hosts.length === 0) report.add(["nodes"], "a lab needs at least one node")
  else if (!hosts.some((host) => host.role === "server")) report.add(["nodes"], "at least one node must be a server")
  return { underlay: { subnet: formatCidr(subnet), mtu }, hosts, outside }
}

function underlaySubnet(text: string, report: MistakeReport): Cidr | null {
  const path = ["underlay", "subnet"]
  const subnet = report.validate(path, () => parseCidr(text))
  if (subnet === null) return null
  if (subnet.prefix < PREFIX_MIN || subnet.prefix > PREFIX_MAX) {
    report.add(path, `the prefix length of the underlay must be from ${PREFIX_MIN} to ${PREFIX_MAX}`)
    return null
  }
  return subnet
}

/** Parses a host address in the subnet. Reports an invalid one and returns null. */
function underlayAddress(text: string, subnet: Cidr, path: Path, report: MistakeReport): number | null {
  const address = parseIpv4(text)
  const why =
    address === null
      ? "not an IPv4 address"
      : !containsAddress(subnet, address)
        ? `outside the underlay subnet ${formatCidr(subnet)}`
        : address < firstHost(subnet)
          ? "the network address of the subnet"
          : address > lastHost(subnet)
            ? "the broadcast address of the subnet"
            : null
  if (why === null) return address
  report.add(path, `${text}: ${why}`)
  return null
}

function resolveOutside(
  file: LabFile,
  subnet: Cidr,
  report: MistakeReport,
  names: UniqueValues,
  addresses: UniqueValues,
): Topology["outside"] {
  const { name = DEFAULT_OUTSIDE.name, address = DEFAULT_OUTSIDE.address } = file.outside ?? {}
  names.claim(name, "the outside host")
  const requested = file.underlay?.gateway
  const own =
    requested === undefined ? lastHost(subnet) : underlayAddress(requested, subnet, ["underlay", "gateway"], report)
  const underlay = formatIpv4(own ?? lastHost(subnet))
  addresses.claim(underlay, "the outside host")
  const path = ["outside", "address"]
  const parsed = parseIpv4(address)
  if (parsed === null) report.add(path, `${address}: not an IPv4 address`)
  else if (containsAddress(subnet, parsed)) report.add(path, `${address}: inside the underlay subnet`)
  if (RESERVED.has(name)) report.add(["outside", "name"], `${name} is ${RESERVED.get(name)}`)
  return { name, underlay: `${underlay}/${subnet.prefix}`, address: `${address}/32` }
}

function resolveHosts(
  file: LabFile,
  subnet: Cidr,
  report: MistakeReport,
  names: UniqueValues,
  addresses: UniqueValues,
  before: Topology | null,
): LabHost[] {
  const entries = Object.entries(file.nodes)
  const anyServer = entries.some(([, node]) => node.role === "server")
  const assigned = new Map<string, number>()
  for (const [name, { address }] of entries) {
    const path = ["nodes", name]
    const other = names.claim(name, `node ${name}`)
    if (other !== null) report.addForKey(path, `the name is used by ${other}`)
    if (RESERVED.has(name)) report.addForKey(path, `${name} is ${RESERVED.get(name)}`)
    if (address === undefined) continue
    const parsed = underlayAddress(address, subnet, [...path, "address"], report)
    if (parsed === null) continue
    const owner = addresses.claim(formatIpv4(parsed), `node ${name}`)
    if (owner !== null) report.add([...path, "address"], `${address} is used by ${owner}`)
    assigned.set(name, parsed)
  }
  // Nodes without an address in the file keep their current one; only then are free addresses assigned.
  for (const host of before?.hosts ?? []) {
    const known = parseIpv4(bareIp(host.address))
    const asksForNone = file.nodes[host.name] && file.nodes[host.name]!.address === undefined
    if (known === null || !asksForNone || !containsAddress(subnet, known)) continue
    if (addresses.claim(formatIpv4(known), `node ${host.name}`) === null) assigned.set(host.name, known)
  }
  return entries.map(([name, node], at): LabHost => {
    const path = ["nodes", name]
    const address = assigned.get(name) ?? nextFree(subnet, addresses, `node ${name}`)
    if (address === null) report.addForKey(path, `the underlay subnet ${formatCidr(subnet)} has no free address`)
    const role = node.role ?? (at === 0 && !anyServer ? "server" : "client")
    const rate = node.rate === undefined ? undefined : rateBits(node.rate, [...path, "rate"], report)
    const common = file.underlay?.rate === undefined ? null : rateBits(file.underlay.rate, ["underlay", "rate"], report)
    return {
      name,
      address: `${formatIpv4(address ?? subnet.address)}/${subnet.prefix}`,
      role,
      mtu: node.mtu ?? file.underlay?.mtu ?? ETHERNET_MTU_BYTES,
      rateBits: rate ?? common,
      cable: node.link ?? "up",
    }
  })
}

function nextFree(subnet: Cidr, addresses: UniqueValues, owner: string): number | null {
  // Ends after at most as many steps as there are nodes.
  for (let offset = 0; offset < cidrSize(subnet); offset++) {
    const address = firstHost(subnet) + offset
    if (address > lastHost(subnet)) break
    if (addresses.claim(formatIpv4(address), owner) === null) return address
  }
  return null
}

function rateBits(text: string, path: Path, report: MistakeReport): number | null {
  return report.validate(path, () => parseValue("rate", text)) || null
}

/** `unknown node swarm-3: did you mean swarm-03?` */
export function unknownName(name: string, kind: string, known: readonly string[]): string {
  const suggestion = nearest(name, known)
  if (suggestion) return `unknown ${kind} ${name}: did you mean ${suggestion}?`
  return `unknown ${kind} ${name}${known.length === 0 ? "" : `: known are ${known.join(", ")}`}`
}
