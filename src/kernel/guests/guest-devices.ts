/**
 * Creates, repairs and removes the links of guests. A tap device stays in the host's namespace, where QEMU opens it:
 *
 *     host:  vm1 <-filters-> ovlt<id>  ==veth==  relay:  guest0 <-filters-> eth0
 *
 * Filters and not a bridge join the two in the host, so that its firewall and its own stack see none of the frames.
 */
import { OvlError } from "../../base/errors.ts"
import { ETHERNET_MTU_BYTES } from "../../base/limits.ts"
import { createTap } from "../../linux/interfaces.ts"
import { closeAfter } from "../../linux/libc.ts"
import { isNamespace, openNamespace } from "../../linux/namespaces.ts"
import { deviceSysctl, HOST_NAMESPACE, type LinkName } from "../../model/kernel/dataplane.ts"
import {
  GUEST_DEVICE,
  GUEST_MARK,
  type GuestState,
  guestVethMac,
  guestVethName,
  relayNamespace,
  TAP_ALTNAME_PREFIX,
  tapTaken,
} from "../../model/guest.ts"
import { ingress, type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import type { IngressFilter } from "../../netlink/ingress.ts"
import { deleteLinks } from "../apply/delete-links.ts"
import { ensureObjects, type RelayObject } from "../relays/objects.ts"
import { linuxRelays } from "../relays/relay-namespaces.ts"
import { writeSysctl } from "../sysctl.ts"
import { filtersFromGuest, filtersFromOverlay, redirectAll } from "./relay-filters.ts"
import { mssTable, routingObjects } from "./relay-routing.ts"
import { OwnedTable } from "../tables/owned-table.ts"

/** Differs from the index of the other end; see `PortState.index`. */
const GUEST_INDEX = 2_000_000_000
/** The name of a tap device until it has its alternative name, which the kernel does not accept at creation. */
const NEW_TAP_NAME = `${TAP_ALTNAME_PREFIX}new`

export function requireFreeTap(tap: string): void {
  using host = NetlinkSocket.open()
  if (link.get(host, tap) !== null) throw tapTaken(tap)
}

export function ensureGuest(state: GuestState): string[] {
  using host = NetlinkSocket.open()
  using relay = NetlinkSocket.open({ namespace: relayNamespace(state.tap) })
  const overlay = requireLink(relay, state.overlayDevice).index
  const created = ensureObjects([tapDevice(host, state), vethPair(host, relay, state)])
  const [tap, guest] = [requireLink(host, state.tap), requireLink(relay, GUEST_DEVICE)]
  const hostEnd = requireLink(host, guest.link!)
  // The relay must see the frames of a guest that keeps Ethernet's MTU. A tap device does not check them.
  const vethMtu = Math.max(state.mtu, ETHERNET_MTU_BYTES)
  // Install the filters before setting the links up.
  const configured = ensureObjects([
    filters(host, tap, [redirectAll(hostEnd.index)]),
    filters(host, hostEnd, [redirectAll(tap.index)]),
    filters(relay, guest, filtersFromGuest(state, overlay)),
    filters(relay, { name: state.overlayDevice, index: overlay }, filtersFromOverlay(state, guest.index)),
    linkSettings(relay, guest, vethMtu),
    linkSettings(host, hostEnd, vethMtu),
    linkSettings(host, tap, state.mtu),
    ...routingObjects(relay, state, guest.index),
  ])
  return [...created, ...configured]
}

function requireLink(socket: NetlinkSocket, device: string | number): Link {
  const found = link.get(socket, device)
  if (found === null) throw new OvlError("tap_failed", `interface ${device} is missing`)
  return found
}

function tapDevice(host: NetlinkSocket, { tap, uid }: GuestState): RelayObject {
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

function vethPair(host: NetlinkSocket, relay: NetlinkSocket, { tap, endpointId, gatewayMac }: GuestState): RelayObject {
  const [name, alias] = [guestVethName(endpointId), GUEST_MARK + tap]
  return {
    name: `link ${name}`,
    isCorrect: () => link.get(host, name)?.alias === alias && link.get(relay, GUEST_DEVICE)?.mac === gatewayMac,
    write: () => {
      // The veth pair of a deleted relay exists until the kernel has destroyed its namespace.
      deleteLinks([
        { socket: host, names: [name] },
        { socket: relay, names: [GUEST_DEVICE] },
      ])
      closeAfter(openNamespace(relayNamespace(tap)), (namespace) => {
        const peer = { name, mac: guestVethMac(endpointId) }
        link.add(host, { kind: "veth", name: GUEST_DEVICE, index: GUEST_INDEX, mac: gatewayMac, namespace, peer })
      })
      disableIpv6(relayNamespace(tap), GUEST_DEVICE)
      prepareHostLink(host, name, alias)
    },
  }
}

function prepareHostLink(host: NetlinkSocket, name: string, alias: string): void {
  disableIpv6(HOST_NAMESPACE, name)
  link.set(host, name, { alias })
}

/** Without IPv6, an interface that has no address sends nothing. */
function disableIpv6(ns: string, name: string): void {
  writeSysctl(ns, deviceSysctl(6, name, "disable_ipv6"), "1", null)
}

function filters(
  socket: NetlinkSocket,
  { name, index }: Pick<Link, "name" | "index">,
  wanted: IngressFilter[],
): RelayObject {
  return {
    name: `ingress filters of ${name}`,
    isCorrect: () => Bun.deepEquals(ingress.list(socket, index), wanted),
    write: () => ingress.replace(socket, index, wanted),
  }
}

function linkSettings(socket: NetlinkSocket, found: Link, mtu: number): RelayObject {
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
  const relays = linuxRelays.remove((ns) => matches(ns, relayNamespace(""), isMeant))
  return [...names.map((name) => `link ${name}`), ...relays]
}
