/** Applies the steps of an underlay in order, synchronously. */
import { unreachable } from "../../base/assert.ts"
import { OvlError } from "../../base/errors.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { closeAfter } from "../../linux/libc.ts"
import { createPinnedNamespace, deleteNamespace, isNamespace, openNamespace } from "../../linux/namespaces.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { addr, link, neigh, type NetlinkSocket, qdisc, route } from "../../netlink/index.ts"
import { removeHostNamespaces } from "../host/namespaces.ts"
import { type LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { openHostNetlink } from "./observe.ts"
import type { UnderlayStep } from "./plan.ts"
import { tokenBucketOf } from "./desired.ts"
import { runBlocking } from "../../base/steps.ts"
import { allConnections, deleteConnections } from "../../kernel/firewall/conntrack.ts"
import type { Table } from "../../kernel/tables/table.ts"
import { setDefaultSysctls } from "../../kernel/default-sysctls.ts"
import { writeSysctl } from "../../kernel/sysctl.ts"
import { ROUTER_PORT_PREFIX, SITE_BRIDGE_PREFIX } from "../sites/site.ts"
import { OwnedTable } from "../../kernel/tables/owned-table.ts"

/** Applies the steps to the lab's namespaces. Errors: lab_rate_refused, lab_host_failed, and kernel errors. */
export function applySteps(paths: LabPaths, steps: readonly UnderlayStep[]): void {
  for (const step of steps) applyStep(paths, step)
}

function applyStep(paths: LabPaths, step: UnderlayStep): void {
  if (step.do === "netns-add") return addNamespace(paths, step.ns)
  using socket = openHostNetlink(paths, step.ns)
  const netns = paths.namespaceFile(step.ns, "net")
  switch (step.do) {
    case "lo-up":
      return link.set(socket, "lo", { up: true })
    case "bridge-add":
      return addBridge(socket, step.name, step.index)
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
    case "neighbours-flush":
      return flushNeighbours(socket)
    case "forwarding-on":
      return writeSysctl(netns, FORWARDING_KEYS[4], "1", null)
    case "connections-flush":
      return void runBlocking(deleteConnections(allConnections([4]), () => true, netns))
    case "table-replace":
      return setRules(netns, step.ns, step.table)
    default:
      return unreachable(step)
  }
}

function addNamespace(paths: LabPaths, name: string): void {
  const path = paths.namespaceFile(name, "net")
  // The file is deleted first, because an interrupted creation leaves an empty file without a mount.
  deleteNamespace(path)
  removeHostNamespaces(paths, name)
  createPinnedNamespace(path, setDefaultSysctls)
}

function addBridge(socket: NetlinkSocket, name: string, index: number): void {
  link.add(socket, { kind: "bridge", name, index, mcastSnooping: false })
  link.set(socket, name, { up: true })
}

/** Deletes the learnt neighbour entries, or those of them that `isMeant` chooses. */
export function flushNeighbours(socket: NetlinkSocket, isMeant = (_row: neigh.Neighbour) => true): void {
  const batch = socket.batch()
  for (const row of neigh.list(socket))
    if (row.state !== "permanent" && row.state !== "noarp" && isMeant(row)) neigh.del(batch, row)
  // Errors for entries that expired in the meantime are ignored.
  batch.send()
}

function setRules(netns: string, site: string, table: Table): void {
  try {
    new OwnedTable(netns, table).replace()
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    throw new OvlError("lab_host_failed", `cannot create the router of site ${site}: ${error.message}`, {
      hint: "the kernel needs the modules nf_tables, nft_chain_nat, nft_nat, nft_masq and nft_ct",
      cause: error,
    })
  }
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
function addCable(paths: LabPaths, underlay: NetlinkSocket, step: CableStep): void {
  const { port, host, device, deviceIndex, index, mtu } = step
  if (link.indexOf(underlay, port) !== null) link.del(underlay, port)
  using own = openHostNetlink(paths, host)
  if (link.indexOf(own, device) !== null) link.del(own, device)
  closeAfter(openNamespace(paths.namespaceFile(host, "net")), (namespace) => {
    const peer = { name: device, index: deviceIndex, namespace, mtu }
    link.add(underlay, { kind: "veth", name: port, index, mtu, peer })
  })
}

/** Limits the rate of an interface with a tbf qdisc. Errors: lab_rate_refused. */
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

/** Removes a host's cables and namespaces and, for a router, its site's bridge. No process may be left on the host. */
export function removeHost(paths: LabPaths, name: string): void {
  removeCables(paths, name)
  removeFromSwitch(paths, [SITE_BRIDGE_PREFIX + name])
  removeHostNamespaces(paths, name)
  deleteNamespace(paths.namespaceFile(name, "net"))
}

export function removeCables(paths: LabPaths, host: string): void {
  removeFromSwitch(paths, [host, ROUTER_PORT_PREFIX + host])
}

function removeFromSwitch(paths: LabPaths, devices: readonly string[]): void {
  if (!isNamespace(paths.namespaceFile(SWITCH_NAMESPACE, "net"))) return
  using underlay = openHostNetlink(paths, SWITCH_NAMESPACE)
  for (const device of devices) if (link.indexOf(underlay, device) !== null) link.del(underlay, device)
}

/** Deletes all cables in one batch. The kernel would delete them with their namespaces, but later and slowly. */
export function deleteCables(paths: LabPaths): void {
  if (!isNamespace(paths.namespaceFile(SWITCH_NAMESPACE, "net"))) return
  using underlay = openHostNetlink(paths, SWITCH_NAMESPACE)
  const batch = underlay.batch()
  for (const each of link.list(underlay))
    if (each.kind === "veth" || each.kind === "bridge") link.del(batch, each.index)
  batch.send()
}
