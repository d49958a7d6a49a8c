/**
 * Finds the bridges of container runtimes. Their containers reach a service's port with source NAT: since version 28,
 * Docker drops a packet to a container's address that comes by another device, before a reply is translated back
 * (filterDirectAccess in daemon/libnetwork/drivers/bridge/internal/iptabler/endpoint.go).
 */
import { EGRESS_BRIDGE_NAME } from "../../../model/kernel/dataplane.ts"
import { link, type NetlinkSocket, route } from "../../../netlink/index.ts"
import { FAMILIES } from "../../../packets/fields.ts"

/**
 * Implements `Kernel.containerBridges`. Other bridges are left out, because their clients may be outside hosts, which
 * keep their source address.
 */
export function containerBridges(socket: NetlinkSocket): string[] {
  const bridges = link.list(socket, { kind: "bridge" }).filter(({ name }) => name !== EGRESS_BRIDGE_NAME)
  if (bridges.length === 0) return []
  const withOtherPorts = link.list(socket).flatMap(({ kind, master }) => (kind === "veth" ? [] : master))
  const uplinks = FAMILIES.flatMap((family) => route.list(socket, { family, table: "all" }))
    .filter(({ dst }) => dst === "default")
    .flatMap((one) => [one, ...one.paths].map(({ index }) => index))
  const others = new Set([...withOtherPorts, ...uplinks])
  return bridges.flatMap(({ name, index }) => (others.has(index) ? [] : name)).sort()
}
