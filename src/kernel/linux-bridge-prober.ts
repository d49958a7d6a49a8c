/** Implements `BridgeProber` for the real kernel. */
import { unlessRefused } from "../linux/errno.ts"
import { otherThanOwn } from "../linux/namespaces.ts"
import { PacketSocket } from "../linux/net/packet-socket.ts"
import { type NamespacePath, VXLAN_NAME } from "../model/kernel/dataplane.ts"
import type { Operation } from "../model/kernel/operation.ts"
import { fdb, type Link, link, type NetlinkSocket, stats } from "../netlink/index.ts"
import { listDrops } from "../netlink/qdisc.ts"
import { bridgeProbeFrame, bridgeProbeKey, IS_BRIDGE_PROBE } from "../packets/bridge-probe.ts"
import { compileFilter } from "../packets/filter/compile.ts"
import { all, UNTAGGED } from "../packets/filter/condition.ts"
import type { BridgeCrossing, BridgeEnd, BridgeProber, CrossingOutcome } from "./kernel.ts"
import type { NamespaceSockets } from "./namespace-sockets.ts"
import type { LinuxKernelWatch } from "./watch/linux-kernel-watch.ts"
import { isSameList } from "../base/same-list.ts"

/** The index of `lo` in every namespace (include/net/flow.h). */
const LOOPBACK_IFINDEX = 1
const SNAPLEN_BYTES = 128
/** A frame is sent this often before it counts as lost, so that a random loss is no failure. */
const TRIES = 3
/** The most frames that are read after each try, so that a flood of forged probes costs little. */
const FRAMES_MAX = 1_024

type Watch = Pick<LinuxKernelWatch, "duringOperations" | "rulesVersionOf" | "versionOf">

/** A port of the bridge, and the device from which frames arrive at that port. */
interface Cable {
  port: Link
  sender: { namespace: string | undefined; device: number }
}

interface Passing {
  entry: Cable
  exit: Cable
  mac: string
  frame: Uint8Array
  outcome: CrossingOutcome
}

export class LinuxBridgeProber implements BridgeProber {
  constructor(
    private readonly namespaces: NamespaceSockets,
    private readonly watch: () => Watch | null,
  ) {}

  activity(ns: NamespacePath): string {
    // The watch gets no notifications about traffic control.
    const [links = [], qdiscs = []] =
      this.namespaces.with(ns, ({ socket }) => [stats.list(socket), listDrops(socket)] as const) ?? []
    const received = links.reduce((sum, each) => sum + (each.index === LOOPBACK_IFINDEX ? 0 : each.received), 0)
    const queues = qdiscs.filter(({ kind }) => kind !== "noqueue").map(({ index, kind }) => `${kind}@${index}`)
    return [received, this.watch()?.rulesVersionOf(ns), this.watch()?.versionOf(ns), ...queues].join()
  }

  vxlanFrames(ns: NamespacePath): number {
    const counts = this.namespaces.with(ns, ({ socket }) => {
      const index = link.indexOf(socket, VXLAN_NAME)
      return index === null ? null : stats.get(socket, index)
    })
    return counts ? counts.received + counts.offered : 0
  }

  isConnected(ns: NamespacePath, end: BridgeEnd): boolean {
    return this.#cableOf(ns, end) !== null
  }

  cross(ns: NamespacePath, crossings: readonly BridgeCrossing[]): CrossingOutcome[] {
    const cables = new Map<BridgeEnd, Cable | null>()
    const cableOf = (end: BridgeEnd) => cables.getOrInsertComputed(end, () => this.#cableOf(ns, end))
    const passings = crossings.map(({ entry: from, exit: to, probe }): Passing | null => {
      const entry = cableOf(from)
      const exit = cableOf(to)
      return entry && exit && { entry, exit, mac: probe.macs.to, frame: bridgeProbeFrame(probe), outcome: "unsent" }
    })
    const sendable = passings.filter((each) => each !== null)
    this.namespaces.with(ns, ({ socket }) => {
      using rows = new DisposableStack()
      this.#addRows(ns, socket, sendable, rows)
      sendAll(ns, socket, sendable)
    })
    return passings.map((each) => each?.outcome ?? "unsent")
  }

  #cableOf(ns: NamespacePath, { port: name, netns, mac }: BridgeEnd): Cable | null {
    const port = this.namespaces.with(ns, ({ socket }) => link.get(socket, name))
    if (!port?.up || port.noCarrier || port.master === null) return null
    if (netns === null) return { port, sender: { namespace: ns, device: port.index } }
    // The workload may have renamed its interface, or moved it away and given its index to another one.
    const peer = this.namespaces.with(netns, ({ socket }) => (port.link === null ? null : link.get(socket, port.link)))
    if (!peer?.up || peer.link !== port.index || (peer.alias !== port.alias && peer.mac !== mac)) return null
    return { port, sender: { namespace: otherThanOwn(netns), device: peer.index } }
  }

