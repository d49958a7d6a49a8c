/**
 * Applies delay, loss and rate limits. A tc filter at the receiver's port sends the frames of a path out of a device of
 * their own, the detour. Its far end returns them late or not at all, and a second filter sends them on to the port:
 *
 *     port, egress filter -> detour (tbf) -> far end -> detour, ingress filter -> port
 *
 * The far end is the peer of a veth pair, with netem. Without netem, the detour is a tap device that a delay process
 * reads.
 * Neither kind accepts GSO packets, so the kernel segments them before the far end, and each loss is one frame.
 */
import { OvlError } from "../../base/errors.ts"
import { deleteLinks } from "../../kernel/apply/delete-links.ts"
import { isErrno, nullOnErrno } from "../../linux/errno.ts"
import { closeAfter } from "../../linux/libc.ts"
import { openNamespace } from "../../linux/namespaces.ts"
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import { DETOUR_PREFIX, isDetour } from "../../model/kernel/dataplane.ts"
import { egress, ingress, link, NetlinkSocket, qdisc } from "../../netlink/index.ts"
import { ETHERTYPE, macBytes, PROTOCOL, uint16 } from "../../packets/fields.ts"
import { DELAY_QUEUE_MAX_FRAMES } from "../limits.ts"
import { setRate } from "../underlay/apply.ts"
import type { Bridge } from "./bridges.ts"
import type { FaultPath } from "./fault-paths.ts"
import { startDelayProcess } from "./delay-process.ts"

const FAR_END_PREFIX = "netem+"
const HASH_DIGITS = 9
/** The source address of a frame, as an offset from its network header. */
const SOURCE_MAC_OFFSET = -8

const etherTypeKeys = (type: number) => ingress.keysOf(-4, [0, 0, ...uint16(type)], [0, 0, 0xff, 0xff])
const TCP = [...etherTypeKeys(ETHERTYPE[4]), ...ingress.keysOf(8, [0, PROTOCOL.tcp], [0, 0xff])]

/** Returns tc keys that match ARP, and TCP from or to the servers' ports. The keys assume no IP options. */
function clusterTraffic(ports: readonly number[]) {
  const tcp = ports.flatMap((port) => [
    [...TCP, ...ingress.keysOf(20, uint16(port))],
    [...TCP, ...ingress.keysOf(20, [0, 0, ...uint16(port)], [0, 0, 0xff, 0xff])],
  ])
  return ports.length === 0 ? [] : [etherTypeKeys(ETHERTYPE.arp), ...tcp]
}

/**
 * Returns the name of the device that impairs a path. The name hashes the values, so a device is never reconfigured.
 */
export function detourName({ bridge, from, sourceMac, to, mtu, fault }: FaultPath): string {
  const values = [fault.delayMs, fault.jitterMs, fault.lossPercent, fault.rateBits]
  const hash = Bun.hash([bridge.host, bridge.namespace, from, sourceMac, to, mtu, ...values].join())
  return DETOUR_PREFIX + hash.toString(36).slice(-HASH_DIGITS)
}

/**
 * Returns whether the path's frames are redirected through its detour, the device that impairs them. A tap device
 * disappears when its delay process ends.
 */
export function hasDetour(path: FaultPath): boolean {
  const named = (name: string) => path.bridge.links.find((each) => each.name === name)
  const detour = named(detourName(path))
  const port = named(path.to)!
  if (!detour?.up) return false
  using socket = NetlinkSocket.open({ namespace: path.bridge.netns })
  const isEntered = egress.list(socket, port.index).some(({ from, to }) => from === path.from && to === detour.index)
  return isEntered && ingress.list(socket, detour.index).some(({ to }) => to === port.index)
}

/** Whether a tc filter still redirects the path's frames to a device that no longer exists. */
export function isDeadEnd({ bridge, from, to }: FaultPath): boolean {
  using socket = NetlinkSocket.open({ namespace: bridge.netns })
  return egress.list(socket, link.indexOf(socket, to) ?? 0).some((filter) => filter.from === from && filter.to === 0)
}

/**
 * Deletes a bridge's stale detours (devices that impair frames) and its filters that lead to no device. Returns whether
 * it deleted anything.
 */
export function removeDetours({ netns }: Bridge, isStale: (name: string) => boolean): boolean {
  using socket = NetlinkSocket.open({ namespace: netns })
  const links = link.list(socket)
  const stale = links.filter((each) => isDetour(each) && isStale(each.name))
  const targets = new Set([0, ...stale.map(({ index }) => index)])
  const filters = links
    .filter(({ master }) => master !== null)
    .flatMap(({ index }) => egress.list(socket, index).map((filter) => ({ ...filter, index })))
    .filter(({ to }) => targets.has(to))
  for (const { index, priority } of filters) egress.del(socket, index, priority)
  const [refusal] = deleteLinks([{ socket, names: stale.map(({ name }) => name) }])
  if (refusal) throw refusal
  return stale.length + filters.length > 0
}

