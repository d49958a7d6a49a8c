/**
 * Guests: virtual machines behind a tap device. For the data plane a guest is an attached namespace, its tap namespace,
 * which passes frames between the endpoint's interface and the tap device (docs/development/internals/containers.md).
 */
import { OvlError } from "../../base/errors.ts"
import { hostVethMac } from "../addresses/mac.ts"
import { mark, type NamespacePath } from "../kernel/dataplane.ts"
import { daemonNamespacePath } from "./daemon-namespaces.ts"

export function tapNamespace(tap: string): NamespacePath {
  return daemonNamespacePath("tap", tap)
}

/** A guest's configuration for one address family. Addresses have no prefix length. */
export interface GuestAddress {
  address: string
  subnet: string
  /** The gateway of `subnet`. */
  gateway: string | null
  nameServer: string | null
  /**
   * The next hop of the guest's default route. In IPv6 the tap namespace advertises itself instead, and forwards the
   * packets.
   */
  router: string | null
  /** The network's other subnets of this family, which are on the same link. */
  otherSubnets: readonly string[]
  /** Whether the default route of the tap namespace is on its egress interface. */
  hasEgress: boolean
  /** Set if the tap namespace has routes of the network that apply to the guest. */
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

/** The settings that decide how a guest's frames are forwarded. */
export interface GuestLink extends GuestLease {
  /** Whether ovl answers DHCP requests and router solicitations. */
  hasDhcp: boolean
  allowSpoof: boolean
  /** Set if the network has a zone, whose queries the daemon sends from the tap namespace. */
  hasZones?: true
  egressMtu: number
}

/** The desired state of a guest's tap device and tap namespace. */
export interface GuestState extends GuestLink {
  networkNamespace: NamespacePath
  endpointId: string
  tap: string
  /** The user that may open the tap device, besides root. */
  uid: number
  /** The interfaces that the data plane creates in the tap namespace. */
  overlayDevice: string
  egressDevice: string | null
}

export function guestAddresses({ ipv4, ipv6 }: GuestLease): GuestAddress[] {
  return [ipv4, ipv6].filter((each) => each !== null)
}

/**
 * Whether the tap namespace routes some of the packets that the guest sends to its gateway back into the overlay
 * network.
 */
export function isRoutedOnOverlay({ gateway, router, otherSubnets, hasEgress, hasRoutes }: GuestAddress): boolean {
  return hasRoutes || (gateway !== null && otherSubnets.length > 0) || (router !== null && !hasEgress)
}

/** Returns the name of the host's end of the veth pair between a guest's tap device and its tap namespace. */
export function guestVethName(endpointId: string): string {
  return `ovlt${endpointId.slice(0, 11)}`
}

/**
 * The prefix of a tap device's alternative name, by which systemd-networkd ignores the device. The user chooses its
 * main name.
 */
export const TAP_ALTNAME_PREFIX = "ovl-tap-"

/** The prefix of the alias that marks a guest's links. The name of the guest's tap device follows it. */
export const GUEST_MARK = mark("tap/")
/** The tap namespace's interface towards the guest. It has the gateway's MAC. */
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
