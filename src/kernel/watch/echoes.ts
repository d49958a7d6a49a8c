/** Identifies the notifications caused by ports that ovl has just added. */
import type { NamespacePath } from "../../model/dataplane.ts"
import type { Operation } from "../../model/operation.ts"
import { link, type Notification, type NotificationKind } from "../../netlink/index.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"

/** Notifications that name a device. */
const DEVICE_KINDS: ReadonlySet<NotificationKind> = new Set(["link", "addr", "fdb", "sysctl"])

export type IsEcho = (path: NamespacePath, notification: Notification) => boolean

interface NewPorts {
  indexes: Set<number>
  bridge: string
  bridgeEchoesLeft: number
}

/**
 * Matches the notifications about the ports that `operations` add, and for each port one about its bridge, which newer
 * kernels send although nothing of ovl's changes there.
 */
export function portEchoes(operations: readonly Operation[], sockets: NamespaceSockets): IsEcho {
  const byNamespace = new Map<NamespacePath, NewPorts>()
  for (const operation of operations) {
    if (operation.op !== "veth-add") continue
    const ports = byNamespace.get(operation.ns) ?? { indexes: new Set(), bridge: operation.master, bridgeEchoesLeft: 0 }
    ports.indexes.add(operation.index)
    ports.bridgeEchoesLeft++
    byNamespace.set(operation.ns, ports)
  }
  return (path, { kind, index }) => {
    const ports = byNamespace.get(path)
    if (!ports || !DEVICE_KINDS.has(kind)) return false
    if (ports.indexes.has(index)) return true
    if (kind !== "link" || ports.bridgeEchoesLeft-- <= 0) return false
    return index === sockets.with(path, ({ socket }) => link.indexOf(socket, ports.bridge))
  }
}