/** Lets the cluster's own traffic bypass the switch's delays, losses and rate limits. Empty `exemptPorts` ends that. */
export function exemptFromDetours({ netns, ports }: Bridge, exemptPorts: readonly number[]): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  for (const { device } of ports)
    egress.setExceptions(socket, link.indexOf(socket, device)!, clusterTraffic(exemptPorts))
}

/**
 * Creates the device (detour) that impairs each path. Its far end is in `home`, the namespace of the switch. Errors:
 * lab_fault_refused, lab_rate_refused.
 */
export function addDetours(home: string, paths: readonly FaultPath[]): void {
  if (paths.length === 0) return
  using socket = NetlinkSocket.open({ namespace: home })
  const delayed = paths.filter(needsNetem)
  const delayedByProcess = delayed.length === 0 || hasNetem(socket) ? [] : delayed
  try {
    const taps = delayedByProcess.map((path) => ({ ...path.fault, tap: detourName(path) }))
    if (taps.length > 0) startDelayProcess(home, taps)
    for (const path of paths) {
      if (!delayedByProcess.includes(path)) addVethPair(socket, path)
      if (path.bridge.netns !== home)
        closeAfter(openNamespace(path.bridge.netns), (namespace) => link.set(socket, detourName(path), { namespace }))
      connect(path)
    }
  } catch (error) {
    if (!isErrno(error, "ENOENT", "EOPNOTSUPP")) throw error
    throw new OvlError("lab_fault_refused", `lab: cannot impair a link: ${(error as Error).message}`, {
      hint: "the kernel needs the modules sch_ingress, cls_u32 and act_mirred",
      cause: error,
    })
  }
}

export function needsNetem({ fault }: Pick<FaultPath, "fault">): boolean {
  return fault.delayMs > 0 || fault.lossPercent > 0
}

/** Tests for netem by adding the qdisc to the switch's unused loopback interface, which also loads the module. */
export function hasNetem(socket: NetlinkSocket): boolean {
  const index = link.indexOf(socket, "lo")!
  const spec = { index, delayMs: 0, jitterMs: 0, lossPercent: 0, limitFrames: 1 }
  if (nullOnErrno(["ENOENT"], () => qdisc.replaceNetem(socket, spec)) === null) return false
  qdisc.del(socket, index)
  return true
}

function addVethPair(socket: NetlinkSocket, path: FaultPath): void {
  const name = detourName(path)
  const peer = { name: name.replace(DETOUR_PREFIX, FAR_END_PREFIX), mtu: MTU_MAX_BYTES }
  // A veth pair of a deleted namespace lingers until the kernel has destroyed the namespace.
  deleteLinks([{ socket, names: [peer.name] }])
  link.add(socket, { kind: "veth", name, mtu: MTU_MAX_BYTES, gsoMaxSegments: 1, queues: 1, peer })
  const index = link.indexOf(socket, peer.name)!
  if (needsNetem(path)) qdisc.replaceNetem(socket, { ...path.fault, index, limitFrames: DELAY_QUEUE_MAX_FRAMES })
  forwardAll(socket, index, index)
}

/** Redirects the path's frames through its detour device. The port's filter is added last, when the rest is ready. */
function connect(path: FaultPath): void {
  const { bridge, fault, from, sourceMac, mtu } = path
  using socket = NetlinkSocket.open({ namespace: bridge.netns })
  const detour = link.indexOf(socket, detourName(path))!
  const port = link.indexOf(socket, path.to)!
  // A tap device holds this many frames until the delay process reads them.
  link.set(socket, detour, { queueFrames: DELAY_QUEUE_MAX_FRAMES })
  if (fault.rateBits > 0) setRate(socket, detour, fault.rateBits, mtu)
  forwardAll(socket, detour, port)
  const keys = sourceMac === null ? [] : ingress.keysOf(SOURCE_MAC_OFFSET, macBytes(sourceMac))
  egress.add(socket, port, { from, keys, to: detour })
}

/** Brings a device up so that it sends nothing of its own and redirects all that it receives to the device `to`. */
function forwardAll(socket: NetlinkSocket, index: number, to: number): void {
  nullOnErrno(["EAFNOSUPPORT"], () => link.disableAddressGeneration(socket, index))
  ingress.replace(socket, index, [{ keys: [], action: "redirect", to }])
  link.set(socket, index, { up: true })
}