  /**
   * Adds the FDB entries that lead each probe's MAC to its exit, until `rows` is disposed. The entry of a vxlan device
   * names its own address, so the device receives the frame itself (`encap_bypass_if_local` in vxlan_core.c), and no
   * probe leaves the host.
   */
  #addRows(ns: NamespacePath, socket: NetlinkSocket, passings: readonly Passing[], rows: DisposableStack): void {
    const add = ({ name, index }: Link, mac: string, dst: string | null) => {
      const row = dst === null ? ({ index, mac, on: "master" } as const) : { index, mac, dst }
      this.#unnoticed({ op: "fdb-replace", ns, name, mac, dst }, () => fdb.replace(socket, row))
      rows.defer(() => this.#unnoticed({ op: "fdb-del", ns, name, mac, dst }, () => fdb.del(socket, row)))
    }
    for (const { entry, exit, mac } of new Map(passings.map((each) => [each.mac, each])).values()) {
      add(exit.port, mac, null)
      for (const { port } of [entry, exit]) if (port.vxlan?.local) add(port, mac, port.vxlan.local)
    }
  }

  /** Runs `write`, and keeps the notification about this operation from causing a comparison of the bridge. */
  #unnoticed(operation: Operation, write: () => void): void {
    const watch = this.watch()
    if (watch) watch.duringOperations([operation], write)
    else write()
  }
}

/**
 * Sends the frames and records their outcomes. A packet socket sees an arriving frame before the port's filters, and a
 * leaving frame after its filters and its queue. The kernel normally forwards a frame before `send` returns.
 */
function sendAll(ns: NamespacePath, socket: NetlinkSocket, passings: readonly Passing[]): void {
  using sockets = new DisposableStack()
  const filter = compileFilter(all(IS_BRIDGE_PROBE, UNTAGGED), SNAPLEN_BYTES)
  const capture = sockets.use(PacketSocket.open({ namespace: ns, device: 0, filter }))
  const senders = new Map<Cable, PacketSocket>()
  const open = ({ sender }: Cable) => sockets.use(PacketSocket.open({ ...sender, protocol: 0, isDirect: true }))
  const byKey = new Map(passings.map((each) => [bridgeProbeKey(each.frame), each]))
  let isFlooded = false
  const read = () => {
    const frames = capture.drain(FRAMES_MAX)
    isFlooded ||= frames.length === FRAMES_MAX
    for (const { bytes, outgoing, interfaceIndex } of frames) {
      const passing = byKey.get(bridgeProbeKey(bytes))
      if (!passing || interfaceIndex !== (outgoing ? passing.exit : passing.entry).port.index) continue
      if (outgoing) passing.outcome = "passed"
      // A workload could imitate a probe with a frame that the anti-spoofing rules drop.
      else if (passing.outcome === "unsent" && isSameList(bytes, passing.frame)) passing.outcome = "lost"
    }
  }
  const missing = () => passings.filter(({ outcome }) => outcome !== "passed")
  for (let tries = 0; tries < TRIES; tries++) {
    // The workload's own firewall or interface may refuse a frame, which then stays unsent.
    for (const { entry, frame } of missing()) unlessRefused(() => senders.getOrInsertComputed(entry, open).send(frame))
    read()
  }
  if (!passings.some(({ outcome }) => outcome === "lost")) return
  const busy = listDrops(socket).flatMap(({ index, queued }) => (queued > 0 ? index : []))
  // A queue on a device that is no port, such as an ifb, may hold the frames of any port.
  const isAnyHeld = busy.some((index) => link.get(socket, index)?.master === null)
  read()
  for (const passing of missing()) {
    const mayBeHeld = isFlooded || isAnyHeld || busy.includes(passing.exit.port.index)
    if (mayBeHeld && passing.outcome === "lost") passing.outcome = "queued"
  }
}
