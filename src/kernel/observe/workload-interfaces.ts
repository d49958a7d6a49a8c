/**
 * Reads the interfaces of very many workloads. During a reconciliation each namespace is opened once, and decoded only
 * if its state differs from the last time. Nothing stays open afterwards, since an open descriptor keeps a deleted
 * namespace alive.
 */
import { HOST_NAMESPACE, isHiddenPath, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { ObservedInterface, ObservedWorkload } from "../../model/kernel/observed.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import {
  addr,
  decodeNamespaceDump,
  dumpNamespace,
  type Link,
  link,
  type NamespaceDump,
  type NetlinkSocket,
  route,
} from "../../netlink/index.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"
import { LAST_METRIC } from "../tunnel/contained-subnets.ts"
import { addressText, observedLink } from "./links.ts"
import { RT_TABLE_LOCAL, RT_TABLE_MAIN } from "../../netlink/constants.ts"

/** A workload without reported changes is still re-read once in this many reconciles. */
const WORKLOAD_REUSES_MAX = 6
/** Maximum number of cached namespaces; beyond it the cache is cleared. */
export const IDENTIFIED_NAMESPACES_MAX = 4_096

type Interfaces = ReadonlyMap<string, ObservedInterface>

/** The state that was read last, and its bytes. */
interface CachedNamespace {
  bytes: Uint8Array
  interfaces: Interfaces
  /** The watch's version number before the state was read. */
  version: number | null
  /** How often the state may still be reused without reading it. */
  reusesLeft: number
}

/** As `LinuxKernelWatch.versionOf`. */
type VersionOf = (ns: NamespacePath) => number | null

export class WorkloadInterfaces {
  private readonly known = new Map<NamespacePath, CachedNamespace>()
  /** Null outside `withCache`. Undefined for a namespace that must be read interface by interface. */
  private cache: Map<NamespacePath, Interfaces | undefined> | null = null
  private versionOf: VersionOf = () => null
  /** Spreads the periodic reads over several reconciliations. */
  private reads = 0

  constructor(private readonly sockets: NamespaceSockets) {}

  get isCaching(): boolean {
    return this.cache !== null
  }

  /**
   * Runs `run` with a cache: a namespace is read once, and again after a write to it. If the watch has reported no
   * change since the last read, it is read only in one of WORKLOAD_REUSES_MAX calls.
   */
  withCache<T>(run: () => T, versionOf: VersionOf): T {
    if (this.cache !== null) return run()
    this.cache = new Map()
    this.versionOf = versionOf
    try {
      return run()
    } finally {
      this.cache = null
    }
  }

  /** Call it before the operations are applied. */
  invalidate(operations: readonly Operation[]): void {
    for (const operation of operations) {
      this.forget(operation.ns)
      if (operation.op === "veth-add") this.forget(operation.peer.ns)
      // Deleting a veth also deletes its peer, in whatever namespace that is. The watch reports it in time for the next
      // call.
      if (operation.op !== "link-del" || this.cache === null) continue
      this.cache.clear()
      this.versionOf = () => null
    }
  }

  private forget(ns: NamespacePath): void {
    this.known.delete(ns)
    this.cache?.delete(ns)
  }

  /** Null if the namespace or the interface does not exist. */
  observe(ns: NamespacePath, ifname: string): ObservedInterface | null {
    // What is read now may be newer than what is known, although no notification said so.
    if (this.cache === null) this.known.delete(ns)
    if (this.cache === null || ns === HOST_NAMESPACE || isHiddenPath(ns)) return this.readOne(ns, ifname)
    if (!this.cache.has(ns)) this.cache.set(ns, this.interfacesOf(ns))
    const ends = this.cache.get(ns)
    return ends === undefined ? this.readOne(ns, ifname) : (ends.get(ifname) ?? null)
  }

  private readOne(ns: NamespacePath, ifname: string): ObservedInterface | null {
    return this.sockets.with(ns, ({ socket }) => readInterface(socket, ifname))
  }

  private interfacesOf(ns: NamespacePath): Interfaces | undefined {
    const version = this.versionOf(ns)
    const known = this.known.get(ns)
    if (known && version !== null && known.version === version && known.reusesLeft-- > 0) return known.interfaces
    const bytes = this.sockets.with(ns, ({ fd }) => dumpNamespace(fd))
    if (bytes === null) return undefined
    if (known && Buffer.compare(known.bytes, bytes) === 0) {
      Object.assign(known, { version, reusesLeft: WORKLOAD_REUSES_MAX - 1 })
      return known.interfaces
    }
    const reusesLeft = this.reads++ % WORKLOAD_REUSES_MAX
    const ends = interfacesOf(decodeNamespaceDump(bytes))
    if (this.known.size >= IDENTIFIED_NAMESPACES_MAX) this.known.clear()
    this.known.set(ns, { bytes: bytes.slice(), interfaces: ends, version, reusesLeft })
    return ends
  }
}

// Reads workloads' interfaces with their addresses and configured routes.

/** RTPROT_KERNEL (include/uapi/linux/rtnetlink.h): routes that the kernel adds with addresses. */
const RTPROT_KERNEL = 2

/** One interface with its addresses and the routes that were added explicitly. */
export function readInterface(socket: NetlinkSocket, ifname: string): ObservedInterface | null {
  const one = link.get(socket, ifname)
  return one && observedInterface(one, { addresses: addr.list(socket), routes: route.list(socket, { table: "all" }) })
}

/** All interfaces of a namespace as `readInterface` returns them, by name and alternative names. */
export function interfacesOf(dump: NamespaceDump): Map<string, ObservedInterface> {
  const found = new Map<string, ObservedInterface>()
  for (const one of dump.links) {
    const observed = observedInterface(one, dump)
    for (const name of [one.name, ...one.altnames]) found.set(name, observed)
  }
  return found
}

/** Before Linux 5.11, the kernel's own route to ff00::/8 had the protocol `boot` and the metric 256. */
function isAdded({ protocol, dst, metric }: route.Route): boolean {
  return protocol !== RTPROT_KERNEL && !(dst === "ff00::/8" && metric === 256)
}

function observedInterface(one: Link, { addresses, routes }: Omit<NamespaceDump, "links">): ObservedInterface {
  const isOwn = ({ index }: { index: number | null }) => index === one.index
  const tables = [RT_TABLE_MAIN, RT_TABLE_LOCAL]
  const added = routes.filter((each) => isOwn(each) && tables.includes(each.table) && isAdded(each))
  return {
    ...observedLink(one, () => null),
    addresses: addresses.filter(isOwn).map(addressText),
    routes: added.map(({ dst, via }) => ({ dst, via })),
    ipv6: one.ipv6 ?? false,
    otherAddresses: addresses.filter((each) => !isOwn(each)).map(addressText),
    destinations: routes
      .filter(({ table, metric }) => table !== RT_TABLE_LOCAL && metric !== LAST_METRIC)
      .map((each) => ({
        dst: each.dst,
        family: each.family,
        isMain: each.table === RT_TABLE_MAIN,
        isOwn: isOwn(each),
      })),
  }
}

export function readWorkload(socket: NetlinkSocket): ObservedWorkload {
  const interfaces = link.list(socket).map((one) => one.name)
  const hasDefault = (family: 4 | 6) => route.list(socket, { family }).some((one) => one.dst === "default")
  return { interfaces, defaultRoute: hasDefault(4), defaultRoute6: hasDefault(6) }
}
