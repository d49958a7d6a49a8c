/**
 * Watches this machine's kernel for changes. Two non-blocking sockets receive the notifications of all namespaces that
 * have an nsid in the host's namespace. Unlike sockets inside those namespaces, they keep no namespace alive. A
 * notification that follows ovl's own write to the same namespace counts as caused by that write.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { closeAfter } from "../../linux/libc.ts"
import { MountChanges } from "../../linux/files/mounts.ts"
import { namespaceInode, OWN_NETWORK, tryOpenNamespace } from "../../linux/namespaces.ts"
import { whenReadable } from "../../linux/runtime/readable.ts"
import {
  EGRESS_PORT_INDEX_BASE,
  HOST_NAMESPACE,
  isHiddenPath,
  type LinkName,
  type NamespacePath,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import { CONTAINER_PORTS_TABLE } from "../../model/kernel/container-ports.ts"
import { EDGE_TABLE } from "../../model/kernel/edge.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { link, type Notification, NotificationSocket, nsid } from "../../netlink/index.ts"
import { FAMILY_BRIDGE, FAMILY_INET } from "../../netlink/nfnetlink.ts"
import { ANTI_SPOOF_TABLE } from "../anti-spoof/table.ts"
import { usesLegacy } from "../firewall/iptables.ts"
import { LegacyRulesPoller } from "../firewall/legacy-poller.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"
import type { KernelWatch, KernelChanges } from "../kernel.ts"
import { deletionEchoes, type IsEcho, operationEchoes } from "./echoes.ts"
import { isPinnedByMount, SysctlPoller } from "./polled-state.ts"

const isNoEcho = () => false

interface FollowedNamespace {
  /** The namespace's nsid in the host's namespace, or null if there is no namespace at the path or it has no nsid. */
  nsid: number | null
  inode: number | null
  /** The index of the namespace's vxlan device; undefined until it is needed. */
  vxlan: number | null | undefined
  /** A number that changes with each notification about the namespace's links, addresses and routes. */
  version: number
  /** A number that changes with each notification about the namespace's nf_tables tables, chains and rules. */
  rulesVersion: number
}

export class LinuxKernelWatch implements KernelWatch {
  private readonly route = NotificationSocket.openRoute()
  private readonly mounts = new MountChanges()
  /**
   * The socket for notifications about nf_tables rules, including the anti-spoof tables; null on a kernel without
   * nf_tables.
   */
  private readonly rules = openRules()
  /** The poller for the host's iptables rules. It runs only while the kernel does not report all their changes. */
  private readonly legacyRules = new LegacyRulesPoller(() => this.legacyRulesChanged())
  /** False if the kernel does not report changes of the rules that `iptables` wrote when the watch began. */
  private readonly areRulesReported: boolean
  private readonly followed = new Map<NamespacePath, FollowedNamespace>()
  /**
   * The followed paths that no mount pins, whose namespace every `poll` checks. The other paths change only with a
   * mount.
   */
  private readonly unpinned = new Set<NamespacePath>()
  /**
   * The followed namespaces that were created or got an interface since the last `poll`. A new namespace often has the
   * inode number of the namespace that it replaces, so `poll` compares their nsid too.
   */
  private readonly rebuilt = new Set<NamespacePath>()
  private readonly sysctls: SysctlPoller
  private readonly byNsid = new Map<number, NamespacePath[]>()
  private hostNsid: number | null = null
  /**
   * The namespaces written to since the last `read`. `writtenBefore` has those of the period before, since some
   * notifications arrive late.
   */
  private written = new Set<NamespacePath>()
  private writtenBefore = new Set<NamespacePath>()
  private writingRules = false
  /** Changes read from the sockets before the next `read`. */
  private pending = noChanges()
  /** The predicates for ovl's own changes whose notifications are read in a later turn of the event loop. */
  private readonly expected = new Set<IsEcho>()
  private versions = 0
  private wake: (() => void) | null = null
  private cancelWait: (() => void) | null = null
  private closed = false

