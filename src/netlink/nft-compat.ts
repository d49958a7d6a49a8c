/** A target of ebtables as an expression of nf_tables, as ebtables-nft writes it (net/netfilter/nft_compat.c). */
import { expression, hostOrder } from "./nft-rules.ts"
import { type Attribute, bytes, number, text } from "./nf-attributes.ts"

const EBT_ACCEPT = 0xffff_ffff
/** The layout of `struct ebt_nat_info` (include/uapi/linux/netfilter_bridge/ebt_nat.h), which begins with the MAC. */
const NAT_INFO = { verdictAt: 8, alignedBytes: 16 }

/** The kernel takes `dnatMac` only in the prerouting or output hook of a bridge table with this name. */
export const MAC_NAT_TABLE = "nat"

/** Translates a frame's destination MAC, and accepts the frame. */
export function dnatMac(mac: Iterable<number>): Attribute[] {
  const info = new Uint8Array(NAT_INFO.alignedBytes)
  info.set([...mac])
  info.set(hostOrder(EBT_ACCEPT), NAT_INFO.verdictAt)
  return [expression("target", [text(1, "dnat"), number(2, 0), bytes(3, info)])]
}
