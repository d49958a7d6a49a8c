/** Makes the kernel match a list of faults, and tells which of them are in force. */
import { link, neigh, NetlinkSocket } from "../../netlink/index.ts"
import type { LabPaths } from "../paths.ts"
import { type Bridge, LabBridges } from "./bridges.ts"
import { addDetours, detourName, hasDetour, isDeadEnd, removeDetours } from "./detours.ts"
import { dropRuleKey, readDropRules, writeDropRules } from "./drop-rules.ts"
import { dropsAll, type Fault, obstructsCluster, unpluggedHost } from "./fault.ts"
import { type Flow, flowsOf } from "./flows.ts"

export interface FaultView extends Fault {
  inForce: boolean
  /** Why it is not in force; null if it is. */
  problem: string | null
}

/**
 * Changes only what differs, so other pairs lose no frame. Returns whether anything did. Errors: lab_cut_refused,
 * lab_rate_refused, lab_fault_refused.
 */
export async function enforceFaults(paths: LabPaths, faults: readonly Fault[]): Promise<boolean> {
  using bridges = new LabBridges(paths)
  if (bridges.switch === null) return false
  const flows = faults.flatMap((fault) => flowsOf(fault, bridges))
  const dropped = flows.filter(({ fault }) => dropsAll(fault))
  const impaired = flows.filter(({ fault }) => !dropsAll(fault))
  const missing = impaired.filter((flow) => !hasDetour(flow))
  const [wanted, broken] = [new Set(impaired.map(detourName)), new Set(missing.map(detourName))]
  // New faults begin before the old ones end, so that no frame passes in between.
  const changes = bridges.all.map((bridge) => removeDetours(bridge, (name) => broken.has(name)))
  await addDetours(bridges.switch.netns, missing)
  changes.push(
    missing.length > 0,
    ...bridges.all.map((bridge) => ensureDropRules(bridge, dropped)),
    setCables(bridges.switch, faults),
    ...bridges.all.map((bridge) => removeDetours(bridge, (name) => !wanted.has(name))),
  )
  if (changes.includes(true)) bridges.memberNamespaces.forEach(forgetUnresolvedNeighbours)
  return changes.includes(true)
}

/** Ends the faults between nodes with which a cluster cannot be changed, until the next `enforceFaults`. */
export function suspendObstructions(paths: LabPaths, faults: readonly Fault[]): void {
  using bridges = new LabBridges(paths)
  if (bridges.switch === null) return
  const mild = faults.filter((fault) => fault.of === "nodes" && !obstructsCluster(fault))
  const kept = mild.flatMap((fault) => flowsOf(fault, bridges)).map(detourName)
  const changes = [
    ensureDropRules(bridges.switch, []),
    setCables(bridges.switch, []),
    removeDetours(bridges.switch, (name) => !kept.includes(name)),
  ]
  if (changes.includes(true)) bridges.memberNamespaces.forEach(forgetUnresolvedNeighbours)
}

function setCables({ netns, links }: Bridge, faults: readonly Fault[]): boolean {
  const unplugged = faults.map(unpluggedHost)
  const wrong = links.filter(({ name, master, up }) => master !== null && up === unplugged.includes(name))
  using socket = NetlinkSocket.open({ namespace: netns })
  for (const { index, up } of wrong) link.set(socket, index, { up: !up })
  return wrong.length > 0
}

function ensureDropRules(bridge: Bridge, all: readonly Flow[]): boolean {
  const wanted = new Map(all.filter((flow) => flow.bridge === bridge).map((flow) => [dropRuleKey(flow), flow]))
  if (readDropRules(bridge).symmetricDifference(wanted).size === 0) return false
  writeDropRules(bridge, [...wanted.values()])
  return true
}

/** The kernel repeats an unanswered ARP request only after a second, and drops the waiting packets after the third. */
function forgetUnresolvedNeighbours(netns: string): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  const batch = socket.batch()
  for (const row of neigh.list(socket)) if (["incomplete", "failed"].includes(row.state)) neigh.del(batch, row)
  // Errors for entries that expired in the meantime are ignored.
  batch.send()
}

/** Compares each fault with the kernel. */
export function inspectFaults(paths: LabPaths, faults: readonly Fault[]): FaultView[] {
  if (faults.length === 0) return []
  using bridges = new LabBridges(paths)
  const rules = new Map(bridges.all.map((bridge) => [bridge, readDropRules(bridge)]))
  const hasRule = (flow: Flow) => rules.get(flow.bridge)!.has(dropRuleKey(flow))
  return faults.map((fault) => {
    const problem = problemOf(fault, bridges, dropsAll(fault) ? hasRule : hasDetour)
    return { ...fault, inForce: problem === null, problem }
  })
}

function problemOf(fault: Fault, bridges: LabBridges, isInstalled: (flow: Flow) => boolean): string | null {
  const cable = unpluggedHost(fault)
  const ports = fault.of === "nodes" ? (bridges.switch?.ports ?? []) : bridges.overlays.flatMap((each) => each.ports)
  const names = cable === null ? fault.groups.flat() : [cable]
  const absent = names.find((name) => !ports.some(({ member }) => member === name))
  if (absent !== undefined) return `${absent} does not run`
  if (cable !== null)
    return bridges.switch!.links.some(({ name, up }) => name === cable && up) ? "the cable is up" : null
  const flows = flowsOf(fault, bridges)
  if (flows.length === 0) return "no network is shared"
  if (flows.every(isInstalled)) return null
  return !dropsAll(fault) && flows.some(isDeadEnd)
    ? "its relay has ended, and all frames are lost"
    : "its rules are missing"
}
