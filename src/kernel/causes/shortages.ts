/** Finds the resources that this host, or the daemon on it, has run out of. */
import { readFileSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"
import { socketAddress } from "../../linux/net/ip-sockets.ts"
import { close } from "../../linux/libc.ts"
import { openFilesLimit } from "../../linux/process/process.ts"
import { bind, openSocket, SOCK_DGRAM, SOCK_STREAM } from "../../linux/net/sockets.ts"
import { conntrackFull, FULL_SHARE } from "../../model/diagnostics/drop-causes.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { AF_INET } from "../../netlink/constants.ts"
import { NetlinkSocket, neigh } from "../../netlink/index.ts"
import type { Diagnostics, Shortage } from "../probes.ts"
import { readSysctl } from "../sysctl.ts"

const LOW_MEMORY_KIB = 32_768
const PORT_RANGE = "net.ipv4.ip_local_port_range"

export function findShortages(host: Pick<Diagnostics, "trackedConnections">): Shortage[] {
  const checks = [() => socketShortage(SOCK_STREAM) ?? socketShortage(SOCK_DGRAM), lowMemory, fullNeighbours]
  const fullTable = () => named("conntrack_full", conntrackFull(host.trackedConnections(), FULL_SHARE))
  // One shortage can keep the others from being read.
  return [fullTable, ...checks].flatMap((check) => tryOr(null, check) ?? [])
}

function named(code: Shortage["code"], cause: FoundCause | null): Shortage | null {
  return cause && { code, ...cause }
}

/** Opens a socket and binds it to any local port, which takes a descriptor, memory and a port. */
function socketShortage(type: number): Shortage | null {
  try {
    openSocket({ family: AF_INET, type, protocol: 0 }, (fd) => {
      bind(fd, socketAddress(new Uint8Array(4)))
      close(fd)
    })
    return null
  } catch (error) {
    if (isErrno(error, "ENOMEM", "ENOBUFS")) return memoryShortage("the kernel has no memory for a new socket")
    if (isErrno(error, "EADDRINUSE")) return portShortage()
    return isErrno(error, "EMFILE") ? descriptorShortage() : null
  }
}

function descriptorShortage(): Shortage {
  const { soft, hard } = openFilesLimit()
  const raised = hard > soft ? hard : 2 * hard
  const hint = `prlimit --pid ${process.pid} --nofile=${raised}:${raised}`
  return { code: "descriptors_exhausted", text: `the daemon has reached its limit of ${soft} open files`, hint }
}

function portShortage(): Shortage {
  const [first = 0, last = 0] = (readSysctl(PORT_RANGE) ?? "").split(/\s+/).map(Number)
  const widen = first > 1024 ? `widen the range: \`sysctl -w ${PORT_RANGE}="1024 65535"\`; or ` : ""
  const hint = `${widen}stop the program that holds them, which \`ss -tuanp\` shows`
  return { code: "local_ports_exhausted", text: `all local ports from ${first} to ${last} are in use`, hint }
}

function lowMemory(): Shortage | null {
  const available = Number(/^MemAvailable: *(\d+)/m.exec(readFileSync("/proc/meminfo", "latin1"))?.[1])
  return available < LOW_MEMORY_KIB ? memoryShortage(`this host has only ${available} KiB of memory left`) : null
}

function memoryShortage(text: string): Shortage {
  return { code: "memory_low", text, hint: "add memory, or stop a large program, which `ps aux --sort=-rss` shows" }
}

function fullNeighbours(): Shortage | null {
  using socket = NetlinkSocket.open()
  const tables = neigh.tables(socket)
  const { family, limit } = tables.find(isOverflowing) ?? {}
  if (limit === undefined) return null
  const hint = `sysctl -w net.ipv${family}.neigh.default.gc_thresh3=${4 * limit}`
  const refusals = tables.reduce((sum, { overflows }) => sum + overflows, 0)
  return { code: "neighbours_full", text: `the IPv${family} neighbour table is full: ${limit} entries`, hint, refusals }
}

/** `entries` includes the permanent entries, to which the limit does not apply. The kernel collects garbage when it refuses one. */
export function isOverflowing({ entries, limit, overflows, collectedMsAgo }: neigh.NeighbourTable): boolean {
  return overflows > 0 && entries >= limit * FULL_SHARE && collectedMsAgo < 60_000
}
