/** Applies the steps of an underlay in order, synchronously. */
import { unreachable } from "../../base/assert.ts"
import { OvlError } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"
import { close } from "../../linux/libc.ts"
import { createPinnedNamespace, deleteNamespace, isNamespace, openNamespace } from "../../linux/namespaces.ts"
import { addr, link, type NetlinkSocket, qdisc, route } from "../../netlink/index.ts"
import { removeHostNamespaces } from "../host/namespaces.ts"
import { type LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { openHostNetlink } from "./observe.ts"
import type { UnderlayStep } from "./plan.ts"
import { tokenBucketOf, HOST_LINK, HOST_LINK_INDEX, SWITCH_BRIDGE, SWITCH_BRIDGE_INDEX } from "./desired.ts"

/** Errors: lab_rate_refused, and kernel errors. */
export function applySteps(paths: LabPaths, steps: readonly UnderlayStep[]): void {
  for (const step of steps) applyStep(paths, step)
}

function applyStep(paths: LabPaths, step: UnderlayStep): void {
  if (step.do === "netns-add") return addNamespace(paths, step.ns)
  using socket = openHostNetlink(paths, step.ns)
  switch (step.do) {
    case "lo-up":
      return link.set(socket, "lo", { up: true })
    case "bridge-add":
      return addSwitch(socket)
    case "cable-add":
      return addCable(paths, socket, step)
    case "link-set": {
      const { name, mtu, up } = step
      const master = step.master === undefined ? undefined : indexOf(socket, step.master)
      return link.set(socket, name, { mtu, up, master })
    }
    case "addr-add":
      return addr.replace(socket, { index: indexOf(socket, step.name), address: step.address })
    case "addr-del":
      return addr.del(socket, { index: indexOf(socket, step.name), address: step.address })
    case "route-replace":
      return route.replace(socket, { dst: "default", via: step.via, index: indexOf(socket, step.name) })
    case "rate-set":
      return setRate(socket, indexOf(socket, step.name), step.rateBits, step.mtu)
    case "rate-del":
      return qdisc.del(socket, indexOf(socket, step.name))
    default:
      return unreachable(step)
  }
}

function addNamespace(paths: LabPaths, name: string): void {
  const path = paths.namespaceFile(name, "net")
  // An interrupted creation leaves an empty file without a mount.
  deleteNamespace(path)
  removeHostNamespaces(paths, name)
  createPinnedNamespace(path)
}

function addSwitch(socket: NetlinkSocket): void {
  link.add(socket, { kind: "bridge", name: SWITCH_BRIDGE, index: SWITCH_BRIDGE_INDEX, mcastSnooping: false })
  link.set(socket, SWITCH_BRIDGE, { up: true })
}

function indexOf(socket: NetlinkSocket, name: string): number {
  const index = link.indexOf(socket, name)
  if (index !== null) return index
  throw new OvlError("lab_link_gone", `lab: interface ${name} disappeared during \`ovl lab up\``, {
    hint: "run `ovl lab up` again",
  })
}

type CableStep = Extract<UnderlayStep, { do: "cable-add" }>

/** Creates the veth pair between a host and the switch. A leftover end of an earlier pair is deleted first. */
function addCable(paths: LabPaths, underlay: NetlinkSocket, { host, index, mtu }: CableStep): void {
  if (link.indexOf(underlay, host) !== null) link.del(underlay, host)
  using own = openHostNetlink(paths, host)
  if (link.indexOf(own, HOST_LINK) !== null) link.del(own, HOST_LINK)
  const namespace = openNamespace(paths.namespaceFile(host, "net"))
  try {
    const peer = { name: HOST_LINK, index: HOST_LINK_INDEX, namespace, mtu }
    link.add(underlay, { kind: "veth", name: host, index, mtu, peer })
  } finally {
    close(namespace)
  }
}

/** Errors: lab_rate_refused. */
export function setRate(socket: NetlinkSocket, index: number, rateBits: number, mtu: number): void {
  try {
    qdisc.replace(socket, { index, ...tokenBucketOf(rateBits, mtu) })
  } catch (error) {
    if (!isErrno(error, "ENOENT", "EOPNOTSUPP", "EINVAL")) throw error
    throw new OvlError("lab_rate_refused", "lab: cannot limit a rate: the kernel has no tbf qdisc", {
      hint: "load it with `modprobe sch_tbf`, or remove the rates from the file",
      cause: error,
    })
  }
}

/** Removes a host's cable and namespaces. No process may be left in them. */
export function removeHost(paths: LabPaths, name: string): void {
  if (isNamespace(paths.namespaceFile(SWITCH_NAMESPACE, "net"))) {
    using underlay = openHostNetlink(paths, SWITCH_NAMESPACE)
    if (link.indexOf(underlay, name) !== null) link.del(underlay, name)
  }
  removeHostNamespaces(paths, name)
  deleteNamespace(paths.namespaceFile(name, "net"))
}

/** Deletes all cables in one batch. Left to the deletion of the namespaces, the kernel does it later and slowly. */
export function deleteCables(paths: LabPaths): void {
  if (!isNamespace(paths.namespaceFile(SWITCH_NAMESPACE, "net"))) return
  using underlay = openHostNetlink(paths, SWITCH_NAMESPACE)
  const batch = underlay.batch()
  for (const each of link.list(underlay))
    if (each.kind === "veth" || each.kind === "bridge") link.del(batch, each.index)
  batch.send()
}
