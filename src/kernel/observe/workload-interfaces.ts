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
import { LAST_METRIC } from "../../model/tunnel/addresses.ts"
import { addressText, observedLink } from "./links.ts"
import { RT_TABLE_LOCAL, RT_TABLE_MAIN, RTPROT_KERNEL } from "../../netlink/constants.ts"

/** A workload without reported changes is still re-read once in this many reconciles. */
const WORKLOAD_REUSES_MAX = 6
/** Maximum number of cached namespaces; beyond it the cache is cleared. */
export const IDENTIFIED_NAMESPACES_MAX = 4_096

type Interfaces = ReadonlyMap<string, ObservedInterface>

/** The interfaces last read from a namespace, with the raw dump that they were decoded from. */
interface CachedNamespace {
  bytes: Uint8Array
  interfaces: Interfaces
  /** The version number that the kernel watch had for the namespace before its interfaces were read. */
  version: number | null
  /** How often the cached interfaces may still be reused without reading them again. */
  reusesLeft: number
}

/** Returns a number that changes with a namespace's links, addresses and routes; see `LinuxKernelWatch.versionOf`. */
type VersionOf = (ns: NamespacePath) => number | null

export class WorkloadInterfaces {
  private readonly known = new Map<NamespacePath, CachedNamespace>()
  /**
   * The interfaces of each namespace that `withCache` has read so far, and null outside `withCache`. The value is
   * undefined for a namespace that must be read interface by interface.
   */
  private cache: Map<NamespacePath, Interfaces | undefined> | null = null
  private versionOf: VersionOf = () => null
  /** Counts the decoded dumps, to spread the periodic re-reads of namespaces over several reconciliations. */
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

  /** Drops the cached state of the namespaces that the operations change. Call it before they are applied. */
  invalidate(operations: readonly Operation[]): void {
    for (const operation of operations) {
      this.forget(operation.ns)
      if (operation.op === "veth-add") this.forget(operation.peer.ns)
      // Deleting a veth also deletes its peer in an unknown namespace, so the whole cache is dropped. The watch reports
      // the peer's deletion in time for the next `withCache`.
      if (operation.op !== "link-del" || this.cache === null) continue
      this.cache.clear()
      this.versionOf = () => null
    }
  }

  private forget(ns: NamespacePath): void {
    this.known.delete(ns)
    this.cache?.delete(ns)
  }

  /** Returns a workload's interface, or null if the namespace or the interface does not exist. */
  observe(ns: NamespacePath, ifname: string): ObservedInterface | null {
    // An uncached read may see newer state than the stored dump although no notification has arrived, so the dump is
    // dropped.
    if (this.cache === null) this.known.delete(ns)
    if (this.cache === null || ns === HOST_NAMESPACE || isHiddenPath(ns)) return this.readOne(ns, ifname)
    const ends = this.cache.getOrInsertComputed(ns, () => this.interfacesOf(ns))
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

// The functions below read workloads' interfaces with their addresses and configured routes.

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

/**
 * Returns true for a route that the kernel did not add itself. Before Linux 5.11, the kernel's own route to ff00::/8
 * had the protocol `boot` and the metric 256.
 */
function isAdded({ protocol, dst, metric }: route.KernelRoute): boolean {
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
