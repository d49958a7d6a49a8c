/** Devices, ports and addresses of the WireGuard tunnel between nodes. */

export const TUNNEL_DEVICE = "ovl-wg"
/** Carries a node's traffic while its key changes. The name begins with that of the main device, for firewall rules. */
export const STANDBY_DEVICE = "ovl-wg-next"
export const TUNNEL_MARK = "ovl:tunnel"

/** UDP ports on the underlay. */
export const TUNNEL_PORT = 4794
export const STANDBY_PORT = 4795
/** UDP ports inside the tunnel: VXLAN of secure networks, and messages between daemons. */
export const SECURE_VXLAN_PORT = 4796
export const HELLO_PORT = 4797
/** UDP ports on loopback that lead over a TLS link to a peer's TUNNEL_PORT and STANDBY_PORT. */
export const LINK_PORTS = [4798, 4799] as const

/** IP, UDP and WireGuard's 32 bytes, by the family of the underlay. */
export const WIREGUARD_OVERHEAD_BYTES = { 4: 60, 6: 80 } as const

/** Part of the reserved 240.0.0.0/4 (RFC 1112, section 4): Linux routes it, and no LAN or provider assigns it. */
export const TUNNEL_RANGE = "247.110.0.0/15"
/** The lower half of the range: one address for each node. */
export const DIRECT_RANGE = "247.110.0.0/16"
/** The upper half of the range. Packets to these addresses pass through the relay. */
export const RELAYED_RANGE = "247.111.0.0/16"
const TUNNEL_PREFIX = "247.110."
const RELAYED_PREFIX = "247.111."
/** Each relay has an eighth of RELAYED_RANGE, its slot, with an address for each node. */
export const RELAYS_MAX = 8
const SLOT_SIZE = 8_192
/** Version 0.2 has assigned numbers up to 65,534. */
export const TUNNEL_NUMBER_MAX = SLOT_SIZE - 2

/** `number` is from 1 to TUNNEL_NUMBER_MAX. */
export function tunnelAddress(number: number): string {
  return `${TUNNEL_PREFIX}${number >> 8}.${number & 255}`
}

/** The last two bytes of an address, a prefix or an endpoint. */
export function tunnelNumber(text: string): number {
  const [, , high, low] = text.split(".").map((part) => Number.parseInt(part, 10))
  return high! * 256 + low!
}

/** The address at which other nodes reach the WireGuard port of this one through a relay. */
export function relayedAddress(address: string, slot = 0): string {
  return tunnelAddress(slot * SLOT_SIZE + tunnelNumber(address)).replace(TUNNEL_PREFIX, RELAYED_PREFIX)
}

export function slotOf(relayed: string): number {
  return Math.floor(tunnelNumber(relayed) / SLOT_SIZE)
}

/** The first is the whole range, as in version 0.2; the longer prefixes of the others override it. */
export function slotRange(slot: number): string {
  return slot === 0 ? RELAYED_RANGE : `${relayedAddress(tunnelAddress(0), slot)}/19`
}

/** Takes an endpoint of WireGuard. True for the local end of a TLS link. */
export function isLinkEndpoint(endpoint: string): boolean {
  return endpoint.startsWith("127.")
}

/** The loopback address that stands for the node with this tunnel address while it has a TLS link. */
export function linkAddress(address: string): string {
  return address.replace(TUNNEL_PREFIX, "127.110.")
}

/** Takes an address, a prefix or an endpoint. */
export function isRelayed(text: string): boolean {
  return text.startsWith(RELAYED_PREFIX)
}

/** Takes an address, a prefix or an endpoint. */
export function isInTunnelRange(text: string): boolean {
  return text.startsWith(TUNNEL_PREFIX) || isRelayed(text)
}

export function isTunnelDevice(name: string): boolean {
  return name === TUNNEL_DEVICE || name === STANDBY_DEVICE
}
