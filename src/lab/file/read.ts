/** Parses the text of a lab file into a complete topology, or throws an error that lists all mistakes. Pure. */
import { checkName } from "../../model/names.ts"
import { runsPrograms, type Topology } from "../topology.ts"
import { checkShape } from "./check-shape.ts"
import { LabFileError, MistakeReport, UniqueValues } from "./file-error.ts"
import { resolveFaults } from "./resolve-faults.ts"
import { resolveServices, withService } from "./resolve-services.ts"
import { resolveUnderlay, unknownName } from "./resolve-underlay.ts"
import { type ForeignAddress, resolveWorkloads } from "./resolve-workloads.ts"
import type { LabFile } from "./schema.ts"
import { type Path, YamlSource } from "./yaml-source.ts"
import type { NetworkSpec } from "../../model/network.ts"
import { parseIp, bareIp } from "../../model/addresses/ip.ts"
import { NONE, subnetRequest, validateSubnets } from "../../model/addresses/network-subnets.ts"
import { PORT_MAX } from "../../base/limits.ts"
import {
  EXPECTATION_FORMS,
  type Expectation,
  parseExpectation,
  PATH_KINDS,
  type ReachExpectation,
} from "../expectation.ts"
import { parseRouters } from "../../model/routes.ts"
import text from "../../../labs/red-green.yaml" with { type: "text" }

const DEFAULT_KV_PREFIX = "ovl"

export interface ReadOptions {
  /** Replaces the name in the file. */
  name?: string
  /** Returns the current topology of a lab, so that nodes and workloads without an address in the file keep theirs. */
  known?(lab: string): Topology | null
  /** Addresses that are not assigned automatically, because a workload created by hand has them. */
  foreign?: readonly ForeignAddress[]
}

/** `path` is the file name for error messages. Errors: LabFileError (usage), name_invalid. */
export function readLabFile(path: string, text: string, { name, known, foreign = [] }: ReadOptions = {}): Topology {
  // Before `known` uses the name in a path.
  if (name !== undefined) checkName(name, "lab")
  const source = new YamlSource(text)
  const mistakes = [...source.mistakes]
  const file = mistakes.length === 0 ? checkShape(source, mistakes) : null
  const report = new MistakeReport(source)
  const before = file === null ? null : (known?.(name ?? file.name) ?? null)
  const topology = file === null ? null : resolve(file, report, before, foreign)
  mistakes.push(...report.mistakes)
  if (mistakes.length > 0 || topology === null) throw new LabFileError(path, text, mistakes)
  return name === undefined ? topology : { ...topology, name }
}

function resolve(
  file: LabFile,
  report: MistakeReport,
  before: Topology | null,
  foreign: readonly ForeignAddress[],
): Topology | null {
  // Nodes, the outside host and workloads share one set of names: expectations refer to them by name only.
  const names = new UniqueValues()
  const underlay = resolveUnderlay(file, report, names, before)
  const networks = resolveNetworks(file, report)
  if (underlay === null) return null
  const services = resolveServices(file, report)
  const defined = { ...underlay, networks, ...(services.length > 0 && { services }) }
  const members = { ...defined, workloads: resolveWorkloads(file, defined, report, names, before, foreign) }
  return {
    name: file.name,
    description: file.description ?? "",
    kvPrefix: file["kv-prefix"] ?? DEFAULT_KV_PREFIX,
    ...members,
    ...resolveFaults(file, members, report),
    expect: resolveExpectations(file, members, report),
  }
}

type NetworkEntry = NonNullable<LabFile["networks"]>[string]

