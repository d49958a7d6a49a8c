/**
 * The nf_tables table `inet ovl-wg`: the tunnel's addresses and VXLAN port exist only on its devices, and the tunnel
 * leads neither to this host's other services nor to other interfaces.
 */
import { lastAddress, parseSubnet } from "../../model/addresses/ip.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import {
  HELLO_PORT,
  RELAYED_RANGE,
  SECURE_VXLAN_PORT,
  TUNNEL_DEVICE,
  TUNNEL_PORT,
  TUNNEL_RANGE,
} from "../../model/tunnel/addresses.ts"
import { deviceNameBytes, type NftChain, type NftMatch, type NftRule } from "../../netlink/nft-rules.ts"

export const FILTER_TABLE = "ovl-wg"
/** Before iptables' filter table, and before source NAT, which would hide a tunnel address. */
const PRIORITY = -10
const NFPROTO_IPV4 = 2
const PROTOCOLS = { icmp: 1, udp: 17 } as const

/** Part of a rule, with its text for nft(8). */
type Condition = { text: string; matches: NftMatch[] }

function bigEndian(value: bigint | number, bytes: number): Buffer {
  return Buffer.from(value.toString(16).padStart(bytes * 2, "0"), "hex")
}

/** A name without its terminating zero matches as a prefix. */
function tunnel(meta: "iifname" | "oifname"): Condition {
  const text = `${meta} ${TUNNEL_DEVICE}*`
  return { text, matches: [{ field: { meta }, is: true, value: Buffer.from(TUNNEL_DEVICE) }] }
}

function loopback(meta: "iifname" | "oifname"): Condition {
  return { text: `${meta} lo`, matches: [{ field: { meta }, is: true, value: deviceNameBytes("lo") }] }
}

function address(which: "saddr" | "daddr", range: string): Condition {
  const subnet = parseSubnet(range)
  const field = { base: "network", offset: which === "saddr" ? 12 : 16, bytes: 4 } as const
  return {
    text: `ip ${which} ${range}`,
    matches: [
      { field: { meta: "nfproto" }, is: true, value: bigEndian(NFPROTO_IPV4, 1) },
      { field, first: bigEndian(subnet.address, 4), last: bigEndian(lastAddress(subnet), 4) },
    ],
  }
}

function protocol(name: keyof typeof PROTOCOLS): Condition {
  const value = bigEndian(PROTOCOLS[name], 1)
  return { text: `meta l4proto ${name}`, matches: [{ field: { meta: "l4proto" }, is: true, value }] }
}

function udpTo(first: number, last = first): Condition {
  const field = { base: "transport", offset: 2, bytes: 2 } as const
  const value = bigEndian(first, 2)
  // nft(8) prints a range of one port, but refuses to load it again.
  const port = first === last ? { field, is: true, value } : { field, first: value, last: bigEndian(last, 2) }
  return {
    text: `udp dport ${first === last ? first : `${first}-${last}`}`,
    matches: [...protocol("udp").matches, port],
  }
}

function rule(verdict: NftRule["verdict"], ...conditions: Condition[]): NftRule {
  const line = [...conditions.map(({ text }) => text), verdict].join(" ")
  return { line, matches: conditions.flatMap(({ matches }) => matches), verdict }
}

export function filterChains(): NftChain[] {
  const [fromTunnel, toTunnel] = [tunnel("iifname"), tunnel("oifname")]
  const elsewhere = [udpTo(SECURE_VXLAN_PORT), address("daddr", TUNNEL_RANGE), address("saddr", TUNNEL_RANGE)]
  const drops = elsewhere.map((condition) => rule("drop", condition))
  const served = [udpTo(TUNNEL_PORT, HELLO_PORT), udpTo(VXLAN_PORT), protocol("icmp")]
  const chain = (hook: NftChain["hook"], rules: NftRule[]): NftChain => ({
    name: hook,
    hook,
    priority: PRIORITY,
    rules,
  })
  return [
    chain("input", [
      ...served.map((condition) => rule("accept", fromTunnel, condition)),
      rule("drop", fromTunnel),
      rule("accept", loopback("iifname")),
      ...drops,
    ]),
    chain("forward", [
      rule("accept", fromTunnel, toTunnel, address("daddr", RELAYED_RANGE)),
      rule("drop", fromTunnel),
      rule("drop", toTunnel),
    ]),
    chain("postrouting", [rule("accept", toTunnel), rule("accept", loopback("oifname")), ...drops]),
  ]
}
