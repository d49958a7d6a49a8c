/**
 * Identifies echoes: the kernel's notifications about ovl's own everyday changes, which are added and deleted ports and
 * FDB and neighbour entries. Each echo would otherwise cause a comparison of the whole bridge, whose cost grows with
 * its ports and entries.
 */
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  HOST_NAMESPACE,
  type LinkName,
  type NamespacePath,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import { isRow, type Operation } from "../../model/kernel/operation.ts"
import { link, type Notification, type NotificationKind } from "../../netlink/index.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"

/** Notifications that name a device. */
const DEVICE_KINDS: ReadonlySet<NotificationKind> = new Set(["link", "addr", "fdb", "sysctl"])

export type IsEcho = (path: NamespacePath, notification: Notification) => boolean

/**
 * Returns a predicate for the notifications about the ports that `operations` add, and the FDB and neighbour entries
 * that they change.
 */
export function operationEchoes(operations: readonly Operation[], sockets: NamespaceSockets): IsEcho {
  const ports = operations.filter((each) => each.op === "veth-add")
  const isOfPort = portEchoes(ports, sockets)
  const isOfRow = rowEchoes(operations, sockets)
  return (path, notification) => isOfRow(path, notification) || isOfPort(path, notification)
}

/**
 * Returns a predicate for the notifications about changed FDB and neighbour entries. A notification does not say which
 * entry it is about, so they are counted, and any beyond the count is another program's change.
 */
function rowEchoes(operations: readonly Operation[], sockets: NamespaceSockets): IsEcho {
  const devices = new Map<NamespacePath, Map<string, { index: number | null; echoesLeft: number }>>()
  // `portEchoes` matches the entries of new ports, whose index cannot be looked up yet.
  const newPorts = new Set(operations.flatMap((each) => (each.op === "veth-add" ? `${each.ns} ${each.name}` : [])))
  for (const operation of operations) {
    if (!("name" in operation)) continue
    const { op, ns, name } = operation
    const isEntry = isRow(operation) || (op.startsWith("fdb-") && !newPorts.has(`${ns} ${name}`))
    if (!isEntry) continue
    const byName = devices.getOrInsertComputed(ns, () => new Map())
    const device = byName.getOrInsertComputed(name, () => ({ index: indexOf(sockets, ns, name), echoesLeft: 0 }))
    // A neighbour is first marked as failed, and then removed (neigh_delete in net/core/neighbour.c). The second
    // notification names no request, so the watch reads it only from a vxlan device.
    device.echoesLeft += op === "neigh-del" && name === VXLAN_NAME ? 2 : 1
  }
  return (path, { kind, index }) => {
    if (kind !== "fdb" && kind !== "neigh") return false
    const device = devices
      .get(path)
      ?.values()
      .find((each) => each.index === index)
    return device !== undefined && device.echoesLeft-- > 0
  }
}

/** Returns a predicate for the notifications about the deletion of these links. Call it before they are deleted. */
export function deletionEchoes(links: readonly LinkName[], sockets: NamespaceSockets): IsEcho {
  return portEchoes(
    links.map(({ ns, name }) => ({ ns, index: indexOf(sockets, ns, name) })),
    sockets,
  )
}

/**
 * Matches the notifications about the ports, and for each port one notification about its bridge, which newer kernels
 * send although nothing that ovl manages changes there.
 */
function portEchoes(ports: readonly { ns: NamespacePath; index: number | null }[], sockets: NamespaceSockets): IsEcho {
  const byNamespace = new Map<NamespacePath, { indexes: Set<number>; bridgeEchoesLeft: number }>()
  for (const { ns, index } of ports) {
    if (index === null) continue
    const found = byNamespace.getOrInsert(ns, { indexes: new Set(), bridgeEchoesLeft: 0 })
    found.indexes.add(index)
    found.bridgeEchoesLeft++
  }
  return (path, { kind, index }) => {
    const found = byNamespace.get(path)
    if (!found || !DEVICE_KINDS.has(kind)) return false
    if (found.indexes.has(index)) return true
    if (kind !== "link" || found.bridgeEchoesLeft <= 0) return false
    if (index !== indexOf(sockets, path, path === HOST_NAMESPACE ? EGRESS_BRIDGE_NAME : BRIDGE_NAME)) return false
    found.bridgeEchoesLeft--
    return true
  }
}

function indexOf(sockets: NamespaceSockets, ns: NamespacePath, name: string): number | null {
  return sockets.with(ns, ({ socket }) => link.indexOf(socket, name))
}
