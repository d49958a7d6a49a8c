/**
 * Receives notifications of changes in this namespace and in all others that have a number (nsid) here. They say where
 * something changed, not what, and wait in the kernel until they are read. One socket covers thousands of namespaces
 * and keeps none of them alive.
 */
import { LinuxError } from "../linux/errno.ts"
import { close } from "../linux/libc.ts"
import { forceReceiveBuffer, MSG_DONTWAIT, setsockopt, trySetsockopt } from "../linux/net/sockets.ts"
import { mmsgHeaders, recvmmsg } from "../linux/net/recvmmsg.ts"
import {
  AF_BRIDGE,
  NETLINK_ADD_MEMBERSHIP,
  NETLINK_LISTEN_ALL_NSID,
  NETLINK_NETFILTER,
  NETLINK_ROUTE,
  NLMSG_HEADER_BYTES,
  NFNLGRP_NFTABLES,
  RT_TABLE_LOCAL,
  RTNLGRP_IPV4_IFADDR,
  RTNLGRP_IPV4_NETCONF,
  RTNLGRP_IPV4_ROUTE,
  RTNLGRP_IPV4_RULE,
  RTNLGRP_IPV6_IFADDR,
  RTNLGRP_IPV6_NETCONF,
  RTNLGRP_IPV6_ROUTE,
  RTNLGRP_LINK,
  RTNLGRP_NEIGH,
  RTNLGRP_NEXTHOP,
  SOL_NETLINK,
} from "./constants.ts"
import { openNetlink } from "./socket.ts"

/**
 * The socket's receive buffer, which holds some 40,000 notifications (the kernel doubles the size). Further
 * notifications are lost.
 */
const NETLINK_MONITOR_BUFFER_BYTES = 16_777_216
/** The maximum number of notifications that one `read` handles. The rest waits for the next `read`. */
const NOTICES_READ_MAX = 16_384

/**
 * What a notification is about. `fdb` is an FDB entry of a bridge or vxlan device, `sysctl` a device's setting that the
 * kernel reports, and `rules` an nf_tables rule. `elements` is a set element of a table given to `openRules`;
 * elements of tables with such a name in other families count as `rules`.
 */
export type NotificationKind = "link" | "addr" | "neigh" | "fdb" | "route" | "sysctl" | "rules" | "elements"

export interface Notification {
  kind: NotificationKind
  /** The nsid of the changed namespace; null for the socket's own namespace. */
  nsid: number | null
  /** The index of the device that the link, address, FDB entry, neighbour entry or sysctl belongs to. */
  index: number
  /**
   * For the kind `neigh`, true if a program has requested the change, and false if the kernel has learned or expired
   * the entry.
   */
  isRequested: boolean
}

const ROUTE_GROUPS = [
  RTNLGRP_LINK,
  RTNLGRP_NEIGH,
  RTNLGRP_IPV4_IFADDR,
  RTNLGRP_IPV6_IFADDR,
  RTNLGRP_IPV4_ROUTE,
  RTNLGRP_IPV6_ROUTE,
  RTNLGRP_IPV4_RULE,
  RTNLGRP_IPV4_NETCONF,
  RTNLGRP_IPV6_NETCONF,
]

const NEXTHOP = 104
/** The kind of each message type, with the type's two lowest bits (new, del, get, set) cleared. */
const KINDS: ReadonlyMap<number, NotificationKind> = new Map([
  [16, "link"],
  [20, "addr"],
  [24, "route"],
  [28, "neigh"],
  // Routing rules count as routes. Their `fib_rule_hdr` has the layout of `rtmsg`.
  [32, "route"],
  [80, "sysctl"],
  // Nexthop objects count as routes, because deleting one removes its IPv4 routes without notifications
  // (net/ipv4/nexthop.c).
  [NEXTHOP, "route"],
])

/** nf_tables messages: added and deleted set elements, and the end of a transaction. */
const ELEMENTS: ReadonlySet<number> = new Set([12, 14])
const END_OF_TRANSACTION = 15
/**
 * The family and table at the start of an element notification: `struct nfgenmsg`, then the table's name as attribute
 * 1.
 */
export interface ElementsTable {
  family: number
  /**
   * The table's name. Only its first eight bytes are compared, since no more of a notification is read.
   */
  table: string
}
const TABLE_ATTRIBUTE = 1

/** Offset of `nlmsg_pid`: the socket whose request caused the message, or 0. */
const SENDER_AT = 12
/**
 * The offset of the interface index in `ifinfomsg`, `ifaddrmsg` and `ndmsg`. After `netconfmsg` the index is the first
 * attribute, NETCONFA_IFINDEX.
 */
const INDEX_AT = NLMSG_HEADER_BYTES + 4
const NETCONF_INDEX_AT = NLMSG_HEADER_BYTES + 8
/**
 * The offset of the table in `rtmsg`. Routes of the local table are skipped: they follow addresses and devices, which
 * are reported too.
 */
