/**
 * The nf_tables table `inet ovl`: no packet leaves the host with an address of the egress bridge's subnet. Source NAT
 * leaves out packets that belong to no tracked connection, such as the FIN of one that the kernel has forgotten. iptables
 * has no chain after source NAT that could drop them.
 */
import { parseSubnet, type Subnet } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME, type FirewallState } from "../../model/dataplane.ts"
import { deviceNameBytes, type NftChain, type NftField, type NftRule } from "../../netlink/nft-rules.ts"
import { applyInetTable, inetTableMatches } from "./inet-table.ts"

const TABLE = "ovl"
/** After source NAT, NF_IP_PRI_NAT_SRC = 100 (include/uapi/linux/netfilter_ipv4.h). */
const PRIORITY_AFTER_NAT = 150
const NFPROTO: Record<Subnet["family"], number> = { 4: 2, 6: 10 }
const SOURCE: Record<Subnet["family"], NftField> = {
  4: { base: "network", offset: 12, bytes: 4 },
  6: { base: "network", offset: 8, bytes: 16 },
}

/**
 * Allows replies to outside clients that the administrator admits through OVL-USER; they connect to the workload's own
 * address.
 */
const REPLIES: NftRule = {
  line: "ct direction reply accept",
  matches: [{ field: { ct: "direction" }, is: true, value: Buffer.from([1]) }],
  verdict: "accept",
}

/** Returns false if the table was as wanted. A null `egress` removes it. */
export function applySourceFilter(egress: FirewallState["egress"]): boolean {
  return applyInetTable(TABLE, egress ? [chainOf(egress)] : []) ?? false
}

/** True on a kernel whose nf_tables lack the family `inet`. The rules of iptables remain there. */
export function sourceFilterMatches(egress: FirewallState["egress"]): boolean {
  return inetTableMatches(TABLE, egress ? [chainOf(egress)] : []) ?? true
}

function chainOf({ subnet, ipv6 }: NonNullable<FirewallState["egress"]>): NftChain {
  const drops = [subnet, ...(ipv6 ? [ipv6.subnet] : [])].map((each) => dropFrom(parseSubnet(each), each))
  const rules = [REPLIES, ...drops]
  return { name: "private-sources", hook: "postrouting", priority: PRIORITY_AFTER_NAT, rules }
}

/** `lo` is left out: the host itself uses the bridge's address there. */
function dropFrom({ family, address, prefix }: Subnet, subnet: string): NftRule {
  const bits = family === 4 ? 32 : 128
  const bytesOf = (value: bigint) => Buffer.from(value.toString(16).padStart(bits / 4, "0"), "hex")
  const last = address | ((1n << BigInt(bits - prefix)) - 1n)
  const isNot = (device: string) => ({ field: { meta: "oifname" }, is: false, value: deviceNameBytes(device) }) as const
  return {
    line: `oifname != { lo, ${EGRESS_BRIDGE_NAME} } ${family === 4 ? "ip" : "ip6"} saddr ${subnet} drop`,
    matches: [
      { field: { meta: "nfproto" }, is: true, value: Buffer.from([NFPROTO[family]]) },
      { field: SOURCE[family], first: bytesOf(address), last: bytesOf(last) },
      isNot("lo"),
      isNot(EGRESS_BRIDGE_NAME),
    ],
    verdict: "drop",
  }
}