  /**
   * `remembered` returns the sysctl keys that ovl has changed. `hasLegacyRules` returns true while ovl has rules in
   * iptables-legacy.
   */
  constructor(
    private readonly sockets: NamespaceSockets,
    remembered: () => readonly string[],
    private readonly hasLegacyRules = () => false,
  ) {
    this.sysctls = new SysctlPoller(remembered)
    this.areRulesReported = Boolean(this.rules) && !usesLegacy(4) && !usesLegacy(6)
  }

  get coversAllNamespaces(): boolean {
    return !this.closed && this.route.allNamespaces
  }

  follow(namespaces: ReadonlySet<NamespacePath>): void {
    for (const path of this.followed.keys()) if (!namespaces.has(path)) this.drop(path)
    for (const path of namespaces) if (path !== HOST_NAMESPACE && !this.followed.has(path)) this.add(path)
  }

  /** Returns the inode of each followed namespace by path. */
  followedInodes(): Map<NamespacePath, number> {
    const inodes = new Map<NamespacePath, number>()
    for (const [path, { inode }] of this.followed) if (inode !== null) inodes.set(path, inode)
    return inodes
  }

  whenChanged(wake: () => void): void {
    if (this.closed) return
    this.wake = wake
    this.wakeIfPending()
    if (this.wake === null) return
    this.cancelWait ??= whenReadable([this.route.fd, ...(this.rules ? [this.rules.fd] : [])], () => {
      this.cancelWait = null
      this.wakeNow()
    })
  }

  /**
   * Calls the callback of `whenChanged` if changes are pending or a write was recent. Two further calls of `read` must
   * follow a write before changes in its namespace count as other programs' again.
   */
  private wakeIfPending(): void {
    const { byOthers, byUs, rules, eventsLost } = this.pending
    const count = byOthers.size + byUs.size + this.written.size + this.writtenBefore.size
    if (count > 0 || rules !== null || eventsLost) this.wakeNow()
  }

  private wakeNow(): void {
    const { wake } = this
    this.wake = null
    wake?.()
  }

  read(): KernelChanges {
    this.readNotifications(isNoEcho)
    const touched = this.pending
    this.pending = noChanges()
    this.writtenBefore = this.written
    this.written = new Set()
    this.writingRules = false
    return touched
  }

  /** Reads the waiting notifications, for the next `read` and for `versionOf`. */
  readPending(): void {
    this.readNotifications(isNoEcho)
    this.wakeIfPending()
  }

  /**
   * Returns a number that changes when the kernel reports a change of the namespace's links, addresses or routes.
   * Returns null if the kernel would not report such changes.
   */
  versionOf(path: NamespacePath): number | null {
    const followed = this.followed.get(path)
    return followed && followed.nsid !== null && this.route.allNamespaces ? followed.version : null
  }

  /** Implements `Kernel.rulesVersion`. */
  rulesVersionOf(path: NamespacePath): number | null {
    if (this.closed || !this.rules?.allNamespaces) return null
    this.readPending()
    const followed = this.followed.get(path)
    return followed && followed.nsid !== null ? followed.rulesVersion : null
  }

  /**
   * Runs `run`, which applies the operations. Notifications about the ports that they add and the FDB and neighbour
   * entries that they change are ignored, so that their bridges are not compared again.
   */
  duringOperations<T>(operations: readonly Operation[], run: () => T): T {
    return this.ignoringEchoes(operationEchoes(operations, this.sockets), run)
  }

  /** Ignores the notifications about the deletion of these links until the returned function is called. */
  beginDeletion(links: readonly LinkName[]): () => void {
    return this.expect(deletionEchoes(links, this.sockets))
  }

  /**
   * Ignores the notifications of operations that are about to be applied, like `duringOperations`. It reads them in a
   * later turn of the event loop, after the caller has had its answer.
   */
  beforeOperations(operations: readonly Operation[]): void {
    setImmediate(this.expect(operationEchoes(operations, this.sockets)))
  }

  private expect(isEcho: IsEcho): () => void {
    this.readPending()
    this.expected.add(isEcho)
    return () => {
      try {
        this.readPending()
      } catch {
        this.pending.eventsLost = true
      }
      this.expected.delete(isEcho)
    }
  }