const ROUTE_TABLE_AT = NLMSG_HEADER_BYTES + 4
/** The bytes read of each notification, which cover the header and the first attribute. The rest is cut off. */
const SLOT_BYTES = 32
const SLOTS = 128
/** ENOBUFS means that notifications were lost. */
const ENOBUFS = 105
const EAGAIN = 11

export class NotificationSocket {
  private readonly headers = mmsgHeaders(SLOTS, SLOT_BYTES, true)
  private readonly view = new DataView(this.headers.arena.buffer)
  private open = true

  private constructor(
    /** The socket's descriptor, which is readable while notifications wait. */
    readonly fd: number,
    private readonly family: number,
    private readonly elementsOf: readonly ElementsTable[],
    /** False if only changes in the socket's own namespace are received. */
    readonly allNamespaces: boolean,
  ) {}

  /** Opens a socket for changes of links, addresses, FDB and neighbour entries, routes and devices' sysctls. */
  static openRoute(): NotificationSocket {
    return NotificationSocket.listen(NETLINK_ROUTE, ROUTE_GROUPS, [])
  }

  /**
   * Opens a socket for changes of nf_tables rules, and of some tables' set elements. Throws `LinuxError` EPROTONOSUPPORT
   * on a kernel without nf_tables.
   */
  static openRules(elementsOf: readonly ElementsTable[]): NotificationSocket {
    return NotificationSocket.listen(NETLINK_NETFILTER, [NFNLGRP_NFTABLES], elementsOf)
  }

  private static listen(
    family: number,
    groups: readonly number[],
    elementsOf: readonly ElementsTable[],
  ): NotificationSocket {
    return openNetlink(family, undefined, (fd) => {
      forceReceiveBuffer(fd, NETLINK_MONITOR_BUFFER_BYTES)
      // Without CAP_NET_BROADCAST the socket covers only its own namespace.
      const allNamespaces = trySetsockopt(fd, SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, 1)
      for (const group of groups) setsockopt(fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, group)
      // Linux before 5.3 has no nexthop objects.
      if (family === NETLINK_ROUTE) trySetsockopt(fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, RTNLGRP_NEXTHOP)
      return new NotificationSocket(fd, family, elementsOf, allNamespaces)
    })
  }

  /**
   * Calls `visit` for the waiting notifications, NOTICES_READ_MAX at most. Returns true if some were lost, in which
   * case the caller must compare everything.
   */
  read(visit: (notice: Notification) => void): boolean {
    if (!this.open) return false
    let lost = false
    for (let seen = 0; seen < NOTICES_READ_MAX;) {
      this.headers.rearm()
      const received = recvmmsg(this.fd, this.headers, MSG_DONTWAIT)
      if (received === -ENOBUFS) {
        lost = true
        continue
      }
      if (received === -EAGAIN) return lost
      if (received < 0) throw new LinuxError("netlink: reading notifications", -received)
      for (let slot = 0; slot < received; slot++) this.visit(slot, visit)
      seen += received
      if (received < SLOTS) return lost
    }
    return lost
  }

  private visit(slot: number, visit: (notice: Notification) => void): void {
    const at = slot * SLOT_BYTES
    const type = this.view.getUint16(at + 4, true)
    let kind = this.family === NETLINK_NETFILTER ? this.rulesKind(at, type & 0xff) : KINDS.get(type & ~3)
    if (kind === undefined) return
    // FDB and neighbour entries have the same message types, and differ in the family.
    if (kind === "neigh" && this.view.getUint8(at + NLMSG_HEADER_BYTES) === AF_BRIDGE) kind = "fdb"
    if (kind === "route" && (type & ~3) !== NEXTHOP && this.view.getUint8(at + ROUTE_TABLE_AT) === RT_TABLE_LOCAL)
      return
    const nsid = this.headers.controlInt(slot, SOL_NETLINK, NETLINK_LISTEN_ALL_NSID)
    const index = this.view.getInt32(at + (kind === "sysctl" ? NETCONF_INDEX_AT : INDEX_AT), true)
    visit({ kind, nsid, index, isRequested: this.view.getUint32(at + SENDER_AT, true) !== 0 })
  }

  private rulesKind(at: number, type: number): NotificationKind | undefined {
    if (type === END_OF_TRANSACTION) return undefined
    if (!ELEMENTS.has(type)) return "rules"
    const body = at + NLMSG_HEADER_BYTES
    if (this.view.getUint16(body + 6, true) !== TABLE_ATTRIBUTE) return undefined
    const start = Buffer.from(this.headers.arena.subarray(body + 8, at + SLOT_BYTES)).toString("latin1")
    const watched = this.elementsOf.find(({ table }) => start.startsWith(`${table}\0`.slice(0, start.length)))
    if (!watched) return undefined
    return this.view.getUint8(body) === watched.family ? "elements" : "rules"
  }

  /** Closes the socket. It may be called twice. */
  close(): void {
    if (!this.open) return
    this.open = false
    close(this.fd)
  }
}
