/**
 * Finds the device that has a VNI. The kernel refuses a second vxlan device with the same VNI and port over one host
 * namespace, in whatever namespace the first one is, and does not say where.
 */
import { readlinkSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { listMounts } from "../../linux/files/mounts.ts"
import { dockerEngines } from "../../linux/process/process-root.ts"
import {
  listNamespaces,
  namespaceId,
  namespaceInode,
  openNamespace,
  OWN_NETWORK,
  tryOpenNamespace,
} from "../../linux/namespaces.ts"
import { closeAfter } from "../../linux/libc.ts"
import { isHiddenName, markedId, NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { type Link, link, NetlinkSocket, nsid } from "../../netlink/index.ts"
import { listPids } from "../../linux/process/descriptors.ts"

/** The maximum number of namespaces that are searched for the device with a VNI. */
const NAMESPACE_SEARCH_MAX = 4_096

/** The directories in which iproute2 and Docker pin their namespaces. */
const OTHER_DIRECTORIES = [NETNS_DIRECTORY, "/run/docker/netns"]

export interface VniOwner {
  /** The device's namespace: `host`, the path of a pinned namespace, or `/proc/<pid>/ns/net`. */
  where: string
  device: string
  /** True if the device carries ovl's mark, or is in the namespace of one of ovl's bridges. */
  ours: boolean
  /** The namespace has a name, and so does not end with a process. */
  pinned: boolean
}

/**
 * Finds the vxlan device with this VNI and port. Returns null if the device is gone or its namespace cannot be reached.
 */
export function findVniOwner(host: NetlinkSocket, vni: number, port: number): VniOwner | null {
  const matches = (one: Link) => one.vxlan?.vni === vni && one.vxlan.port === port
  const inHost = link.list(host, { kind: "vxlan" }).find((one) => matches(one) && one.linkNetnsid === null)
  if (inHost) return { where: "host", device: inHost.name, ours: false, pinned: true }
  for (const { path, hidden, pinned } of otherNamespaces()) {
    const found = devicesOfHost(path, matches)[0]
    if (found !== undefined)
      return { where: path, device: found.name, ours: hidden || markedId(found.alias) !== null, pinned }
  }
  return null
}

/**
 * Lists the VNIs that other programs' devices use on this port, and that the kernel would therefore refuse. It reads
 * all reachable namespaces except `skipped` (inodes by path), so call it rarely.
 */
export function listForeignVnis(host: NetlinkSocket, port: number, skipped: ReadonlyMap<string, number>): number[] {
  const vnis = new Set<number>()
  const isForeign = (one: Link) => one.vxlan?.port === port && markedId(one.alias) === null
  for (const one of link.list(host, { kind: "vxlan" }))
    if (isForeign(one) && one.linkNetnsid === null) vnis.add(one.vxlan!.vni)
  for (const { path, hidden } of otherNamespaces(skipped))
    for (const one of hidden ? [] : devicesOfHost(path, isForeign)) vnis.add(one.vxlan!.vni)
  return [...vnis].sort((a, b) => a - b)
}

/**
 * Removes a stale vxlan device of ovl. If its namespace is not pinned, all other links of ovl there are removed too:
 * nothing else will ever clean them up, and their veth peers occupy names in the workloads. The vxlan device goes last,
 * so that an interrupted removal can be found again.
 */
export function removeStaleVxlan(owner: VniOwner): void {
  using socket = NetlinkSocket.open({ namespace: owner.where })
  const others = owner.pinned
    ? []
    : link.list(socket).filter((one) => one.kind !== null && markedId(one.alias) !== null)
  for (const { name } of others) if (name !== owner.device) link.del(socket, name)
  link.del(socket, owner.device)
}

/**
 * Yields each network namespace except this thread's once: first the pinned namespaces, then those that only processes
 * hold.
 */
export function* otherNamespaces(
  skipped: ReadonlyMap<string, number> = new Map(),
): Generator<{ path: string; hidden: boolean; pinned: boolean }> {
  const seen = new Set([namespaceId().ino, ...skipped.values()])
  for (const directory of OTHER_DIRECTORIES) {
    for (const { name, path, id } of listNamespaces(directory, (each) => !skipped.has(`${directory}/${each}`))) {
      if (id === null || seen.has(id.ino)) continue
      seen.add(id.ino)
      yield { path, hidden: directory === NETNS_DIRECTORY && isHiddenName(name), pinned: true }
    }
  }
  for (const path of dockerEngines().flatMap(pinnedByProcess)) {
    const inode = namespaceInode(path)
    if (inode === null || seen.has(inode)) continue
    seen.add(inode)
    yield { path, hidden: false, pinned: true }
  }
  for (const pid of listPids()) {
    if (seen.size > NAMESPACE_SEARCH_MAX) return
    const path = `/proc/${pid}/ns/net`
    const inode = inodeOfLink(path)
    if (inode === null || seen.has(inode)) continue
    seen.add(inode)
    yield { path, hidden: false, pinned: false }
  }
}

/** Returns the paths of the network namespaces that are mounted for a process, which may have mounts of its own. */
function pinnedByProcess(pid: number): string[] {
  const pinned = tryOr([], () => listMounts(pid)).filter(({ type, root }) => type === "nsfs" && root.startsWith("net:"))
  return pinned.map(({ target }) => `/proc/${pid}/root${target}`)
}

/** Returns the inode in a namespace link such as `net:[4026531840]`, or null if the process has ended. */
function inodeOfLink(path: string): number | null {
  const target = nullOnErrno(["ENOENT", "ESRCH", "EACCES", "EINVAL"], () => readlinkSync(path))
  return target === null ? null : Number(/\[(\d+)\]/.exec(target)?.[1] ?? Number.NaN)
}

/** Returns the matching vxlan devices of the namespace at `path` whose UDP socket is in this host's namespace. */
function devicesOfHost(path: string, matches: (one: Link) => boolean): Link[] {
  const fd = tryOpenNamespace(path)
  if (fd === null) return []
  return closeAfter(fd, () => {
    // Root of a user namespace cannot enter the machine's network namespace, which the keeper of a user's labs is in.
    using socket = nullOnErrno(["EPERM"], () => NetlinkSocket.open({ namespace: fd }))
    if (socket === null) return []
    const found = link.list(socket, { kind: "vxlan" }).filter(matches)
    if (found.length === 0) return []
    // `home` is the nsid that this thread's namespace has in the searched namespace.
    const home = closeAfter(openNamespace(OWN_NETWORK), (own) => nsid.get(socket, own))
    return found.filter((one) => home !== null && one.linkNetnsid === home)
  })
}
