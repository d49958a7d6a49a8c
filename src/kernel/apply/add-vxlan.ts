/**
 * Creates vxlan devices. The request goes to the host's socket, so the UDP socket stays in the host's namespace, and
 * names the namespace of the network's bridge as the device's destination. So the device never appears among the host's
 * links, where other programs would rename or configure it, and no move can be interrupted.
 */
import { OvlError } from "../../base/errors.ts"
import { VXLAN_SOURCE_PORTS } from "../../base/limits.ts"
import { isErrno } from "../../linux/errno.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { link } from "../../netlink/index.ts"
import { namespaceNotFound, vniTakenError } from "./errors.ts"
import type { NamespaceSockets, OpenNamespace } from "../namespace-sockets.ts"
import { findVniOwner, removeStaleVxlan } from "./vni-owner.ts"

type VxlanAdd = Extract<Operation, { op: "vxlan-add" }>

/**
 * Creates a vxlan device in the namespace of a network's bridge, and removes a stale device of ovl that has its VNI.
 * Errors: `vni_taken_on_host` (conflict), `netns_not_found`, `device_not_found`, or the kernel's.
 */
export function addVxlan(sockets: NamespaceSockets, operation: VxlanAdd): void {
  const created = sockets.with(operation.ns, (hidden) => {
    try {
      create(sockets, hidden, operation)
    } catch (error) {
      if (!isErrno(error, "EEXIST") || link.get(hidden.socket, operation.name) !== null) throw error
      removeStaleOwner(sockets, operation)
      createAgain(sockets, hidden, operation)
    }
    return true
  })
  if (created === null) throw namespaceNotFound(operation.ns)
}

function create(sockets: NamespaceSockets, hidden: OpenNamespace, operation: VxlanAdd): void {
  const { name, vni, local, port, mac, mtu, master, alias, proxy } = operation
  const index = link.indexOf(hidden.socket, master)
  if (index === null) throw new OvlError("device_not_found", `${master}: no such device`)
  link.add(sockets.host, {
    kind: "vxlan",
    name,
    vni,
    local,
    port,
    sourcePorts: VXLAN_SOURCE_PORTS,
    mac,
    mtu,
    learning: false,
    proxy,
    namespace: hidden.fd,
    master: index,
    up: true,
  })
  link.set(hidden.socket, name, { alias })
}

/**
 * Retries the creation of a vxlan device after EEXIST. If it fails again although no device with the VNI was found, the
 * kernel is most likely still destroying the former device, and the caller tries again later.
 */
function createAgain(sockets: NamespaceSockets, hidden: OpenNamespace, operation: VxlanAdd): void {
  try {
    create(sockets, hidden, operation)
  } catch (error) {
    throw isErrno(error, "EEXIST") ? vniTakenError(operation, null) : error
  }
}

/** Removes a stale device of ovl with this VNI. Throws `vni_taken_on_host` if the device belongs to another program. */
function removeStaleOwner(sockets: NamespaceSockets, operation: VxlanAdd): void {
  const { vni, port } = operation
  const owner = findVniOwner(sockets.host, vni, port)
  if (owner?.ours) return removeStaleVxlan(owner)
  if (owner !== null) throw vniTakenError(operation, owner)
}
