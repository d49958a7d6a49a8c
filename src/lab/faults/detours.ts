/**
 * Delay, loss and rate. A tc filter at the receiver's port sends the frames of a path out of a device of their own, the
 * detour. Its far end returns them late or not at all, and a second filter sends them on to the port:
 *
 *     port, egress filter -> detour (tbf) -> far end -> detour, ingress filter -> port
 *
 * The far end is the peer of a veth pair, with netem. Without netem, the detour is a tap device that a relay reads.
 * Neither kind takes aggregates (GSO), so the kernel splits those before the far end, and a loss is that of one frame.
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
import { startRelay } from "./relay.ts"

const FAR_END_PREFIX = "netem+"
const HASH_DIGITS = 9
/** The source address of a frame, as an offset from its network header. */
const SOURCE_MAC_OFFSET = -8

const ofType = (type: number) => ingress.keysOf(-4, [0, 0, ...uint16(type)], [0, 0, 0xff, 0xff])
const TCP = [...ofType(ETHERTYPE[4]), ...ingress.keysOf(8, [0, PROTOCOL.tcp], [0, 0xff])]

/** ARP, and TCP from or to the servers' ports. Their IP headers have no options. */
function clusterTraffic(ports: readonly number[]) {
  const tcp = ports.flatMap((port) => [
    [...TCP, ...ingress.keysOf(20, uint16(port))],
    [...TCP, ...ingress.keysOf(20, [0, 0, ...uint16(port)], [0, 0, 0xff, 0xff])],
  ])
  return ports.length === 0 ? [] : [ofType(ETHERTYPE.arp), ...tcp]
}

/** A path with other values gets another device, so a device never changes. */
export function detourName({ bridge, from, sourceMac, to, mtu, fault }: FaultPath): string {
  const values = [fault.delayMs, fault.jitterMs, fault.lossPercent, fault.rateBits]
  const hash = Bun.hash([bridge.host, bridge.namespace, from, sourceMac, to, mtu, ...values].join())
  return DETOUR_PREFIX + hash.toString(36).slice(-HASH_DIGITS)
}

/** Whether the frames of the path take their detour. A tap device ends with its relay. */
export function hasDetour(path: FaultPath): boolean {
  const named = (name: string) => path.bridge.links.find((each) => each.name === name)
  const [detour, port] = [named(detourName(path)), named(path.to)!]
  if (!detour?.up) return false
  using socket = NetlinkSocket.open({ namespace: path.bridge.netns })
  const isEntered = egress.list(socket, port.index).some(({ from, to }) => from === path.from && to === detour.index)
  return isEntered && ingress.list(socket, detour.index).some(({ to }) => to === port.index)
}

/** Whether the frames of the path are sent to a device that is gone. */
export function isDeadEnd({ bridge, from, to }: FaultPath): boolean {
  using socket = NetlinkSocket.open({ namespace: bridge.netns })
  return egress.list(socket, link.indexOf(socket, to) ?? 0).some((filter) => filter.from === from && filter.to === 0)
}

/** Deletes the stale detours of a bridge, and the filters that lead to no device. Returns whether there were any. */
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

/** Lets the cluster's own traffic bypass the detours of the switch; without ports, no longer. */
export function exemptFromDetours({ netns, ports }: Bridge, exemptPorts: readonly number[]): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  for (const { device } of ports)
    egress.setExceptions(socket, link.indexOf(socket, device)!, clusterTraffic(exemptPorts))
}

/** The far ends are in the namespace of the switch, `home`. Errors: lab_fault_refused, lab_rate_refused. */
export function addDetours(home: string, paths: readonly FaultPath[]): void {
  if (paths.length === 0) return
  using socket = NetlinkSocket.open({ namespace: home })
  const delayed = paths.filter(needsNetem)
  const relayed = delayed.length === 0 || hasNetem(socket) ? [] : delayed
  try {
    const taps = relayed.map((path) => ({ ...path.fault, tap: detourName(path) }))
    if (taps.length > 0) startRelay(home, taps)
    for (const path of paths) {
      if (!relayed.includes(path)) addVethPair(socket, path)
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

function needsNetem({ fault }: FaultPath): boolean {
  return fault.delayMs > 0 || fault.lossPercent > 0
}

/** The kernel loads the module at this request. Nothing uses the switch's loopback interface. */
function hasNetem(socket: NetlinkSocket): boolean {
  const index = link.indexOf(socket, "lo")!
  const spec = { index, delayMs: 0, jitterMs: 0, lossPercent: 0, limitFrames: 1 }
  if (nullOnErrno(["ENOENT"], () => qdisc.replaceNetem(socket, spec)) === null) return false
  qdisc.del(socket, index)
  return true
}

function addVethPair(socket: NetlinkSocket, path: FaultPath): void {
  const name = detourName(path)
  const peer = { name: name.replace(DETOUR_PREFIX, FAR_END_PREFIX), mtu: MTU_MAX_BYTES }
  // The pair of a deleted namespace exists until the kernel has destroyed that.
  deleteLinks([{ socket, names: [peer.name] }])
  link.add(socket, { kind: "veth", name, mtu: MTU_MAX_BYTES, gsoMaxSegments: 1, queues: 1, peer })
  const index = link.indexOf(socket, peer.name)!
  if (needsNetem(path)) qdisc.replaceNetem(socket, { ...path.fault, index, limitFrames: DELAY_QUEUE_MAX_FRAMES })
  forwardAll(socket, index, index)
}

/** The filter at the port is last: frames take the detour only when it is complete. */
function connect(path: FaultPath): void {
  const { bridge, fault, from, sourceMac, mtu } = path
  using socket = NetlinkSocket.open({ namespace: bridge.netns })
  const [detour, port] = [link.indexOf(socket, detourName(path))!, link.indexOf(socket, path.to)!]
  // A tap device holds this many frames until the relay reads them.
  link.set(socket, detour, { queueFrames: DELAY_QUEUE_MAX_FRAMES })
  if (fault.rateBits > 0) setRate(socket, detour, fault.rateBits, mtu)
  forwardAll(socket, detour, port)
  const keys = sourceMac === null ? [] : ingress.keysOf(SOURCE_MAC_OFFSET, macBytes(sourceMac))
  egress.add(socket, port, { from, keys, to: detour })
}

/** Sets a device up that sends nothing of its own, and passes all that it receives to `to`. */
function forwardAll(socket: NetlinkSocket, index: number, to: number): void {
  nullOnErrno(["EAFNOSUPPORT"], () => link.disableAddressGeneration(socket, index))
  ingress.replace(socket, index, [{ keys: [], action: "redirect", to }])
  link.set(socket, index, { up: true })
}
