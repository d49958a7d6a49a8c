/**
 * The chains of the table `inet ovl-edge` that enforce `--publish-from`.
 *
 * They run at the hook `forward`, which neither the host's own connections nor those to its programs pass. They judge
 * every packet of both directions by the source of its connection, so a removed source is cut off at once.
 */
import { tryOr } from "../../base/errors.ts"
import { type Family, familyOf, ipText, parseSubnet } from "../../model/addresses/ip.ts"
import { EDGE_TABLE } from "../../model/kernel/edge.ts"
import { type PortSources, type TransitPorts, UNLISTED_CHAIN } from "../../model/kernel/port-sources.ts"
import { PAIR_RANGES, TRANSIT_RANGES } from "../../model/services/transit.ts"
import { FAMILY_INET, type NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { jumpValue, readElements } from "../../netlink/nft-elements.ts"
import { type Field, inRange, verdictByMap } from "../../netlink/nft-rules.ts"
import type { MapType } from "../../netlink/nft-sets.ts"
import { FAMILIES, PROTOCOL, readUint16, uint16 } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import { PORT_PROBES } from "../firewall/forwarding-records.ts"
import { connectionSaddr, l4proto, originalDaddr, portKey, TCP_ANSWER } from "../firewall/matches.ts"
import { ACCEPT, DROP, type FirewallRule, goto, jumpBy, type Match, REJECT_TCP, rule } from "../firewall/rule.ts"
import { type Contents, NO_CONTENTS, setOf } from "../tables/contents.ts"
import { ruleComments } from "../tables/table.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const BASE_CHAIN = { name: "published", hook: "forward", priority: IP_PRIORITY.mangle } as const
const CHAINS = { entering: "published-entering", arriving: "published-arriving", refused: UNLISTED_CHAIN }
const SOURCES_PREFIX = "published-from-"
const PORTS_MAP = "published-ports"
const workloadsMap = (family: Family) => `published${family}`

/** The maps from a workload's egress address, and from a service's transit port, to the chain of its sources. */
export const PUBLISHED_MAPS: Record<string, MapType> = {
  [workloadsMap(4)]: { key: ["ipv4_addr"], value: ["verdict"] },
  [workloadsMap(6)]: { key: ["ipv6_addr"], value: ["verdict"] },
  [PORTS_MAP]: { key: ["inet_proto", "inet_service"], value: ["verdict"] },
}

/** A range of a service is a rule, since it may have thousands of ports. */
type Range = TransitPorts & { chain: string }

export function publishedContents(published: readonly PortSources[]): Contents {
  if (published.length === 0) return NO_CONTENTS
  const refused = [...PORT_PROBES.map((probe) => rule(probe, ACCEPT)), rule([TCP_ANSWER], REJECT_TCP), rule([], DROP)]
  const chains = new Map([[CHAINS.refused, refused]])
  const contents: Contents = { chains, hooks: new Map([[BASE_CHAIN.name, BASE_CHAIN]]), elements: new Map() }
  const ranges: Range[] = []
  for (const { target, sources } of published) {
    const chain = SOURCES_PREFIX + Bun.SHA256.hash(sources.join(), "hex").slice(0, 16)
    chains.getOrInsertComputed(chain, () => sourceRules(sources))
    if (typeof target === "string")
      setOf(contents, workloadsMap(familyOf(target))).set(addressHex(target), jumpValue(chain))
    else if (target.count === 1)
      setOf(contents, PORTS_MAP).set(portKey(target.protocol, target.transitPort), jumpValue(chain))
    else ranges.push({ ...target, chain })
  }
  // A member's node judges a client again, in case the entry node lacks the list. It cannot judge the clients whose
  // address the entry node has translated.
  const translated = FAMILIES.map((family) => rule([connectionSaddr("original", TRANSIT_RANGES[family])], ACCEPT))
  chains.set(CHAINS.arriving, [...translated, ...portRules({ ct: "dport" }, ranges)])
  chains.set(CHAINS.entering, portRules({ ct: "sport", isReply: true }, ranges))
  chains.set(BASE_CHAIN.name, FAMILIES.flatMap(baseRules))
  return contents
}

/** A connection through a service is judged by the service's sources alone, also if its member publishes ports itself. */
function baseRules(family: Family): FirewallRule[] {
  return [
    rule([originalDaddr(PAIR_RANGES[family])], goto(CHAINS.arriving)),
    rule([connectionSaddr("reply", PAIR_RANGES[family])], goto(CHAINS.entering)),
    rule([], jumpBy(workloadsMap(family), family, [{ ct: `saddr${family}`, isReply: true }])),
  ]
}

function sourceRules(sources: readonly string[]): FirewallRule[] {
  const admitted = sources.map((subnet) => rule([connectionSaddr("original", subnet)], ACCEPT, subnet))
  return [...admitted, rule([], goto(CHAINS.refused))]
}

/** Builds the rules that find a service by the connection's transit port, which is in the field `port`. */
function portRules(port: Field, ranges: readonly Range[]): FirewallRule[] {
  const byMap = { text: `vmap @${PORTS_MAP}`, netlink: () => verdictByMap([{ meta: "l4proto" }, port], PORTS_MAP) }
  const ofRanges = ranges.map(({ protocol, transitPort: first, count, chain }) => {
    const last = first + count - 1
    const isInRange: Match = {
      text: ["transit port", `${first}-${last}`],
      netlink: (not) => inRange(port, uint16(first), uint16(last), not),
    }
    return rule([l4proto(protocol), isInRange], goto(chain), `${protocol} ${first}-${last} ${chain}`)
  })
  // nft(8) loads a saved rule with a connection's port only after a match of the protocol.
  return [rule([l4proto("tcp")], byMap), rule([l4proto("udp")], byMap), ...ofRanges]
}

/** Reads back what `publishedContents` has installed, from the maps and the comments of the rules. */
export function readPublished(socket: NetfilterSocket): PortSources[] {
  const sourcesByJump = new Map<string, string[]>()
  const jumps: [target: PortSources["target"], jump: string][] = []
  for (const line of ruleComments(socket, { family: "inet", name: EDGE_TABLE })) {
    const [chain = "", word = "", range = "", next = ""] = line.split(" ")
    if (chain.startsWith(SOURCES_PREFIX) && tryOr(null, () => parseSubnet(word)))
      sourcesByJump.getOrInsertComputed(jumpValue(chain), () => []).push(word)
    if (chain !== CHAINS.entering || (word !== "tcp" && word !== "udp")) continue
    const [first = 0, last = 0] = range.split("-").map(Number)
    jumps.push([{ protocol: word, transitPort: first, count: last - first + 1 }, jumpValue(next)])
  }
  for (const map of Object.keys(PUBLISHED_MAPS))
    for (const [key, jump] of readElements(socket, FAMILY_INET, EDGE_TABLE, map))
      jumps.push([targetOfKey(map, Uint8Array.fromHex(key)), jump])
  return jumps.map(([target, jump]) => ({ target, sources: sourcesByJump.get(jump) ?? [] }))
}

function targetOfKey(map: string, key: Uint8Array): PortSources["target"] {
  if (map !== PORTS_MAP) return ipText(key)
  // Each part of a key is padded to four bytes.
  return { protocol: key[0] === PROTOCOL.udp ? "udp" : "tcp", transitPort: readUint16(key, 4), count: 1 }
}
