/**
 * Lets clients wait for a DNS listener that restarts. The kernel refuses packets to a closed port, and resolvers then
 * fail at once; these rules drop the refusals while the listener's lease lasts, so that clients repeat their query.
 *
 * The lease is an element with a timeout in a set. A datagram that the listener sends to itself renews it, which costs
 * no transaction. When the daemon stays down, the element expires and the rules do nothing.
 */
import { LISTENER_LEASE_MS } from "../../base/limits.ts"
import { type Family, ipBytes } from "../../model/addresses/ip.ts"
import { uint16 } from "../../packets/fields.ts"
import { dport, icmpType, l4proto, memberOf, oif, payload, saddr } from "./matches.ts"
import type { Chain, Table } from "../tables/table.ts"
import { DROP, type FirewallRule, rule, update } from "./rule.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The name of ovl's tables for DNS, in containers and in hidden namespaces. */
export const DNS_TABLE = "ovl_dns"

const SET = "lease"
/**
 * The key of the lease's element. The protocol is constant within a table of one address family, so the set has one
 * element.
 */
const KEY = { meta: "protocol" } as const
const RENEW = update(SET, [KEY])
export const WHILE_LEASED = memberOf(SET, KEY)

/**
 * The ICMP type and code of "port unreachable" (RFC 792, RFC 4443), and the offsets of the destination address and port
 * in the datagram that it quotes.
 */
const UNREACHABLE = {
  4: { type: 3, code: 3, addressAt: 24, portAt: 30 },
  6: { type: 1, code: 4, addressAt: 32, portAt: 50 },
}
/** A reset that answers a SYN has the sequence number 0 (RFC 9293 3.10.7.1) and the flags RST and ACK. */
const REFUSED_SYN = [payload("transport", 4, [0, 0, 0, 0]), payload("transport", 13, [0x14])]

interface Listener {
  port: number
  /**
   * The listener's addresses in the table's family. If the field is omitted, the listener has the port on every
   * address.
   */
  addresses?: readonly string[]
}

/** Builds the table with the listener's lease. Rules in the additional `chains` may match `WHILE_LEASED`. */
export function leaseTable(family: Family, { port, addresses }: Listener, chains: readonly Chain[] = []): Table {
  const rules = [
    rule([oif("lo"), dport("udp", port)], RENEW, "renew the lease"),
    ...(addresses?.flatMap((address) => noRefusals(family, port, address)) ?? noRefusals(family, port)),
  ]
  return {
    family: family === 4 ? "ip" : "ip6",
    name: DNS_TABLE,
    expiringSets: { [SET]: { key: ["ether_type"], timeoutMs: LISTENER_LEASE_MS } },
    // The chain runs before NAT, which rewrites the ports of queries and refusals.
    chains: [{ name: "listener", hook: "output", priority: IP_PRIORITY.raw, rules }, ...chains],
  }
}

function noRefusals(family: Family, port: number, address?: string): FirewallRule[] {
  const { type, code, addressAt, portAt } = UNREACHABLE[family]
  const unreachable = [
    icmpType(family, type),
    payload("transport", 1, [code]),
    payload("transport", portAt, uint16(port)),
  ]
  const reset = [l4proto("tcp"), payload("transport", 0, uint16(port)), ...REFUSED_SYN]
  if (address) {
    // Match the quoted destination, since the ICMP error for a datagram to a service also has the gateway as its
    // source.
    unreachable.push(payload("transport", addressAt, ipBytes(address)))
    reset.push(saddr(address))
  }
  const where = address ? ` to ${address}` : ""
  return [
    rule([...unreachable, WHILE_LEASED], DROP, `no refusal of UDP${where} while leased`),
    rule([...reset, WHILE_LEASED], DROP, `no refusal of TCP${where} while leased`),
  ]
}
