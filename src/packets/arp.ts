/** Builds ARP frames (RFC 826). */
import { ipBytes } from "../model/addresses/ip.ts"
import { concat, ETHERTYPE, macBytes, uint16 } from "./fields.ts"

export const BROADCAST = macBytes("ff:ff:ff:ff:ff:ff")
/** The start of an ARP request: Ethernet, IPv4, their address lengths, and the opcode "request". */
const ARP_REQUEST = [0, 1, 8, 0, 6, 4, 0, 1]

/** The frame by which the owner of an IPv4 address announces its MAC. */
export function gratuitousArp(mac: string, address: string): Uint8Array {
  const arp = concat(ARP_REQUEST, macBytes(mac), ipBytes(address), macBytes("00:00:00:00:00:00"), ipBytes(address))
  return concat(BROADCAST, macBytes(mac), uint16(ETHERTYPE.arp), arp)
}
