/**
 * Guests: virtual machines behind a tap device. For the data plane a guest is an attached namespace, its relay, which
 * passes frames between the endpoint's interface and the tap device (docs/development/internals/containers.md).
 */
import { OvlError } from "../base/errors.ts"
import { hostVethMac } from "./addresses/mac.ts"
import { mark, type NamespacePath } from "./kernel/dataplane.ts"
import { relayPath } from "./relay.ts"

export function relayNamespace(tap: string): NamespacePath {
  return relayPath("tap", tap)
}

/** A guest's configuration for one address family. Addresses have no prefix length. */
export interface GuestAddress {
  address: string
  subnet: string
  /** Of `subnet`. */
  gateway: string | null
  nameServer: string | null
  /** Of the default route. In IPv6 the relay advertises itself instead, and forwards. */
  router: string | null
  /** The network's other subnets of this family, which are on the same link. */
  otherSubnets: readonly string[]
  /** The relay's default route is on its egress interface. */
  hasEgress: boolean
  /** The relay has routes of the network for the guest. */
  hasRoutes?: true
}

/** What DHCP and router advertisements tell a guest. */
export interface GuestLease {
  mac: string
  hostname: string
  mtu: number
  gatewayMac: string
  multicast: boolean
  searchDomains: readonly string[]
  ipv4: GuestAddress | null
  ipv6: GuestAddress | null
}

/** What decides the way of a guest's frames. */
export interface GuestLink extends GuestLease {
  /** ovl answers DHCP requests and router solicitations. */
  hasDhcp: boolean
  allowSpoof: boolean
  egressMtu: number
}

/** The desired state of a guest's tap device and relay. */
export interface GuestState extends GuestLink {
  networkNamespace: NamespacePath
  endpointId: string
  tap: string
  /** The user that may open the tap device, besides root. */
  uid: number
  /** Interfaces of the relay that the data plane creates. */
  overlayDevice: string
  egressDevice: string | null
}

export function guestAddresses({ ipv4, ipv6 }: GuestLease): GuestAddress[] {
  return [ipv4, ipv6].filter((each) => each !== null)
}

/** The relay routes some of what the guest sends through the gateway back into the network. */
export function isRoutedOnOverlay({ gateway, router, otherSubnets, hasEgress, hasRoutes }: GuestAddress): boolean {
  return hasRoutes || (gateway !== null && otherSubnets.length > 0) || (router !== null && !hasEgress)
}

/** The host's end of the veth pair between a guest's tap device and its relay. */
export function guestVethName(endpointId: string): string {
  return `ovlt${endpointId.slice(0, 11)}`
}

/** The user names a tap device. It also has an alternative name with this prefix, by which systemd-networkd ignores it. */
export const TAP_ALTNAME_PREFIX = "ovl-tap-"

/** The alias of a guest's links; the name of its tap device follows. */
export const GUEST_MARK = mark("tap/")
/** The relay's interface towards the guest. It has the gateway's MAC. */
export const GUEST_DEVICE = "guest0"

/** The MAC of the host's end of a guest's veth pair. */
export function guestVethMac(endpointId: string): string {
  return hostVethMac(`tap/${endpointId}`)
}

export function tapTaken(tap: string): OvlError {
  return new OvlError("tap_taken", `tap device ${tap}: this host already has an interface of that name`, {
    hint: "ovl creates the device: choose another name; `ovl endpoint ls` lists those of ovl",
  })
}
