/** Makes the kernel match a list of faults, and tells which of them are in force. */
import { flushNeighbours } from "../underlay/apply.ts"
import { existsSync, rmSync, writeFileSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import { PEER_PORT } from "../../base/limits.ts"
import { runBlocking, slowCall, type Steps } from "../../base/steps.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { isUnplugged, UNPLUGGED_GROUP } from "../../model/kernel/dataplane.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { lockFaults } from "../lock.ts"
import { type LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { type Bridge, LabBridges } from "./bridges.ts"
import { addDetours, detourName, exemptFromDetours, hasDetour, isDeadEnd, removeDetours } from "./detours.ts"
import { bypassesDropRules, dropRuleKey, ensureDropRules, readDropRules } from "./drop-rules.ts"
import { remainingMs, started, withoutExpired } from "./expiry.ts"
import { dropsAll, type Fault, type FaultView, endsOf, obstructsCluster, unpluggedHost, withFault } from "./fault.ts"
import { type FaultPath, faultPathsOf, unpluggedPorts } from "./fault-paths.ts"
import { loadFaults, saveFaults } from "./saved-faults.ts"
import { hiddenNode } from "./ends.ts"
import { portOf } from "../sites/reach.ts"

const FAST_PATH_POLL_MS = 20
const FAST_PATH_WAIT_MS = 10_000

/**
 * Replaces the lab's faults, and ends the exemption that `exemptCluster` began. Returns whether the kernel was changed.
 * Errors: lab_busy, lab_cut_refused, lab_rate_refused, lab_fault_refused. After an error the former
 * faults remain.
 */
export function setFaults(paths: LabPaths, faults: readonly Fault[]): boolean {
  const before = loadFaults(paths)
  const isChanged = replaceFaults(paths, faults)
  try {
    if (isChanged) runBlocking(awaitCuts(() => hostBypassingCuts(paths)))
    return isChanged
  } catch (error) {
    tryOr(false, () => replaceFaults(paths, before))
    throw error
  }
}

function replaceFaults(paths: LabPaths, wanted: readonly Fault[]): boolean {
  using _lock = lockFaults(paths)
  const before = loadFaults(paths)
  const faults = withoutExpired(wanted, Date.now())
  // The saved list has both old and new faults during the change, so that an interruption leaves no unlisted fault.
  saveFaults(paths, started(faults, Date.now()).reduce(withFault, before))
  rmSync(paths.exemptionFile, { force: true })
  try {
    const isChanged = enforce(paths, faults)
    // A duration counts from the time when the fault is in force.
    const begun = started(faults, Date.now())
    saveFaults(paths, begun)
    startTimers(
      paths,
      begun.filter(({ until }) => !before.some((each) => each.until === until)),
    )
    return isChanged
  } catch (error) {
    // The first error is the one to report; `lab ls` shows what could not be restored.
    tryOr(false, () => enforce(paths, before))
    saveFaults(paths, before)
    throw error
  }
}

/**
 * Starts a detached `ovl __fault-timer` for each end time. If a timer is killed, a daemon ends its faults a little
 * later.
 */
function startTimers(paths: LabPaths, faults: readonly Fault[]): void {
  const options = {
    stdin: "ignore",
    stdout: "ignore",
    stderr: "ignore",
    cwd: "/",
    env: HELPER_MEMORY,
    detached: true,
  } as const
  for (const until of new Set(faults.flatMap((fault) => fault.until ?? [])))
    withNamespace(paths.namespaceFile(SWITCH_NAMESPACE, "net"), () =>
      Bun.spawn(selfCommand(["__fault-timer", paths.lab, until]), options).unref(),
    )
}

/** Returns a lab host on which a network's fast path still bypasses the faults' drop rules, if there is one. */
export function hostBypassingCuts(paths: LabPaths): string | undefined {
  using bridges = new LabBridges(paths)
  return bridges.overlays.find(bypassesDropRules)?.host
}

/**
 * Waits for the daemons to remove the fast paths that bypass drop rules. Call it without holding the lock of the
 * faults, for which a daemon may be waiting. Errors: lab_cut_refused.
 */
export function* awaitCuts(findBypassingHost: () => string | undefined): Steps<void> {
  const end = performance.now() + FAST_PATH_WAIT_MS
  for (let host = findBypassingHost(); host !== undefined; host = findBypassingHost()) {
    if (performance.now() > end)
      throw new OvlError("lab_cut_refused", `lab: cannot block a link: the daemon of ${host} does not react`, {
        hint: "its shortcut takes frames past the rules: check `ovl status` on that host, or restart it with `ovl lab up`",
      })
    yield* slowCall({
      blocking: () => Bun.sleepSync(FAST_PATH_POLL_MS),
      background: () => Bun.sleep(FAST_PATH_POLL_MS),
    })
  }
}

/**
 * Ends the faults whose time is over, and applies the others to the ports that exist now. New cuts hold after
 * `awaitCuts`.
 * It throws the same errors as `setFaults`.
 */
export function repairFaults(paths: LabPaths): boolean {
  using _lock = lockFaults(paths)
  const listed = loadFaults(paths)
  const faults = withoutExpired(listed, Date.now())
  const isChanged = enforce(paths, faults)
  if (listed.some((fault) => !faults.includes(fault))) saveFaults(paths, faults)
  return isChanged
}

/**
 * Lets the cluster's own traffic pass faults between nodes until the next `setFaults`, if they obstruct the cluster.
 */
export function exemptCluster(paths: LabPaths): void {
  if (!loadFaults(paths).some(obstructsCluster)) return
  writeFileSync(paths.exemptionFile, "")
  repairFaults(paths)
}

export function isClusterExempt(paths: LabPaths): boolean {
  return existsSync(paths.exemptionFile)
}

/**
 * Applies the faults, changing only what differs, so that other links lose no frame. Returns whether it changed
 * anything.
 */
function enforce(paths: LabPaths, listed: readonly Fault[]): boolean {
  using bridges = new LabBridges(paths)
  const underlay = bridges.switch
  if (underlay === null) return false
  const isExempt = isClusterExempt(paths)
  const faults = isExempt ? listed.map((fault) => withCarrier(fault, underlay)) : listed
  const faultPaths = faults.flatMap((fault) => faultPathsOf(fault, bridges, faults))
  // Faults whose effects add up yield identical paths, so the paths are deduplicated by the name of their device.
  const byName = new Map(faultPaths.filter(({ fault }) => !dropsAll(fault)).map((path) => [detourName(path), path]))
  const impaired = [...byName.values()]
  const missing = impaired.filter((path) => !hasDetour(path))
  const wanted = new Set(byName.keys())
  const broken = new Set(missing.map(detourName))
  // New faults begin before the old ones end, so that no frame passes in between.
  const changes = bridges.all.map((bridge) => removeDetours(bridge, (name) => broken.has(name)))
  addDetours(underlay.netns, missing)
  const exemptPorts = isExempt ? [...new Set(paths.loadTopology()?.hosts.map(portOf) ?? [PEER_PORT])] : []
  exemptFromDetours(underlay, exemptPorts)
  for (const bridge of bridges.all) {
    const dropped = faultPaths.filter((path) => path.bridge === bridge && dropsAll(path.fault))
    changes.push(ensureDropRules(bridge, dropped, bridge === underlay ? exemptPorts : []))
  }
  changes.push(
    missing.length > 0,
    setCables(underlay, faults),
    ...bridges.overlays.map((bridge) => setCarriers(bridge, faults)),
    ...bridges.all.map((bridge) => removeDetours(bridge, (name) => !wanted.has(name))),
  )
  if (changes.includes(true)) bridges.endNamespaces.forEach(forgetUnresolvedNeighbours)
  return changes.includes(true)
}

/** Converts a fault that sets a host's cable down into one that drops the frames between that host and all others. */
function withCarrier(fault: Fault, { ports }: Bridge): Fault {
  const host = unpluggedHost(fault)
  const others = ports.map(({ device }) => device).filter((name) => name !== host)
  return host === null ? fault : { ...fault, groups: [[host], others] }
}

function setCables({ netns, links }: Bridge, faults: readonly Fault[]): boolean {
  const unplugged = faults.map(unpluggedHost)
  const wrong = links.filter(({ name, master, up }) => master !== null && up === unplugged.includes(name))
  using socket = NetlinkSocket.open({ namespace: netns })
  for (const { index, up } of wrong) link.set(socket, index, { up: !up })
  return wrong.length > 0
}

/**
 * Sets bridge ports down or up as the faults require: a workload's interface has no carrier while its veth peer is
 * down. Returns whether a port was changed.
 */
function setCarriers(bridge: Bridge, faults: readonly Fault[]): boolean {
  const unplugged = faults.flatMap((fault) => unpluggedPorts(fault, bridge)).map(({ device }) => device)
  const wrong = bridge.links.filter((each) =>
    unplugged.includes(each.name) ? !isUnplugged(each) : each.group === UNPLUGGED_GROUP,
  )
  if (wrong.length === 0) return false
  using socket = NetlinkSocket.open({ namespace: bridge.netns })
  for (const { index, name } of wrong)
    link.set(socket, index, unplugged.includes(name) ? { up: false, group: UNPLUGGED_GROUP } : { up: true, group: 0 })
  // Reading a port makes the kernel update its carrier state at once, so that it forwards without delay.
  for (const { index } of wrong) link.exists(socket, index)
  return true
}

/**
 * Deletes incomplete and failed neighbour entries, so that traffic resumes at once. The kernel repeats an unanswered
 * ARP request only after a second, and drops the waiting packets after the third request.
 */
function forgetUnresolvedNeighbours(netns: string): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  flushNeighbours(socket, ({ state }) => state === "incomplete" || state === "failed")
}

/** Compares each fault with the kernel. */
export function inspectFaults(paths: LabPaths, faults: readonly Fault[]): FaultView[] {
  if (faults.length === 0) return []
  using bridges = new LabBridges(paths)
  const rules = new Map(bridges.all.map((bridge) => [bridge, readDropRules(bridge)]))
  const hasRule = (path: FaultPath) => rules.get(path.bridge)!.has(dropRuleKey(path))
  return faults.map((fault) => {
    const problem =
      fault.of === "nodes" && isClusterExempt(paths)
        ? "ovl's own traffic passes until `lab up` has finished"
        : problemOf(fault, faults, bridges, dropsAll(fault) ? hasRule : hasDetour)
    return { ...fault, inForce: problem === null, problem, remainingMs: remainingMs(fault, Date.now()) }
  })
}

function problemOf(
  fault: Fault,
  faults: readonly Fault[],
  bridges: LabBridges,
  isInstalled: (path: FaultPath) => boolean,
): string | null {
  const cable = unpluggedHost(fault)
  const ports = fault.of === "nodes" ? (bridges.switch?.ports ?? []) : bridges.overlays.flatMap((each) => each.ports)
  const absent = endsOf(fault).find((name) => !ports.some(({ end }) => end === name))
  if (cable !== null) {
    const isDown = bridges.switch?.links.some(({ name, up }) => name === cable && !up)
    return isDown ? null : absent === cable ? `${cable} does not run` : "the cable is up"
  }
  if (fault.noCarrier) return carrierProblemOf(fault, bridges, absent)
  const hidden = hiddenNode(fault, bridges.sites)
  if (hidden !== undefined) return `${hidden} shares its site with other nodes`
  const paths = faultPathsOf(fault, bridges, faults)
  if (paths.length === 0) return absent === undefined ? "no network is shared" : `${absent} does not run`
  if (paths.every(isInstalled)) return null
  return !dropsAll(fault) && paths.some(isDeadEnd)
    ? "its delay process has ended, and all frames are lost"
    : "its rules are missing"
}

function carrierProblemOf(fault: Fault, { overlays }: LabBridges, absent: string | undefined): string | null {
  const links = overlays.flatMap((bridge) =>
    unpluggedPorts(fault, bridge).flatMap(({ device }) => bridge.links.filter(({ name }) => name === device)),
  )
  if (links.length === 0) return absent === undefined ? `no interface is on ${fault.network}` : `${absent} does not run`
  return links.every(isUnplugged) ? null : "the interface has a carrier"
}
