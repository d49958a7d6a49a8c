/** Published ports as values and as text. */
import { listOf } from "../../base/name-list.ts"

/** A published port range: `count` consecutive ports, from `hostPort` on the node to `port` in the workload. */
export interface PortMapping {
  protocol: "tcp" | "udp"
  /** The node's address at which the port is published. Null means all its addresses, including 127.0.0.1. */
  address: string | null
  hostPort: number
  port: number
  count: number
  /** The subnets of a workload's `--publish-from`, the same for all its ports. A service has them in its own record. */
  publishFrom?: string[]
}

/** Ports of the node that are in use: by a mapping, or by a listening socket. */
export type HostPorts = Pick<PortMapping, "protocol" | "address" | "hostPort" | "count">

/** Formats a mapping like `0.0.0.0:8080->80/tcp`, as docker shows it. */
export function formatPortMapping(mapping: PortMapping): string {
  return `${formatHostPorts(mapping)}->${formatPortRange(mapping.port, mapping.count)}/${mapping.protocol}`
}

/** The most sources that a listing names. */
const SOURCES_LISTED_MAX = 3

/** Formats the ports of one workload or service for a listing: `0.0.0.0:8080->80/tcp from 192.0.2.0/24`. */
export function formatPublished(mappings: readonly PortMapping[], sources = mappings[0]?.publishFrom): string {
  const ports = mappings.map(formatPortMapping).join(", ")
  if (!sources || mappings.length === 0) return ports
  return `${ports} from ${listOf(sources, SOURCES_LISTED_MAX)}`
}

/** Formats only the node's side of a mapping: `0.0.0.0:8080`. */
export function formatHostPorts({ address, hostPort, count }: HostPorts): string {
  const text = address?.includes(":") ? `[${address}]` : (address ?? "0.0.0.0")
  return `${text}:${formatPortRange(hostPort, count)}`
}

/** Formats a mapping as `-p` takes it. */
export function publishOption(mapping: PortMapping): string {
  const { address, hostPort, port, count, protocol } = mapping
  const host = address === null ? formatPortRange(hostPort, count) : formatHostPorts(mapping)
  return `${host}:${formatPortRange(port, count)}${protocol === "udp" ? "/udp" : ""}`
}

export function formatPortRange(first: number, count: number): string {
  return count === 1 ? String(first) : `${first}-${first + count - 1}`
}