/** Converts the networks of a lab file to the requests of `ovl network create`. */
function resolveNetworks(file: LabFile, report: MistakeReport): NetworkSpec[] {
  const names = new UniqueValues()
  const vnis = new UniqueValues()
  return Object.entries(file.networks ?? {}).map(([name, entry]) => {
    const path = ["networks", name]
    const other = names.claim(name, name)
    if (other !== null) report.addForKey(path, `the name is used by ${other}: case is ignored`)
    const owner = entry.vni === undefined ? null : vnis.claim(String(entry.vni), `network ${name}`)
    if (owner !== null) report.add([...path, "vni"], `VNI ${entry.vni} is used by ${owner}`)
    checkSwitches(path, entry, report)
    const spec = specOf(name, entry, report)
    const at = [...path, entry.subnet === undefined ? "ip-range" : "subnet"]
    const subnets = report.validate(at, () => validateSubnets(spec)?.subnets ?? [])
    if (subnets) report.validate([...path, "router"], () => parseRouters(spec.routers ?? [], subnets))
    return spec
  })
}

/** The values that `subnet: none` implies. */
const WIRE_SWITCHES = { internal: true, multicast: true, "allow-spoof": true, dhcp: false, "no-dhcp": true } as const

/** Reports switches that contradict another key. */
function checkSwitches(path: Path, entry: NetworkEntry, report: MistakeReport): void {
  if (entry.dhcp !== undefined && entry.dhcp === entry["no-dhcp"]) report.add([...path, "dhcp"], "contradicts no-dhcp")
  if (![entry.subnet].flat().includes(NONE)) return
  for (const [key, implied] of Object.entries(WIRE_SWITCHES))
    if (entry[key as keyof NetworkEntry] === !implied) report.add([...path, key], `always ${implied} with subnet: none`)
}

/** Keys that the file does not have are left out: saved and new requests are compared as JSON. */
function specOf(name: string, entry: NetworkEntry, report: MistakeReport): NetworkSpec {
  const path = ["networks", name]
  const requested = entry.subnet === undefined ? [] : [entry.subnet].flat()
  const gateways = entry.gateway === undefined ? [] : [entry.gateway].flat()
  const malformed = gateways.filter((gateway) => gateway !== NONE && parseIp(gateway) === null)
  for (const gateway of malformed) report.add([...path, "gateway"], `${gateway}: not an IP address`)
  const wellFormed = gateways.filter((gateway) => !malformed.includes(gateway))
  const subnets =
    report.validate([...path, "gateway"], () => subnetRequest(requested, wellFormed)) ?? subnetRequest(requested, [])
  return {
    name,
    ...subnets,
    ...(entry.router !== undefined && { routers: [entry.router].flat() }),
    ...(entry["ip-range"] !== undefined && { ipRange: entry["ip-range"] }),
    ...(entry.vni !== undefined && { vni: entry.vni }),
    ...(entry.mtu !== undefined && { mtu: entry.mtu }),
    ...(entry.internal && { internal: true }),
    ...(entry.secure && { secure: true }),
    ...(entry.multicast && { multicast: true }),
    ...(entry["allow-spoof"] && { allowSpoof: true }),
    ...((entry["no-dhcp"] || entry.dhcp === false) && { noDhcp: true }),
    ...report.labels(path),
  }
}

type Members = Pick<Topology, "hosts" | "sites" | "outside" | "networks" | "services" | "workloads">