  /** Runs `run`, which commits an nf_tables transaction, and ignores the transaction's notifications. */
  duringTableWrite(ns: NamespacePath, run: () => void): void {
    this.ignoringEchoes((path, { kind }) => path === ns && (kind === "rules" || kind === "elements"), run)
  }

  private ignoringEchoes<T>(isEcho: IsEcho, run: () => T): T {
    this.readNotifications(isNoEcho)
    try {
      return run()
    } finally {
      this.readNotifications(isEcho)
      this.wakeIfPending()
    }
  }

  /** Collects the waiting notifications except those for which `isEcho` is true. */
  private readNotifications(isEcho: IsEcho): void {
    const { pending: taken } = this
    const note = (path: NamespacePath, notice: Notification) => {
      if (isEcho(path, notice)) return
      for (const isExpected of this.expected) if (isExpected(path, notice)) return
      if (path === HOST_NAMESPACE && mayConcernEgressPort(notice)) taken.egressPorts = true
      const isOurs = this.written.has(path) || this.writtenBefore.has(path)
      ;(isOurs ? taken.byUs : taken.byOthers).add(path)
    }
    const lost = this.route.read((notice) => {
      for (const path of this.namespacesOf(notice)) note(path, notice)
    })
    const rulesLost = this.rules?.read((notice) => {
      const { kind, nsid: number } = notice
      if (!this.isHost(number))
        for (const path of this.byNsid.get(number!) ?? []) {
          this.followed.get(path)!.rulesVersion = ++this.versions
          note(path, notice)
        }
      else if (kind === "elements") note(HOST_NAMESPACE, notice)
      else {
        // Other programs write the host's rules too, so even a notification of ovl's own write leads to a comparison.
        const isOurs = this.writingRules || isEcho(HOST_NAMESPACE, notice)
        taken.rules = isOurs && taken.rules !== "others" ? "us" : "others"
      }
    })
    if (rulesLost) taken.rules = "others"
    // A loss on the rules' socket counts too, because it reports the anti-spoof tables of all networks.
    taken.eventsLost ||= lost || rulesLost === true
    if (lost) for (const followed of this.followed.values()) followed.version = ++this.versions
    if (rulesLost) for (const followed of this.followed.values()) followed.rulesVersion = ++this.versions
  }

  poll(): KernelChanges {
    const byOthers = new Set(this.sysctls.poll())
    for (const path of this.replacedNamespaces()) {
      byOthers.add(path)
      this.drop(path)
      this.add(path)
    }
    this.hostNsid ??= this.nsidOf(OWN_NETWORK, false)
    if (!this.areRulesReported || this.hasLegacyRules()) this.legacyRules.poll()
    // A change on the host may concern the egress bridge's ports: the isolation and hairpin flags of a workload with
    // published ports depend on whether the host's sysctls pass bridged frames through iptables.
    return { ...noChanges(), byOthers, ...(byOthers.has(HOST_NAMESPACE) && { egressPorts: true }) }
  }

  private replacedNamespaces(): Set<NamespacePath> {
    const candidates = this.mounts.hasChanged() ? this.followed.keys() : this.unpinned
    const replaced = new Set([...candidates].filter((path) => namespaceInode(path) !== this.followed.get(path)!.inode))
    for (const path of this.rebuilt) if (this.nsidOf(path, false) !== this.followed.get(path)!.nsid) replaced.add(path)
    this.rebuilt.clear()
    return replaced
  }

  /**
   * Notes the namespaces that the operations write. Call it before they are applied, so that their notifications count
   * as ovl's own.
   */
  willApply(operations: readonly Operation[]): void {
    for (const operation of operations) {
      this.written.add(operation.ns)
      if (operation.op === "veth-add") this.written.add(operation.peer.ns)
      if (operation.op === "veth-add") this.noteRebuilt(operation.peer.ns)
      if (operation.op === "netns-add") this.noteRebuilt(operation.ns)
      if (operation.op === "bridge-add" || operation.op === "vxlan-add") this.sysctls.deviceAdded(operation.ns)
    }
  }

