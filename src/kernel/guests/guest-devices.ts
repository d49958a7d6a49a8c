/**
 * Creates, repairs and removes the links of guests. A tap device stays in the host's namespace, where QEMU opens it:
 *
 *     host:  vm1 <-filters-> ovlt<id>  ==veth==  tap namespace:  guest0 <-filters-> eth0
 *
 * Filters and not a bridge join the two in the host, so that its firewall and its own stack see none of the frames.
 */
import { OvlError } from "../../base/errors.ts"
import { ETHERNET_MTU_BYTES } from "../../base/limits.ts"
import { createTap } from "../../linux/net/interfaces.ts"
import { closeAfter } from "../../linux/libc.ts"
import { isNamespace, openNamespace } from "../../linux/namespaces.ts"
import { deviceSysctl, HOST_NAMESPACE, type LinkName } from "../../model/kernel/dataplane.ts"
import {
  GUEST_DEVICE,
  GUEST_MARK,
  type GuestState,
  guestVethMac,
  guestVethName,
  tapNamespace,
  TAP_ALTNAME_PREFIX,
  tapTaken,
} from "../../model/endpoints/guest.ts"
import { ingress, type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import type { IngressFilter } from "../../netlink/ingress.ts"
import { deleteLinks } from "../apply/delete-links.ts"
import { ensureObjects, type NamespaceObject } from "../namespaces/objects.ts"
import { linuxDaemonNamespaces } from "../namespaces/daemon-namespaces.ts"
import { writeSysctl } from "../sysctl.ts"
import { filtersFromGuest, filtersFromOverlay, redirectAll } from "./tap-filters.ts"
import { mssTable, routingObjects } from "./tap-routing.ts"
import { OwnedTable } from "../tables/owned-table.ts"

/** The interface index of `guest0`. It differs from the index of the veth's other end; `PortState.index` says why. */
const GUEST_INDEX = 2_000_000_000
/** The name of a tap device until it has its alternative name, which the kernel does not accept at creation. */
const NEW_TAP_NAME = `${TAP_ALTNAME_PREFIX}new`

export function requireFreeTap(tap: string): void {
  using host = NetlinkSocket.open()
  if (link.get(host, tap) !== null) throw tapTaken(tap)
}

export function ensureGuest(state: GuestState): string[] {
  using host = NetlinkSocket.open()
  using inside = NetlinkSocket.open({ namespace: tapNamespace(state.tap) })
  const overlay = requireLink(inside, state.overlayDevice).index
  const created = ensureObjects([tapDevice(host, state), vethPair(host, inside, state)])
  const tap = requireLink(host, state.tap)
  const guest = requireLink(inside, GUEST_DEVICE)
  const hostEnd = requireLink(host, guest.link!)
  // The veth has at least Ethernet's MTU, so that the tap namespace sees the frames of a guest that keeps that MTU. A
  // tap device does not check frame sizes.
  const vethMtu = Math.max(state.mtu, ETHERNET_MTU_BYTES)
  // Install the tc filters before setting the links up.
  const configured = ensureObjects([
    filters(host, tap, [redirectAll(hostEnd.index)]),
    filters(host, hostEnd, [redirectAll(tap.index)]),
    filters(inside, guest, filtersFromGuest(state, overlay)),
    filters(inside, { name: state.overlayDevice, index: overlay }, filtersFromOverlay(state, guest.index)),
    linkSettings(inside, guest, vethMtu),
    linkSettings(host, hostEnd, vethMtu),
    linkSettings(host, tap, state.mtu),
    ...routingObjects(inside, state, guest.index),
  ])
  return [...created, ...configured]
}

function requireLink(socket: NetlinkSocket, device: string | number): Link {
  const found = link.get(socket, device)
  if (found === null) throw new OvlError("tap_failed", `interface ${device} is missing`)
  return found
}

function tapDevice(host: NetlinkSocket, { tap, uid }: GuestState): NamespaceObject {
  const alias = GUEST_MARK + tap
  return {
    name: `link ${tap}`,
    isCorrect: () => link.get(host, tap)?.alias === alias,
    write: () => {
      requireFreeTap(tap)
      createTap(NEW_TAP_NAME, uid, () => {
        const { index } = requireLink(host, NEW_TAP_NAME)
        link.addAltname(host, index, `${TAP_ALTNAME_PREFIX}${index}`)
        link.set(host, index, { name: tap })
        prepareHostLink(host, tap, alias)
      })
    },
  }
}

function vethPair(
  host: NetlinkSocket,
  inside: NetlinkSocket,
  { tap, endpointId, gatewayMac }: GuestState,
): NamespaceObject {
  const name = guestVethName(endpointId)
  const alias = GUEST_MARK + tap
  return {
    name: `link ${name}`,
    isCorrect: () => link.get(host, name)?.alias === alias && link.get(inside, GUEST_DEVICE)?.mac === gatewayMac,
    write: () => {
      // Delete leftovers first: the veth pair of a deleted tap namespace exists until the kernel has destroyed the
      // namespace.
      deleteLinks([
        { socket: host, names: [name] },
        { socket: inside, names: [GUEST_DEVICE] },
      ])
      closeAfter(openNamespace(tapNamespace(tap)), (namespace) => {
        const peer = { name, mac: guestVethMac(endpointId) }
        link.add(host, { kind: "veth", name: GUEST_DEVICE, index: GUEST_INDEX, mac: gatewayMac, namespace, peer })
      })
      disableIpv6(tapNamespace(tap), GUEST_DEVICE)
      prepareHostLink(host, name, alias)
    },
  }
}

function prepareHostLink(host: NetlinkSocket, name: string, alias: string): void {
  disableIpv6(HOST_NAMESPACE, name)
  link.set(host, name, { alias })
}

/** Disables IPv6 on an interface, so that it sends nothing as long as it has no address. */
function disableIpv6(ns: string, name: string): void {
  writeSysctl(ns, deviceSysctl(6, name, "disable_ipv6"), "1", null)
}

function filters(
  socket: NetlinkSocket,
  { name, index }: Pick<Link, "name" | "index">,
  wanted: IngressFilter[],
): NamespaceObject {
  return {
    name: `ingress filters of ${name}`,
    isCorrect: () => Bun.deepEquals(ingress.list(socket, index), wanted),
    write: () => ingress.replace(socket, index, wanted),
  }
}

function linkSettings(socket: NetlinkSocket, found: Link, mtu: number): NamespaceObject {
  return {
    name: `state and MTU of ${found.name}`,
    isCorrect: () => found.up && found.mtu === mtu,
    write: () => link.set(socket, found.index, { up: true, mtu }),
  }
}

export function releaseNetwork(ns: string): void {
  if (isNamespace(ns)) new OwnedTable(ns, mssTable([])).ensure(null)
}

type IsMeant = (tap: string) => boolean

function matches(text: string | null, prefix: string, isMeant: IsMeant): boolean {
  return text?.startsWith(prefix) === true && isMeant(text.slice(prefix.length))
}

export function guestLinks(isMeant: IsMeant): LinkName[] {
  using socket = NetlinkSocket.open()
  const found = link.list(socket).filter(({ alias }) => matches(alias, GUEST_MARK, isMeant))
  return found.map(({ name }) => ({ ns: HOST_NAMESPACE, name }))
}

export function removeGuests(isMeant: IsMeant): string[] {
  using socket = NetlinkSocket.open()
  const names = guestLinks(isMeant).map(({ name }) => name)
  const [refusal] = deleteLinks([{ socket, names }])
  if (refusal) throw refusal
  const daemonNamespaces = linuxDaemonNamespaces.remove((ns) => matches(ns, tapNamespace(""), isMeant))
  return [...names.map((name) => `link ${name}`), ...daemonNamespaces]
}
