/**
 * Drops the frames that a failed node still sends for an endpoint that was taken from it. The new owner may have the
 * same MAC, and only the outer header tells the two apart, so the rules see the VXLAN packet and not the bridge's
 * frame.
 */
import { VXLAN_PORT } from "../../base/limits.ts"
import type { FormerOwner } from "../../model/kernel/firewall.ts"
import { SECURE_VXLAN_PORT } from "../../model/tunnel/addresses.ts"
import { macBytes } from "../../packets/fields.ts"
import { dport, l4proto, not, payload, saddr, vniRange } from "./matches.ts"
import type { Chain } from "../tables/table.ts"
import { ACCEPT, DROP, type FirewallRule, rule } from "./rule.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The offset of the inner frame's source MAC from the start of the UDP header (RFC 7348, section 5). */
const INNER_SOURCE_MAC_OFFSET = 22

/**
 * Returns the chain that drops the former owners' frames, or no chain if there is no former owner. It uses the hook
 * `input`, where fragments are already reassembled and WireGuard's packets decrypted.
 */
export function takeoverChains(formerOwners: readonly FormerOwner[] = []): Chain[] {
  if (formerOwners.length === 0) return []
  const others = [not(l4proto("udp")), not(dport("udp", VXLAN_PORT, SECURE_VXLAN_PORT))]
  const rules = [...others.map((match) => rule([match], ACCEPT)), ...formerOwners.map(dropFrom)]
  return [{ name: "taken-over", hook: "input", priority: IP_PRIORITY.filter, rules }]
}

function dropFrom({ source, port, vni, mac }: FormerOwner): FirewallRule {
  const matches = [
    saddr(source),
    dport("udp", port),
    vniRange(vni, vni),
    ...(mac ? [payload("transport", INNER_SOURCE_MAC_OFFSET, macBytes(mac))] : []),
  ]
  return rule(matches, DROP, `from ${source} to port ${port} vni ${vni}${mac ? ` ether saddr ${mac}` : ""} drop`)
}
