/**
 * `ovl lab link`, `partition` and `heal`: change the faults of a running lab. All are idempotent. Errors: host_not_found,
 * lab_link_invalid, lab_fault_invalid (usage), lab_incomplete, lab_busy, lab_partitioned (conflict), lab_inside, and those
 * of `setFaults`.
 */
import { OvlError } from "../../base/errors.ts"
import { listHosts } from "../host/namespaces.ts"
import { lockLab } from "../lock.ts"
import { LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { faultsOfFile } from "../topology.ts"
import { LabBridges } from "./bridges.ts"
import { inspectFaults, setFaults } from "./enforce.ts"
import {
  dropsAll,
  endsText,
  type Fault,
  type FaultView,
  isImpaired,
  newFault,
  separates,
  withFault,
  without,
} from "./fault.ts"
import { sendersKnownByMac } from "./fault-paths.ts"
import { checkLimits, checkSharedNetwork, checkVisible, kindOfMembers, possibleRouters } from "./members.ts"
import { loadFaults } from "./saved-faults.ts"
import { invalidFault } from "./values.ts"

export type FaultRequest = Pick<Fault, "kind" | "groups"> & Partial<Fault>

/** `warnings` name the ways around the fault. */
export function setFault(lab: string, request: FaultRequest): { fault: Fault; warnings: string[] } {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  using bridges = new LabBridges(paths)
  const before = loadFaults(paths)
  const isRemoval = request.kind === "link" && !isImpaired(newFault({ ...request, of: "nodes", source: "command" }))
  const fault = resolve(paths, bridges, request, isRemoval ? before : [])
  if (!isRemoval) checkSharedNetwork(fault, bridges.memberships)
  if (!isRemoval) checkVisible(fault, bridges.sites)
  const after = withFault(before, fault)
  checkLimits(after)
  setFaults(paths, after)
  return { fault, warnings: dropsAll(fault) ? waysAround(fault, bridges) : [] }
}

function waysAround(cut: Fault, bridges: LabBridges): string[] {
  const ways = {
    "packets can still be routed by workloads of no group": possibleRouters(cut, bridges.memberships),
    "frames with further source MACs, as of VRRP or a bridge, can still pass from": sendersKnownByMac(cut, bridges),
  }
  return Object.entries(ways).flatMap(([way, names]) => (names.length > 0 ? `${way}: ${names.join(", ")}` : []))
}

/** Undoes `link down`. */
export function setLinkUp(lab: string, a: string, b: string): void {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  using bridges = new LabBridges(paths)
  const before = loadFaults(paths)
  const down = resolve(paths, bridges, { kind: "down", groups: [[a], [b]] }, before)
  const partition = before.find((fault) => fault.kind === "partition" && separates(fault, a, b))
  if (partition) {
    const hint = partition.source === "file" ? "remove it from the lab's file" : "`ovl lab heal` ends it"
    const message = `lab link up: ${a} and ${b} are separated by the partition ${endsText(partition)}`
    throw new OvlError("lab_partitioned", message, { hint })
  }
  setFaults(paths, without(before, down))
}

/** Returns the faults that have ended, and those of the file. */
export function heal(lab: string): { ended: Fault[]; faults: FaultView[] } {
  const paths = new LabPaths(lab)
  using _lock = lockLab(paths)
  const topology = paths.loadTopology()
  if (topology === null) throw incomplete(`lab ${lab} was never completed`)
  const [before, ofFile] = [loadFaults(paths), faultsOfFile(topology)]
  setFaults(paths, ofFile)
  return { ended: before.filter(({ source }) => source === "command"), faults: inspectFaults(paths, ofFile) }
}

/** The members of `earlier` faults are accepted even if they no longer run. */
function resolve(paths: LabPaths, bridges: LabBridges, request: FaultRequest, earlier: readonly Fault[]): Fault {
  const names = request.groups.flat()
  if (request.kind !== "down" && names.includes(SWITCH_NAMESPACE))
    throw invalidFault(
      `${SWITCH_NAMESPACE} is the switch: only \`lab link down\` and \`lab link up\` take it`,
      "name the node at the other end",
    )
  const hosts = [...listHosts(paths), SWITCH_NAMESPACE]
  const workloads = [...bridges.memberships.keys()].sort()
  const known = [...hosts, ...workloads, ...earlier.flatMap(({ groups }) => groups.flat())]
  for (const name of names) {
    if (!known.includes(name))
      throw new OvlError("host_not_found", `lab ${paths.lab} has no host or running workload ${name}`, {
        hint: `its hosts: ${hosts.join(", ")}; its workloads: ${workloads.join(", ") || "none"}`,
      })
    const hasCable = name === SWITCH_NAMESPACE || bridges.switch?.ports.some(({ member }) => member === name)
    if (hosts.includes(name) && !hasCable) throw incomplete(`lab ${paths.lab}: the cable of ${name} is missing`)
  }
  if (request.kind !== "partition" && names[0] === names[1])
    throw new OvlError("lab_link_invalid", `lab link: ${names[0]} is named twice: a link has two different ends`, {
      hint: "name two nodes or two workloads",
    })
  const groups = names[0] === SWITCH_NAMESPACE ? request.groups.toReversed() : request.groups
  return newFault({ ...request, groups, of: kindOfMembers(groups, hosts), source: "command" })
}

function incomplete(message: string): OvlError {
  return new OvlError("lab_incomplete", message, { hint: "repair the lab with `ovl lab up`" })
}
