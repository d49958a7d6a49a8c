/** Builds the tables `inet ovl-gwbridge` of the host and of containers. Pure. */
import { type Family, familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import { GATEWAY_BRIDGE_TABLE, type PortTranslation, type SegmentLimit } from "../../model/kernel/gateway-bridge.ts"
import { setPayload } from "../../netlink/nft-rules.ts"
import {
  ADDRESS_FIELDS,
  daddr,
  DESTINATION_PORT,
  HAS_SOCKET,
  iif,
  memberOf,
  network,
  oif,
  portKey,
  TCP_SYN,
} from "../firewall/matches.ts"
import {
  type Action,
  CLAMP_MSS_TO_ROUTE,
  clampMss,
  dnat,
  type FirewallRule,
  goto,
  RETURN,
  rule,
  sequence,
} from "../firewall/rule.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import type { Table } from "../tables/table.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The bridges by which containers reach the outside. ovl's own carries only their IPv6. */
const WAYS_OUT = [
  { bridge: DOCKER_GATEWAY_BRIDGE, family: 4 },
  { bridge: DOCKER_GATEWAY_BRIDGE, family: 6 },
  { bridge: EGRESS_BRIDGE_NAME, family: 6 },
] as const

export const SEGMENTS_TABLE: Table = {
  family: "inet",
  name: GATEWAY_BRIDGE_TABLE,
  chains: [{ name: "segments", hook: "forward", priority: IP_PRIORITY.mangle, rules: [] }],
}

/** Lowers the MSS that each side announces, which limits both downloads and uploads. */
export function segmentContents({ mtu }: SegmentLimit): Contents {
  const limits = WAYS_OUT.flatMap(({ bridge, family }) => {
    const actions = mtu === null ? [CLAMP_MSS_TO_ROUTE] : [CLAMP_MSS_TO_ROUTE, clampMss(mtu, family)]
    return [iif, oif].map((side) => rule([side(bridge), network(family), TCP_SYN], sequence(...actions)))
  })
  return { chains: new Map([["segments", limits]]), elements: new Map() }
}

export const TRANSLATION_TABLE: Table = {
  family: "inet",
  name: GATEWAY_BRIDGE_TABLE,
  sets: { ports: ["inet_proto", "inet_service"] },
  // The container's own translations come first.
  chains: [{ name: "published", type: "nat", hook: "prerouting", priority: IP_PRIORITY.dnat + 10, rules: [] }],
}

/** Translates a connection only if no socket takes it as it is. Unless `mayWritePayload`, only one address is tried. */
export function translationContents(
  { gateway, addresses, tcpPorts }: PortTranslation,
  mayWritePayload: boolean,
): Contents {
  const contents = newContents()
  const published = [rule([HAS_SOCKET], RETURN)]
  for (const original of gateway.addresses) {
    const family = familyOf(original)
    const targets = addresses.filter((address) => familyOf(address) === family)
    if (targets.length === 0) continue
    const chain = `addresses${family}`
    contents.chains.set(chain, searchRules(family, original, mayWritePayload ? targets : targets.slice(0, 1)))
    const isPublished = [iif(gateway.name), daddr(original), memberOf("ports", { meta: "l4proto" }, DESTINATION_PORT)]
    published.push(rule(isPublished, goto(chain)))
  }
  contents.chains.set("published", published)
  for (const port of tcpPorts) setOf(contents, "ports").set(portKey("tcp", port), "")
  return contents
}

/**
 * Builds the rules that translate to the first target with a socket, or else to the last target. nf_tables finds
 * sockets only by the packet's own header. So each target is written there for the search, and the original address is
 * restored before the translation, which leaves the checksums valid.
 */
function searchRules(family: Family, original: string, targets: readonly string[]): FirewallRule[] {
  const setDestination = (address: string): Action => ({
    text: `daddr set ${address}`,
    netlink: () => setPayload(ADDRESS_FIELDS.daddr[family], [...ipBytes(address)], {}),
  })
  const isOfFamily = network(family)
  const searched = targets
    .slice(0, -1)
    .flatMap((target) => [
      rule([isOfFamily], setDestination(target)),
      rule([isOfFamily, HAS_SOCKET], sequence(setDestination(original), dnat(target)), `listens on ${target}`),
      rule([isOfFamily], setDestination(original)),
    ])
  return [...searched, rule([], dnat(targets.at(-1)!))]
}
