/**
 * Operations on network interfaces that need no netlink: lookups of indexes and names, counters, and tun and tap
 * devices.
 */
import { readFileSync } from "node:fs"
import { errnoName } from "../errno.ts"
import { close, closeAfter, ioctl, O_NONBLOCK, O_RDWR, open, tryIoctl } from "../libc.ts"
import { isNamespace, within } from "../namespaces.ts"
import { tryBindToInterface } from "./sockets.ts"
import { tryOr } from "../../base/errors.ts"

/** SIOCGIFINDEX of include/uapi/linux/sockios.h. */
const SIOCGIFINDEX = 0x8933
const SIOCGIFNAME = 0x8910
/**
 * The size of the name in `struct ifreq`, with its terminating zero. A union that begins with the index follows the
 * name.
 */
const NAME_BYTES = 16
const NO_NAME = new Uint8Array(1)
const ifreq = new Uint8Array(40)
const view = new DataView(ifreq.buffer)

/**
 * Returns the index of an interface in the namespace of a netlink or packet socket, or null if no interface has this
 * name or the name is longer than 15 characters. This is cheaper than reading the whole link, and does not wait for the
 * RTNL lock.
 */
export function interfaceIndex(fd: number, name: string): number | null {
  // The ioctl treats an address label, such as `eth0:1`, as the name of its interface, so the suffix is dropped here
  // too.
  const [device = ""] = name.split(":")
  if (device === "" || name.length >= NAME_BYTES) return null
  ifreq.fill(0)
  for (let at = 0; at < device.length; at++) ifreq[at] = device.charCodeAt(at)
  if (isMissing(fd, ifreq)) return null
  return tryIoctl(fd, SIOCGIFINDEX, ifreq) ? view.getInt32(NAME_BYTES, true) : null
}

/**
 * Returns true if no interface has this name. The test avoids SIOCGIFINDEX, which for a missing interface runs modprobe
 * twice, waits for it, and loads any module of that name (`dev_load` in net/core/dev_ioctl.c). SO_BINDTODEVICE only
 * looks up the name, before it checks privileges, and netlink and packet sockets ignore the binding.
 */
function isMissing(fd: number, name: Uint8Array): boolean {
  const errno = tryBindToInterface(fd, name)
  if (errno !== 0) return errnoName(errno) === "ENODEV"
  tryBindToInterface(fd, NO_NAME)
  return false
}

/** The name of an interface in the namespace of a socket of any family; null if there is none with this index. */
export function interfaceName(fd: number, index: number): string | null {
  ifreq.fill(0)
  view.setInt32(NAME_BYTES, index, true)
  if (!tryIoctl(fd, SIOCGIFNAME, ifreq)) return null
  return new TextDecoder().decode(ifreq.subarray(0, ifreq.indexOf(0)))
}

// The code below reads the counters of all interfaces of a namespace from /proc/net/dev (proc_net(5)).

export interface Counters {
  bytes: number
  packets: number
  /** Dropped packets and errors. */
  drops: number
}

export interface InterfaceCounters {
  receive: Counters
  transmit: Counters
}

const HEADER_LINES = 2
const COLUMNS_OF_A_DIRECTION = 8

/**
 * Reads the counters of a namespace's interfaces by name. `""` is this thread's own namespace, and a missing namespace
 * has no interfaces.
 */
export function readInterfaceCounters(namespace: string): Map<string, InterfaceCounters> {
  if (namespace !== "" && !isNamespace(namespace)) return new Map()
  const read = () => readFileSync("/proc/thread-self/net/dev", "latin1")
  const lines = within(namespace, read).trimEnd().split("\n")
  return new Map(lines.slice(HEADER_LINES).map(parseLine))
}

function parseLine(line: string): [string, InterfaceCounters] {
  const [name = "", ...columns] = line.trim().split(/[: ]+/)
  const from = (first: number): Counters => {
    const [bytes = 0, packets = 0, errors = 0, dropped = 0] = columns.slice(first, first + 4).map(Number)
    return { bytes, packets, drops: errors + dropped }
  }
  return [name, { receive: from(0), transmit: from(COLUMNS_OF_A_DIRECTION) }]
}

// The code below creates tun and tap devices (Documentation/networking/tuntap.rst). rtnetlink can only change and
// delete them.

// These constants are from include/uapi/linux/if_tun.h.
const TUNSETIFF = 0x400454ca
const TUNSETPERSIST = 0x400454cb
const TUNSETOWNER = 0x400454cc
const IFF_TUN = 0x0001
const IFF_TAP = 0x0002
const IFF_NO_PI = 0x1000
const IFF_VNET_HDR = 0x4000
const IFF_TUN_EXCL = 0x8000
/** The size of `struct ifreq`, which here has the name and then the flags. */
const IFREQ_BYTES = 40

/**
 * Creates a persistent tap device that root and `uid` may open; a device without an owner would be open to every user.
 * The device disappears again if `prepare` throws. Throws `LinuxError`, with EBUSY if the name is taken.
 */
export function createTap(name: string, uid: number, prepare: () => void): void {
  closeAfter(open("/dev/net/tun", O_RDWR), (fd) => {
    attach(fd, name, IFF_TAP | IFF_VNET_HDR)
    ioctl(fd, TUNSETOWNER, uid, "TUNSETOWNER")
    prepare()
    ioctl(fd, TUNSETPERSIST, 1, "TUNSETPERSIST")
  })
}

/**
 * Creates a tun or tap device without offloads, and returns its non-blocking descriptor. Closing the descriptor removes
 * the device.
 */
export function openTunTap(name: string, mode: "tun" | "tap"): number {
  const fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK)
  try {
    attach(fd, name, mode === "tun" ? IFF_TUN : IFF_TAP)
    return fd
  } catch (error) {
    close(fd)
    throw error
  }
}

function attach(fd: number, name: string, flags: number): void {
  const request = Buffer.alloc(IFREQ_BYTES)
  request.write(name, 0, NAME_BYTES - 1)
  request.writeUInt16LE(IFF_NO_PI | IFF_TUN_EXCL | flags, NAME_BYTES)
  ioctl(fd, TUNSETIFF, request, "TUNSETIFF")
}

/** Returns whether this process cannot open the device that creates tun and tap interfaces. */
export function isTunClosed(): boolean {
  return tryOr(true, () => closeAfter(open("/dev/net/tun", O_RDWR), () => false))
}
