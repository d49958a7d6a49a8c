/**
 * `ovl lab link`, `partition` and `heal`: change the faults of a running lab. All are idempotent. Errors:
 * host_not_found, lab_link_invalid, lab_fault_invalid (usage), lab_incomplete, lab_busy, lab_partitioned (conflict),
 * lab_inside, and the errors of `setFaults`.
 */
import { OvlError } from "../../base/errors.ts"
import { findByIdPrefix } from "../../model/lookup.ts"
import { listHosts } from "../host/namespaces.ts"
import { poweredOffHosts, requirePower } from "../host/power-state.ts"
import { lockLab } from "../lock.ts"
import { LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { faultsOfFile } from "../topology.ts"
import { LabBridges } from "./bridges.ts"
import { inspectFaults, setFaults } from "./enforce.ts"
import { endedFaults, fileFaultsNow, withCommandFault } from "./expiry.ts"
import {
  appliesOn,
  dropsAll,
  endingCommand,
  endsText,
  faultText,
  type Fault,
  type FaultView,
  isImpaired,
  isNetworkEnd,
  isSameKindAndEnds,
  endsOf,
  newFault,
  separates,
  unpluggedHost,
  without,
} from "./fault.ts"
import { sendersKnownByMac } from "./fault-paths.ts"
import { networkNamed, resolveCarrier, resolveEnds } from "./links.ts"
import {
  checkLimits,
  checkSharedNetwork,
  checkVisible,
  kindOfEnds,
  type NetworksByWorkload,
  possibleRouters,
  sharedNetworks,
} from "./ends.ts"
import { loadFaults } from "./saved-faults.ts"
import { invalidFault } from "./values.ts"

/**
 * A fault as a command requests it. An end of a link may be a network, and `network` may be a network's id. `noCarrier`
 * applies only to the kind `down`.
 */
export type FaultRequest = Pick<Fault, "kind" | "groups"> & Partial<Fault>

/** Sets a fault in a running lab. `warnings` name traffic that can bypass the fault, or other faults that add to it. */
export function setFault(lab: string, request: FaultRequest): { fault: Fault; warnings: string[] } {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  using bridges = new LabBridges(paths)
  const before = loadFaults(paths)
  const isRemoval = request.kind === "link" && !isImpaired(newFault({ ...request, of: "nodes", source: "command" }))
  if (isRemoval && request.durationMs !== undefined)
    throw invalidFault("a duration needs a delay, a loss or a rate", "leave it out to remove the values of the link")
  const named = resolve(paths, bridges, request, isRemoval ? before : [])
  if (!isRemoval) checkSharedNetwork(named, bridges.networksByWorkload)
  if (!isRemoval) checkVisible(named, bridges.sites)
  const fault = resolveCarrier(named, bridges.networksByWorkload)
  const after = withCommandFault(before, fault)
  checkLimits(after, bridges.networksByWorkload)
  setFaults(paths, after)
  const until = fault.durationMs && loadFaults(paths).findLast((each) => isSameKindAndEnds(each, fault))?.until
  const warnings = dropsAll(fault) ? waysAround(fault, bridges) : addedTo(fault, after)
  return { fault: until ? { ...fault, until } : fault, warnings }
}

/** If `link` is a fault on one network, warns of each fault of the same link on all networks: their effects add up. */
function addedTo(link: Fault, faults: readonly Fault[]): string[] {
  if (link.network === undefined) return []
  const onAll = faults.filter((each) => isSameKindAndEnds(each, { ...link, network: undefined }))
  return onAll.map((each) => `a fault on all networks applies too: ${faultText(each)}`)
}

function waysAround(cut: Fault, bridges: LabBridges): string[] {
  const ways = {
    "packets can still be routed by workloads of no group": possibleRouters(cut, bridges.networksByWorkload),
    "frames with further source MACs, as of VRRP or a bridge, can still pass from": sendersKnownByMac(cut, bridges),
  }
  return Object.entries(ways).flatMap(([way, names]) => (names.length > 0 ? `${way}: ${names.join(", ")}` : []))
}

/** Undoes `link down`: on `network`, else on all. Returns the other faults that still hold the link down. */
export function setLinkUp(lab: string, a: string, b: string, network?: string): Fault[] {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  using bridges = new LabBridges(paths)
  const before = loadFaults(paths)
  const down = resolve(paths, bridges, { kind: "down", groups: [[a], [b]], network }, before)
  const partition = before.find(
    (fault) =>
      fault.kind === "partition" &&
      fault.of === down.of &&
      !isNetworkEnd(down.groups[1]![0]!) &&
      separates(fault, a, b, down.network),
  )
  if (partition) {
    const hint = partition.source === "file" ? "remove it from the lab's file" : "`ovl lab heal` ends it"
    const message = `lab link up: ${a} and ${b} are separated by the partition ${endsText(partition)}`
    throw new OvlError("lab_partitioned", message, { hint })
  }
  const after = without(before, down)
  const remaining = after.filter((fault) => holdsDown(fault, down, bridges.networksByWorkload))
  const [other] = remaining
  if (other && other.of === "workloads" && after.length === before.length)
    throw new OvlError(
      "lab_partitioned",
      `lab link up: ${a} and ${b} are separated by another fault: ${faultText(other)}`,
      { hint: `end that one: \`${endingCommand(lab, other)}\`` },
    )
  setFaults(paths, after)
  return remaining
}

/** Whether `fault` is another `link down` that cuts `link`, or takes the carrier of its interface or cable. */
function holdsDown(fault: Fault, link: Fault, networksByWorkload: NetworksByWorkload): boolean {
  if (fault.kind !== "down" || fault.of !== link.of) return false
  const [a = "", b] = endsOf(link)
  if (link.of === "nodes") return [a, b].some((host) => host === unpluggedHost(fault))
  if (b === undefined) return fault.noCarrier === true && fault.network === link.network && endsOf(fault).includes(a)
  return sharedNetworks(networksByWorkload, a, b).some((each) => appliesOn(link, each) && separates(fault, a, b, each))
}

/** Ends all faults that commands have set. Returns the ended faults, and the faults of the file, which remain. */
export function heal(lab: string): { ended: Fault[]; faults: FaultView[] } {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  const topology = paths.loadTopology()
  if (topology === null) throw incomplete(`lab ${lab} was never completed`)
  const before = loadFaults(paths)
  const fileFaults = fileFaultsNow(faultsOfFile(topology), before)
  setFaults(paths, fileFaults)
  return { ended: endedFaults(before, fileFaults), faults: inspectFaults(paths, fileFaults) }
}

/**
 * Checks the names in a request and builds the fault. Names in `earlier` faults are accepted even if they no longer
 * run.
 */
function resolve(paths: LabPaths, bridges: LabBridges, request: FaultRequest, earlier: readonly Fault[]): Fault {
  const names = request.groups.flat()
  if (request.kind !== "down" && names.includes(SWITCH_NAMESPACE))
    throw invalidFault(
      `${SWITCH_NAMESPACE} is the switch: only \`lab link down\` and \`lab link up\` take it`,
      "name the node at the other end",
    )
  const off = poweredOffHosts(paths)
  const hosts = [...listHosts(paths), ...off, SWITCH_NAMESPACE]
  const workloads = [...bridges.networksByWorkload.keys()].sort()
  const known = [...hosts, ...workloads, ...earlier.flatMap(endsOf)]
  const networks = [...bridges.networks.values()]
  const networkNames = [...networks.map(({ name }) => name), ...earlier.flatMap(({ network }) => network ?? [])]
  const findNetwork = (text: string) => networkNamed(networkNames, text) ?? findByIdPrefix(networks, text)?.name
  const ends = resolveEnds(request, { endNames: known, findNetwork })
  for (const name of endsOf(ends)) {
    const absent = !known.includes(name) && paths.loadTopology()?.workloads.find((each) => each.name === name)
    if (absent) requirePower(paths, absent.host)
    if (!known.includes(name))
      throw new OvlError("host_not_found", `lab ${paths.lab} has no host or running workload ${name}`, {
        hint: `its hosts: ${hosts.join(", ")}; its workloads: ${workloads.join(", ") || "none"}`,
      })
    const hasCable = name === SWITCH_NAMESPACE || bridges.switch?.ports.some(({ end }) => end === name)
    if (hosts.includes(name) && !hasCable && !off.includes(name))
      throw incomplete(`lab ${paths.lab}: the cable of ${name} is missing`)
  }
  if (request.kind !== "partition" && names[0] === names[1])
    throw new OvlError("lab_link_invalid", `lab link: ${names[0]} is named twice: a link has two different ends`, {
      hint: "name two nodes or two workloads",
    })
  const isReversed = names[0] === SWITCH_NAMESPACE || (isNetworkEnd(ends.groups[0]![0]!) && !request.oneWay)
  const groups = isReversed ? ends.groups.toReversed() : ends.groups
  return newFault({ ...request, ...ends, groups, of: kindOfEnds(groups, hosts), source: "command" })
}

function incomplete(message: string): OvlError {
  return new OvlError("lab_incomplete", message, { hint: "repair the lab with `ovl lab up`" })
}