/** Parses the expectations of a lab file and checks the names in them. */
function resolveExpectations(file: LabFile, members: Members, report: MistakeReport): Expectation[] {
  const workloads = members.workloads.map((workload) => workload.name)
  const sources = [...workloads, ...members.hosts.map((host) => host.name), members.outside.name]
  const networks = members.networks.map((network) => network.name)
  return (file.expect ?? []).flatMap((words, at) => {
    const path = ["expect", at]
    const expectation = parseExpectation(words)
    if (expectation === null) {
      report.add(path, `not an expectation: the forms are ${EXPECTATION_FORMS.map((form) => `"${form}"`).join(", ")}`)
      return []
    }
    if (expectation.kind === "all") checkKnown(path, expectation.network, "network", networks, report)
    else if (expectation.kind === "hear") {
      for (const name of [expectation.from, expectation.to]) checkKnown(path, name, "workload", workloads, report)
      if (!isGroup(expectation.group)) report.add(path, `${expectation.group} is not an IPv4 multicast address`)
    } else {
      checkKnown(path, expectation.from, "workload or node", sources, report)
      const toService = withService(path, expectation, members, report)
      if (!toService) checkTarget(path, expectation.to, expectation.holds, members, sources, report)
      if (!toService && expectation.from === expectation.to)
        report.add(path, `source and target are both ${expectation.to}`)
      const { port, bytes } = expectation
      if (port && (port.number < 1 || port.number > PORT_MAX)) report.add(path, `a port must be from 1 to ${PORT_MAX}`)
      if (bytes !== null && (bytes < PACKET_MIN_BYTES || bytes > PACKET_MAX_BYTES))
        report.add(path, `the packet size must be from ${PACKET_MIN_BYTES} to ${PACKET_MAX_BYTES} bytes`)
      if (port && bytes !== null) report.add(path, "a packet size cannot be combined with a port")
      if (toService) return [toService]
      if (expectation.by !== undefined) return [withPathEnds(path, expectation, members, report)]
    }
    return [expectation]
  })
}

/** A node stands for one of its workloads: nodes have a path only while they share a network. */
function withPathEnds(path: Path, wanted: ReachExpectation, { workloads }: Members, report: MistakeReport) {
  const { from, to, by = "", holds } = wanted
  const named = (end: string) => workloads.filter(({ name, host }) => name === end || host === end)
  const [ends] = named(from).flatMap((a) =>
    named(to)
      .filter((b) => a.host !== b.host && a.networks.some((network) => b.networks.includes(network)))
      .map((b) => ({ from: a.name, to: b.name })),
  )
  if (!PATH_KINDS.some((kind) => kind === by)) report.add(path, unknownName(by, "path", PATH_KINDS))
  else if (!holds) report.add(path, 'a path can only be combined with "reaches"')
  else if (!ends) report.add(path, `${from} and ${to} have no path: that needs two nodes with workloads on one network`)
  return { ...wanted, ...ends }
}

/** Enough for the marker of a check and its headers; the maximum of IPv4. */
const PACKET_MIN_BYTES = 200
const PACKET_MAX_BYTES = 65_535

function checkKnown(path: Path, name: string, kind: string, known: readonly string[], report: MistakeReport): void {
  if (!known.includes(name)) report.add(path, unknownName(name, kind, known))
}

/** The address of "A reaches ADDRESS" must belong to a host or workload, if the file has all addresses of the lab. */
function checkTarget(
  path: Path,
  to: string,
  holds: boolean,
  { hosts, sites = [], outside, workloads, services = [] }: Members,
  sources: readonly string[],
  report: MistakeReport,
): void {
  const names = [...new Set([...sources, ...services.map(({ name }) => name)])]
  if (parseIp(to) === null) return checkKnown(path, to, "workload, node or address", names, report)
  if (workloads.some((workload) => workload.networks.length > 1 || runsPrograms(workload))) return
  const outer = hosts.flatMap(({ publicAddress }) => publicAddress ?? [])
  const own = [...[...hosts, ...sites].map(({ address }) => address), ...outer, outside.address, outside.underlay]
  const known = [...own.map(bareIp), ...workloads.flatMap(({ address, address6 }) => [address, address6])]
  if (holds && !known.includes(to)) report.add(path, `no host or workload of this lab has the address ${to}`)
}

function isGroup(text: string): boolean {
  const first = Number(text.split(".")[0])
  return parseIp(text)?.family === 4 && first >= 224 && first <= 239
}

// The built-in lab: `labs/red-green.yaml`, embedded in the program.

export const BUILT_IN_LAB = "red-green"
const BUILT_IN_FILE = "labs/red-green.yaml"

/** `name` replaces the name in the file. Errors: name_invalid. */
export function builtInLab(name?: string): Topology {
  return readLabFile(BUILT_IN_FILE, text, { name })
}
