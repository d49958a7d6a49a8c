/**
 * Builds the table `inet ovl_nat` of a network with `--single-interface`. Like a guest's tap namespace, it translates
 * between a container's address and that of its egress interface, so the host's rules apply unchanged. Pure.
 */
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { GATEWAY_EGRESS_PREFIX, GATEWAY_NAT_TABLE, type GatewayPath } from "../../model/kernel/gateway-nat.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"
import { dnatByMaps, markByInputInterface } from "../../netlink/nft-rules.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import { ADDRESS_FIELDS, ctState, iif, not, oif } from "../firewall/matches.ts"
import { type Action, DROP, MASQUERADE, rule, sequence, setMark } from "../firewall/rule.ts"
import { EXCLUDE } from "../flows/tables.ts"
import { ALLOWED_MARK } from "../rules/marks.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import { chainAt, type Table } from "../tables/table.ts"

const FROM_HOST = iif({ prefix: GATEWAY_EGRESS_PREFIX })
const TO_HOST = oif({ prefix: GATEWAY_EGRESS_PREFIX })
/** The chain follows a closed network's rules, and precedes the recording and the drop of what they have refused. */
const EXEMPTION_PRIORITY = IP_PRIORITY.filter + 5
/** The host filters and records egress, so the network's rules and flows leave it alone. */
const EXEMPT = sequence(setMark(ALLOWED_MARK), EXCLUDE)
/** An ICMP error inherits the mark, and so returns by the interface on which its cause has arrived. */
const MARK_BY_INTERFACE: Action = { text: "meta mark set iif", netlink: markByInputInterface }

const containersMap = (family: Family) => `containers${family}`

function toContainer(family: Family): Action {
  const lookup = { map: containersMap(family), key: [ADDRESS_FIELDS.daddr[family]] }
  return { text: `dnat to daddr map @${lookup.map}`, netlink: () => dnatByMaps(lookup, null, family), network: family }
}

const INWARD = FAMILIES.map((family) => rule([FROM_HOST], toContainer(family)))
const FORWARD = [
  rule([FROM_HOST, ctState("NEW"), not(ctState("DNAT"))], DROP),
  rule([FROM_HOST], EXEMPT),
  rule([TO_HOST], EXEMPT),
]

export const NAT_TABLE: Table = {
  family: "inet",
  name: GATEWAY_NAT_TABLE,
  maps: {
    [containersMap(4)]: { key: ["ipv4_addr"], value: ["ipv4_addr"] },
    [containersMap(6)]: { key: ["ipv6_addr"], value: ["ipv6_addr"] },
  },
  chains: [
    { name: "inward", type: "nat", hook: "prerouting", priority: IP_PRIORITY.dnat, rules: INWARD },
    { name: "errors", hook: "prerouting", priority: IP_PRIORITY.filter, rules: [rule([FROM_HOST], MARK_BY_INTERFACE)] },
    chainAt("forward", EXEMPTION_PRIORITY, FORWARD),
    {
      name: "outward",
      type: "nat",
      hook: "postrouting",
      priority: IP_PRIORITY.snat,
      rules: [rule([TO_HOST], MASQUERADE)],
    },
  ],
}

export function natContents(paths: readonly GatewayPath[]): Contents {
  const contents = newContents()
  for (const { address, egressAddress } of paths)
    setOf(contents, containersMap(familyOf(address))).set(addressHex(egressAddress), addressHex(address))
  return contents
}
