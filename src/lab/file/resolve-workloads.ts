/**
 * Resolves the workloads of a lab file. Addresses on the first network are assigned here and not by the cluster, so
 * that a lab has the same addresses each time it is created. `cluster/addresses.ts` assigns the others.
 */
import { vipsOf } from "../../model/services/settings.ts"
import { NETWORKS_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import {
  bareIp,
  canonicalIp,
  type Family,
  hostPrefix,
  isRequestedAddress,
  subnetOfInterface,
  familyOf,
  firstHostIp,
  formatIp,
  formatSubnet,
  subnetContains,
  subnetContainsSubnet,
  type Ip,
  lastHostIp,
  parseIp,
  parseSubnet,
  type Subnet,
  subnetsOverlap,
  whyNotAssignable,
} from "../../model/addresses/ip.ts"
import { parseMac } from "../../model/addresses/mac.ts"
import { endpointName, foldName } from "../../model/names.ts"
import type { NetworkSpec } from "../../model/networks/network.ts"
import { networkSettings } from "../../model/networks/network-settings.ts"
import { mappingsOverlap, parsePortMapping, type PortMapping } from "../../model/ports/port-mapping.ts"
import { parseSources } from "../../model/ports/sources.ts"
import { NONE, validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import {
  interfaceFields,
  interfacesOf,
  type LabHost,
  type LabInterface,
  type LabWorkload,
  type OwnAddress,
  type Topology,
} from "../topology.ts"
import { type MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import { pathOfService } from "../../model/file/resolve-networks.ts"
import { type AddressedLab, assignAddresses } from "../cluster/addresses.ts"
import { checkOnMachine } from "./check-machine.ts"
import type { Machine } from "./machine.ts"
import { resolveFiles } from "./resolve-files.ts"
import { checkStartOrder, withReadiness } from "./resolve-readiness.ts"
import { addressAsRouter, hasPublishedPorts } from "./resolve-routers.ts"
import { commandOf, type FileNetwork, resolveStartup } from "./resolve-startup.ts"
import { unknownName } from "./resolve-underlay.ts"
import { interfaceEntry, type LabFile, type WorkloadEntry } from "./schema.ts"
import type { Path } from "../../model/file/yaml-source.ts"
import { tenantIn } from "../tenants.ts"

const GATEWAY = "the gateway"

/** The subnets of one network of the lab file, and the addresses in them that are already taken. */
interface AddressSpace {
  spec: NetworkSpec
  subnets: { subnet: Subnet; gateway: string | null }[]
  /** Ranges for automatic addresses, in order; empty if the cluster chooses the subnet. */
  pools: Subnet[]
  taken: UniqueValues
  /** The network's settings; null if the network is invalid, which `resolveNetworks` has reported. */
  settings: FileNetwork | null
  /** True if a workload on the network publishes ports. */
  needsGateway: boolean
}

/** An address of a running lab that its topology does not have. `owner` is the name of the endpoint. */
export interface ForeignAddress {
  network: string
  address: string
  owner: string
}

export function resolveWorkloads(
  file: LabFile,
  { hosts, tenants, networks, services = [] }: Pick<Topology, "hosts" | "tenants" | "networks" | "services">,
  report: MistakeReport,
  names: UniqueValues,
  { before, foreign, machine }: { before: Topology | null; foreign: readonly ForeignAddress[]; machine?: Machine },
): LabWorkload[] {
  const spaces = new Map(
    networks.map((spec) => [spec.name, addressSpaceOf(spec, hasPublishedPorts(file, spec.name, report))]),
  )
  const workloads = Object.entries(file.workloads ?? {}).map(([name, entry]) => {
    const resolved = resolveWorkload(name, entry, { file, hosts, spaces, names, machine }, report)
    const workload = withReadiness(resolved, entry, report)
    if (machine) checkOnMachine(workload, machine, report)
    return withTenant(workload, tenants, report)
  })
  checkStartOrder(workloads, report)
  for (const service of services)
    for (const vip of vipsOf(service))
      addressOf([...pathOfService(service), "vip"], vip, spaces.get(service.network), `service ${service.name}`, report)
  const published: { host: string; owner: string; mapping: PortMapping }[] = []
  for (const workload of workloads) checkPorts(workload, spaces, published, report)
  // Addresses are assigned in this order: addresses in the file (already reserved), addresses of workloads outside the
  // file, each workload's current address, then free addresses.
  const isNowFirst = ({ network, owner }: ForeignAddress, { name, networks: [first] }: LabWorkload) =>
    network === first && owner === endpointName(name, network, false)
  for (const each of foreign)
    if (!workloads.some((workload) => isNowFirst(each, workload)))
      spaces.get(each.network)?.taken.claim(each.address, each.owner)
  for (const { spec, taken } of spaces.values())
    for (const router of spec.routers ?? []) taken.claim(canonicalIp(router) ?? router, "the router")
  for (const workload of workloads) {
    const { name, networks } = workload
    const known = before?.workloads.filter((each) => each.name === name).flatMap(interfacesOf)
    const current =
      known?.find(({ network }) => network === networks[0])?.address ??
      foreign.find((each) => isNowFirst(each, workload))?.address
    keepAddress(workload, spaces.get(networks[0] ?? ""), current)
  }
  for (const workload of workloads) assignAddress(workload, spaces.get(workload.networks[0] ?? ""), report)
  checkFurtherAddresses({ networks, services, workloads }, spaces, report)
  return workloads
}

function withTenant(workload: LabWorkload, tenants: Topology["tenants"], report: MistakeReport): LabWorkload {
  const tenant = tenantIn(workload.name, tenants)
  const foreign = workload.networks.find((network) => tenantIn(network, tenants) !== tenant)
  if (foreign !== undefined)
    report.addForKey(["workloads", workload.name], `network ${foreign} is another tenant's: name both <name>.<tenant>`)
  return tenant === undefined ? workload : { ...workload, tenant }
}

function addressSpaceOf(spec: NetworkSpec, needsGateway: boolean): AddressSpace {
  const taken = new UniqueValues()
  try {
    const requested = validateSubnets(spec)
    const subnets = (requested?.subnets ?? []).map(({ subnet, gateway }) => ({ subnet: parseSubnet(subnet), gateway }))
    for (const { gateway } of subnets) if (gateway !== null) taken.claim(gateway, GATEWAY)
    const range = requested?.ipRange ? parseSubnet(requested.ipRange) : null
    const pools = subnets
      .map(({ subnet }) => (range !== null && subnetContainsSubnet(subnet, range) ? range : subnet))
      .filter(({ family }) => family === subnets[0]?.subnet.family)
    const settings = {
      ...networkSettings(spec, requested ?? withDefaultSubnet(spec)),
      subnets: requested?.subnets ?? [],
    }
    return { spec, subnets, pools, taken, settings, needsGateway }
  } catch {
    return { spec, subnets: [], pools: [], taken, settings: null, needsGateway }
  }
}

interface Surroundings {
  file: LabFile
  hosts: readonly LabHost[]
  spaces: ReadonlyMap<string, AddressSpace>
  names: UniqueValues
  machine: Machine | undefined
}

function resolveWorkload(
  name: string,
  entry: WorkloadEntry,
  { file, hosts, spaces, names, machine }: Surroundings,
  report: MistakeReport,
): LabWorkload {
  const path = ["workloads", name]
  const other = names.claim(name, `workload ${name}`)
  if (other !== null) report.addForKey(path, `the name ${name} is used by ${other}`)
  const nodes = hosts.map((host) => host.name)
  const { node = nodes[0] ?? "" } = entry
  if (entry.node === undefined && nodes.length > 1) report.addForKey(path, `node is missing: add \`node: ${node}\``)
  else if (!nodes.includes(node)) report.add([...path, "node"], unknownName(node, "node", nodes))
  const networks = networksOf(path, entry, spaces, report)
  const interfaces = networks.map((network, at) => {
    return interfaceOf(file, name, network, at, spaces.get(network), report)
  })
  const ownAddresses = [...interfaces.flatMap(({ own }) => own), ...loopbackAddresses(path, entry, report)]
  const files = resolveFiles(name, entry, machine, report)
  const workload: LabWorkload = {
    name,
    host: node,
    networks,
    ...interfaceFields(interfaces.map(({ own, ...each }) => each)),
    hostname: entry.hostname ?? null,
    command: entry.command === undefined ? [] : commandOf([...path, "command"], entry.command, report),
    env: Object.keys(entry.env ?? {}).map((key) => `${key}=${report.text([...path, "env", key])}`),
    publish: entry.ports ?? [],
    ...sourcesOf([...path, "publish-from"], entry, report),
    ...report.labels(path),
    ...(entry.router && { router: true }),
    ...(ownAddresses.length > 0 && { ownAddresses }),
    ...(files.length > 0 && { files }),
    ...(entry.image !== undefined && { image: entry.image }),
  }
  const own = networks.map((network) => spaces.get(network)?.settings ?? null)
  const settings = own.every((each) => each !== null) ? own : null
  return { ...workload, ...resolveStartup(workload, entry, settings, machine, report) }
}

/**
 * Resolves one interface of a workload. `ip`, `ip6` and `mac` are under the network's name in `networks`; for the first
 * network they may also be keys of the workload itself.
 */
function interfaceOf(
  file: LabFile,
  name: string,
  network: string,
  index: number,
  space: AddressSpace | undefined,
  report: MistakeReport,
): LabInterface & { own: OwnAddress[] } {
  const entry = file.workloads![name]!
  const below = interfaceEntry(entry, network)
  const find = (key: "ip" | "ip6" | "mac"): [Path, string | undefined] => {
    const outer = index === 0 ? entry[key] : undefined
    if (below[key] === undefined) return [["workloads", name, key], outer]
    if (outer !== undefined) report.addForKey(["workloads", name, key], `networks.${network} has ${key} too`)
    return [["workloads", name, "networks", network, key], below[key]]
  }
  const [macPath, macText] = find("mac")
  const mac = macText === undefined ? null : report.validate(macPath, () => parseMac(macText))
  const other = mac === null ? null : (space?.taken.claim(mac, name) ?? null)
  if (other !== null) report.add(macPath, `${macText} is used by ${other} on ${network}`)
  const given = [find("ip"), find("ip6")] as const
  if (space?.spec.subnets?.[0]?.subnet === NONE) {
    const own = given.flatMap(([path, text]) => addressWithoutSubnet(path, text, space, name, report) ?? [])
    return { network, address: null, address6: null, mac, own: own.map((address) => ({ dev: `eth${index}`, address })) }
  }
  const routerAddress = (family: Family) =>
    entry.router ? addressAsRouter(file, name, network, family, report) : undefined
  const [[path, text = routerAddress(4)], [path6, text6 = routerAddress(6)]] = given
  const address = addressOf(path, text, space, name, report)
  const address6 = addressOf(path6, text6, space, name, report)
  return { network, address, address6, mac, own: [] }
}

function addressWithoutSubnet(
  path: Path,
  text: string | undefined,
  space: AddressSpace,
  owner: string,
  report: MistakeReport,
) {
  if (text === undefined) return null
  const example = `${isRequestedAddress(text) ? text : "10.0.12.1"}/${familyOf(text) === 4 ? 24 : 64}`
  if (!isRequestedAddress(text) || !text.includes("/")) {
    report.add(
      path,
      `${text}: ${space.spec.name} has no subnet: write an address with its prefix length, as ${example}`,
    )
    return null
  }
  const address = canonicalIp(bareIp(text))!
  const subnet = subnetOfInterface(text)
  const other = space.taken.claim(address, owner)
  const why = hostPrefix(address) === formatSubnet(subnet) ? null : whyNotAssignable(subnet, parseIp(address)!)
  if (other !== null) report.add(path, `${text} is used by ${other} on ${space.spec.name}`)
  else if (why !== null) report.add(path, `${text}: ${why}`)
  return `${address}/${subnet.prefix}`
}

/** Resolves a workload's `loopback` addresses. Several workloads may have the same address, for anycast. */
function loopbackAddresses(path: Path, { loopback = [] }: WorkloadEntry, report: MistakeReport): OwnAddress[] {
  return [loopback].flat().flatMap((text, at) => {
    if (!isRequestedAddress(text) || /^(0\.|127\.|2(2[4-9]|[345]\d)\.|::1?($|\/)|ff|fe80:)/i.test(text)) {
      report.add([...path, "loopback", at], `${text}: not a unicast address, such as 10.255.0.1 or 10.255.0.1/32`)
      return []
    }
    const address = canonicalIp(bareIp(text))!
    return {
      dev: "lo",
      address: text.includes("/") ? `${address}/${subnetOfInterface(text).prefix}` : hostPrefix(address),
    }
  })
}

function networksOf(
  path: Path,
  entry: WorkloadEntry,
  spaces: ReadonlyMap<string, AddressSpace>,
  report: MistakeReport,
): string[] {
  if (entry.network !== undefined && entry.networks !== undefined)
    report.add([...path, "networks"], "use either network or networks, not both")
  const isList = Array.isArray(entry.networks)
  const several = Array.isArray(entry.networks) ? entry.networks : report.keys([...path, "networks"])
  const networks = entry.network === undefined ? several : [entry.network]
  if (networks.length === 0) report.addForKey(path, "network is missing")
  if (networks.length > NETWORKS_PER_WORKLOAD_MAX)
    report.add([...path, "networks"], `must have at most ${NETWORKS_PER_WORKLOAD_MAX} entries`)
  const seen = new Set<string>()
  networks.forEach((network, at) => {
    const add = (why: string) => {
      if (entry.network !== undefined) report.add([...path, "network"], why)
      else report.addForKey([...path, "networks", isList ? at : network], why)
    }
    if (!spaces.has(network))
      add(
        `${unknownName(network, "network", [...spaces.keys()])} (a new one needs an entry in the file's \`networks\`)`,
      )
    if (seen.has(foldName(network))) add(`network ${network} is named twice`)
    seen.add(foldName(network))
    const clash = networks.slice(0, at).find((each) => addressSpacesOverlap(spaces.get(each), spaces.get(network)))
    if (clash && clash !== network) add(`its subnet overlaps that of ${clash}: a workload cannot be on both`)
  })
  return networks
}

function addressSpacesOverlap(a: AddressSpace | undefined, b: AddressSpace | undefined): boolean {
  return (a?.subnets ?? []).some((one) => (b?.subnets ?? []).some((two) => subnetsOverlap(one.subnet, two.subnet)))
}

function addressOf(
  path: Path,
  text: string | undefined,
  space: AddressSpace | undefined,
  owner: string,
  report: MistakeReport,
): string | null {
  if (text === undefined || !space) return null
  const ip = isRequestedAddress(text) ? parseIp(bareIp(text)) : null
  const why = ip === null ? "not an IP address" : (whyNotOn(ip, space) ?? whyOtherPrefix(text, space))
  if (ip === null || why !== null) {
    report.add(path, `${text}: ${why}`)
    return null
  }
  const address = formatIp(ip)
  const other = space.taken.claim(address, owner)
  if (other === null) return address
  const remedy = other === GATEWAY ? `: choose another address${gatewayAdvice(space)}` : ""
  report.add(path, `${text} is used by ${other} on ${space.spec.name}${remedy}`)
  return null
}

function gatewayAdvice({ needsGateway }: AddressSpace): string {
  return needsGateway ? ", since published ports need the gateway" : ", or give the network `gateway: none`"
}

function whyOtherPrefix(text: string, { subnets }: AddressSpace): string | null {
  const own = subnets.find(({ subnet }) => subnetContains(subnet, parseIp(bareIp(text))!))?.subnet
  if (!own || !text.includes("/") || subnetOfInterface(text).prefix === own.prefix) return null
  return `the network's subnet is ${formatSubnet(own)}: write ${bareIp(text)}/${own.prefix}`
}

function whyNotOn(ip: Ip, space: AddressSpace): string | null {
  if (space.settings === null) return null
  if (space.subnets.length === 0)
    return `network ${space.spec.name} has no subnet in this file: give it one, or write the address with its prefix length`
  const familySubnets = space.subnets.map(({ subnet }) => subnet).filter(({ family }) => family === ip.family)
  const own = familySubnets.find((subnet) => subnetContains(subnet, ip))
  if (own) return whyNotAssignable(own, ip)
  if (familySubnets.length > 0)
    return `outside the ${familySubnets.length > 1 ? "subnets" : "subnet"} ${familySubnets.map(formatSubnet).join(", ")}`
  return `network ${space.spec.name} has ${space.subnets.map(({ subnet }) => formatSubnet(subnet)).join(", ")}`
}

function needsAddress({ address, address6 }: LabWorkload, { pools: [pool] }: AddressSpace): boolean {
  return pool !== undefined && address === null && (address6 === null || familyOf(address6) !== pool.family)
}

/**
 * Keeps the workload's current address, unless it is outside the network's ranges or the file gives it to another
 * workload.
 */
function keepAddress(workload: LabWorkload, space: AddressSpace | undefined, current = ""): void {
  const ip = parseIp(current)
  if (!space || !ip || !needsAddress(workload, space)) return
  if (!space.pools.some((pool) => whyNotAssignable(pool, ip) === null)) return
  if (space.taken.claim(formatIp(ip), workload.name) === null) workload.address = formatIp(ip)
}

/** Assigns the lowest free address, like the cluster. */
function assignAddress(workload: LabWorkload, space: AddressSpace | undefined, report: MistakeReport): void {
  if (!space || !needsAddress(workload, space)) return
  for (const pool of space.pools) {
    for (let value = firstHostIp(pool); value <= lastHostIp(pool); value++) {
      const address = formatIp({ family: pool.family, value })
      if (space.taken.claim(address, workload.name) !== null) continue
      workload.address = address
      return
    }
  }
  reportNoAddress(workload, space, report)
}

function reportNoAddress({ name }: LabWorkload, space: AddressSpace, report: MistakeReport): void {
  const { spec, subnets } = space
  const remedy = subnets.some(({ gateway }) => gateway !== null) ? gatewayAdvice(space) : ""
  report.addForKey(["workloads", name], `network ${spec.name} has no free address: choose a larger subnet${remedy}`)
}

/** Reports a workload for which a further network has no free address. `lab up` assigns these addresses later. */
function checkFurtherAddresses(lab: AddressedLab, spaces: ReadonlyMap<string, AddressSpace>, report: MistakeReport) {
  const networks = lab.networks.filter(({ name }) => spaces.get(name)?.pools.length)
  for (const workload of assignAddresses({ ...lab, networks }, [], []))
    for (const { network, address, address6 } of interfacesOf(workload).slice(1))
      if (networks.some(({ name }) => name === network) && (address ?? address6) === null)
        reportNoAddress(workload, spaces.get(network)!, report)
}

function checkPorts(
  workload: LabWorkload,
  spaces: ReadonlyMap<string, AddressSpace>,
  published: { host: string; owner: string; mapping: PortMapping }[],
  report: MistakeReport,
): void {
  const path = ["workloads", workload.name, "ports"]
  const own = workload.networks.flatMap((network) => spaces.get(network) ?? [])
  if (workload.publish.length > 0 && own.length > 0) {
    if (own.every(({ spec }) => spec.internal))
      report.add(path, "a workload on internal networks only cannot publish ports")
    else if (own.every(({ settings }) => settings?.internal))
      report.add(
        path,
        "a published port needs a network with ovl's gateway, which a /31, `subnet: none` and `gateway: none` lack",
      )
  }
  workload.publish.forEach((text, at) => {
    const mapping = report.validate([...path, at], () => parsePortMapping(text))
    if (mapping === null) return
    const other = published.find((each) => each.host === workload.host && mappingsOverlap(each.mapping, mapping))
    if (other) report.add([...path, at], `${text}: the port of ${workload.host} is already published by ${other.owner}`)
    published.push({ host: workload.host, owner: workload.name, mapping })
  })
}

function sourcesOf(path: Path, entry: WorkloadEntry, report: MistakeReport): Pick<LabWorkload, "publishFrom"> {
  const given = entry["publish-from"]
  if (given === undefined) return {}
  if (!entry.ports?.length) report.add(path, "needs a published port: add `ports`")
  const publishFrom = report.validate(path, () => parseSources([given].flat()))
  return publishFrom ? { publishFrom } : {}
}