  private noteRebuilt(path: NamespacePath): void {
    if (this.followed.has(path)) this.rebuilt.add(path)
  }

  rulesWritten(): void {
    this.writingRules = true
  }

  close(): void {
    if (this.closed) return
    this.closed = true
    this.wake = null
    this.cancelWait?.()
    this.sysctls.close()
    this.route.close()
    this.mounts.close()
    this.rules?.close()
    for (const path of this.followed.keys()) this.drop(path)
  }

  private add(path: NamespacePath): void {
    const inode = namespaceInode(path)
    const number = inode === null ? null : this.nsidOf(path, true)
    if (inode !== null && isHiddenPath(path)) this.sysctls.add(path)
    const version = ++this.versions
    this.followed.set(path, { nsid: number, inode, vxlan: undefined, version, rulesVersion: version })
    if (!isPinnedByMount(path)) this.unpinned.add(path)
    if (number !== null) this.byNsid.set(number, [...(this.byNsid.get(number) ?? []), path])
  }

  private drop(path: NamespacePath): void {
    const { nsid: number } = this.followed.get(path)!
    this.sysctls.drop(path)
    this.followed.delete(path)
    this.unpinned.delete(path)
    this.rebuilt.delete(path)
    if (number === null) return
    const others = this.byNsid.get(number)!.filter((other) => other !== path)
    if (others.length > 0) this.byNsid.set(number, others)
    else this.byNsid.delete(number)
  }

  private isHost(number: number | null): boolean {
    return number === null || number === this.hostNsid
  }

  private namespacesOf(notice: Notification): readonly NamespacePath[] {
    const { kind, nsid: number, index, isRequested } = notice
    if (number === null || number === this.hostNsid) return kind === "neigh" ? [] : [HOST_NAMESPACE]
    const paths = this.byNsid.get(number) ?? []
    if (kind === "link") for (const path of paths) this.followed.get(path)!.vxlan = undefined
    if (kind !== "neigh" && kind !== "fdb") {
      for (const path of paths) this.followed.get(path)!.version = ++this.versions
      return paths
    }
    // ovl does not manage neighbour entries in workloads, nor those that the kernel learns on a bridge.
    return paths.filter((path) => isHiddenPath(path) && (kind === "fdb" || isRequested || index === this.vxlanOf(path)))
  }

  private vxlanOf(path: NamespacePath): number | null {
    const followed = this.followed.get(path)!
    followed.vxlan ??= this.sockets.with(path, ({ socket }) => link.indexOf(socket, VXLAN_NAME))
    return followed.vxlan
  }

  /**
   * Returns a namespace's nsid, and assigns one if it has none and `give` is true. Returns null if there is no
   * namespace or no nsid.
   */
  private nsidOf(path: NamespacePath, give: boolean): number | null {
    const fd = tryOpenNamespace(path)
    if (fd === null) return null
    return closeAfter(fd, () => {
      const known = nsid.get(this.sockets.host, fd)
      if (known !== null || !give) return known
      nsid.add(this.sockets.host, fd)
      return nsid.get(this.sockets.host, fd)
    })
  }

  private legacyRulesChanged(): void {
    this.pending.rules = "others"
    this.wakeNow()
  }
}

interface PendingChanges extends KernelChanges {
  byOthers: Set<NamespacePath>
  byUs: Set<NamespacePath>
}

function mayConcernEgressPort({ kind, index }: Notification): boolean {
  return kind === "elements" || (kind !== "route" && index >= EGRESS_PORT_INDEX_BASE)
}

function noChanges(): PendingChanges {
  return { byOthers: new Set(), byUs: new Set(), rules: null, eventsLost: false }
}

function openRules(): NotificationSocket | null {
  const tables = [
    ANTI_SPOOF_TABLE,
    { family: FAMILY_INET, table: EDGE_TABLE },
    { family: FAMILY_BRIDGE, table: CONTAINER_PORTS_TABLE },
  ]
  return nullOnErrno(["EPROTONOSUPPORT", "ENOENT", "EINVAL"], () => NotificationSocket.openRules(tables))
}
