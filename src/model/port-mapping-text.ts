/** Published ports as values and as text. */

/** `count` consecutive ports, from `hostPort` on the node to `port` in the workload. */
export interface PortMapping {
  protocol: "tcp" | "udp"
  /** One address of the node; null: all of them, including 127.0.0.1. */
  address: string | null
  hostPort: number
  port: number
  count: number
}

/** Ports of the node that are in use: by a mapping, or by a listening socket. */
export type HostPorts = Pick<PortMapping, "protocol" | "address" | "hostPort" | "count">

/** `0.0.0.0:8080->80/tcp`, as docker shows it. */
export function formatPortMapping(mapping: PortMapping): string {
  return `${formatHostPorts(mapping)}->${rangeText(mapping.port, mapping.count)}/${mapping.protocol}`
}

/** Only the node's side: `0.0.0.0:8080`. */
export function formatHostPorts({ address, hostPort, count }: HostPorts): string {
  const text = address?.includes(":") ? `[${address}]` : (address ?? "0.0.0.0")
  return `${text}:${rangeText(hostPort, count)}`
}

function rangeText(first: number, count: number): string {
  return count === 1 ? String(first) : `${first}-${first + count - 1}`
}
