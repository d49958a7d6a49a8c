/**
 * Builds the fast path's table `netdev ovl`, without I/O. The table sends frames between two endpoints from port to
 * port, and the frames that it accepts go to the bridge. Both paths treat a frame alike, so the table may come and go
 * at any time.
 */
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { FastPathEndpoint, FastPathPart } from "../../model/kernel/fast-path.ts"
import { markPart } from "../../netlink/nft-elements.ts"
import * as nft from "../../netlink/nft-rules.ts"
import type { ExpiringSet, MapType, SetKey } from "../../netlink/nft-sets.ts"
import { FAMILIES, PROTOCOL, uint16 } from "../../packets/fields.ts"
import { DROP_FOREIGN } from "../firewall/vxlan-filter.ts"
import { addressHex } from "../firewall/conntrack.ts"
import {
  ADDRESS_FIELDS,
  CLIENT_PORTS,
  DESTINATION_PORT,
  ETHER_DESTINATION,
  etherSaddr,
  LOW_PORTS,
  memberOf,
  metaPriority,
  network,
  not,
  payload,
  portKey,
  saddr,
  SOURCE_PORT,
  TCP_ANSWER,
} from "../firewall/matches.ts"
import {
  ACCEPT,
  type Action,
  type FirewallRule,
  goto,
  type Match,
  rule,
  sequence,
  setPriority,
  update,
} from "../firewall/rule.ts"
import { ATTEMPTS, flowSet, openedSet, seenSet } from "../flows/tables.ts"
import { type Contents, setOf } from "../tables/contents.ts"
import type { Table } from "../tables/table.ts"
import {
  approvedTag,
  candidateTag,
  connectionKey,
  PORTS_OF,
  PROTOCOL_FIELDS,
  RETURNED_TAG,
  ROLES,
  type Role,
  type TcpField,
} from "./handover.ts"
import type { BaseChain } from "../../netlink/nft-changes.ts"

/** The values that are constants in the rules of one network's fast path table. */
export interface Settings {
  isClosed: boolean
  vxlanIndex: number
  /**
   * A number that changes when the fast path forgets its allowed connections. Each generation has its own sets of
   * allowed connections, and learns only from segments that came in after it began.
   */
  generation: number
}

export const FAST_PATH_NAME = "ovl"

type Chains = [name: string, rules: FirewallRule[]][]

/**
 * How long the fast path remembers an allowed connection. Afterwards a segment passes the rules again, which renews the
 * connection's element in `inet ovl_handover`.
 */
const ALLOWED_TIMEOUT_MS = 86_400_000
/**
 * The protocols that take the fast path in frames from other nodes. `fwd` leaves a wrong sum in a packet with
 * CHECKSUM_COMPLETE. TCP then verifies the segment again, but UDP drops the datagram if the kernel has computed that
 * sum (`udp4_csum_init` in net/ipv4/udp.c).
 */
const REMOTE_PROTOCOLS = [PROTOCOL.tcp]
const IP_HEADER_BYTES = { 4: 20, 6: 40 } as const
const SEQUENCE_NUMBER: nft.Field = { base: "transport", offset: 4, bytes: 4 }
const TCP_FLAGS: nft.Field = { base: "transport", offset: 13, bytes: 1 }

/**
 * Matches an IPv4 fragment, which has "more fragments" or an offset. IPv6 needs no such match, since a fragment's next
 * header is neither TCP nor UDP.
 */
const IS_FRAGMENT: Match = {
  text: ["ip frag-off & 0x3fff", "!= 0"],
  netlink: (not) => nft.hasBits({ base: "network", offset: 6, bytes: 2 }, Uint8Array.of(0x3f, 0xff), not),
}
/**
 * Matches the TCP segments whose connection may be handed to the fast path. The reset from a closed port, and the SYN
 * of a scan, would only fill the sets of allowed connections.
 */
const ACK_WITHOUT_RST: Match = {
  text: ["tcp flags & (ack | rst)", "ack"],
  netlink: (not) => nft.equalsMasked(TCP_FLAGS, Uint8Array.of(0x14), Uint8Array.of(0x10), not),
}

const allowedSet = (family: Family, generation: number) => `allowed${family}_${generation}`
const destinationOf = (family: Family) => [ETHER_DESTINATION, ADDRESS_FIELDS.daddr[family]]
const ingressChain = (device: string) => `from-${device}`
const egressChain = (device: string) => `to-${device}`

/**
 * Returns the table's sets and the vxlan device's empty base chains, which get their rules from `sharedContents`.
 * `vxlan` can name another device, to test the hooks on it.
 */
export function baseTable(isClosed: boolean, vxlan = VXLAN_NAME): Table {
  const sets: Record<string, SetKey> = { targets: ["inet_proto", "inet_service"] }
  const maps: Record<string, MapType> = {}
  const expiringSets: Record<string, ExpiringSet> = {}
  for (const family of FAMILIES) {
    const address = `ipv${family}_addr` as const
    sets[`members${family}`] = [address]
    sets[`remote${family}`] = ["ether_addr", address]
    maps[`local${family}`] = { key: ["ether_addr", address], value: ["iface_index"] }
    if (!isClosed) continue
    // `here` repeats the keys of the map `local`, because Linux 6.1 refuses a lookup in a map whose value is not used.
    sets[`here${family}`] = ["ether_addr", address]
    for (const nameOf of [seenSet, openedSet]) expiringSets[nameOf("allowed", family)] = flowSet(family)
  }
  if (isClosed) {
    sets.kept = ["inet_proto", "inet_service"]
    expiringSets.attempts = { ...ATTEMPTS, key: ["inet_service", "mark"] }
  }
  const chains = hooksOf(VXLAN_NAME, isClosed).map((hook) => ({ ...hook, device: vxlan, rules: [] }))
  return { family: "netdev", name: FAST_PATH_NAME, endsWithProcess: true, sets, maps, expiringSets, chains }
}

function hooksOf(device: string, isClosed: boolean): BaseChain[] {
  const ingress = { name: ingressChain(device), hook: "ingress", device, priority: 0 } as const
  return isClosed ? [ingress, { ...ingress, name: egressChain(device), hook: "egress" }] : [ingress]
}

/** Returns the part of the fast path's table that is the same whatever the endpoints and services are. */
export function sharedContents(settings: Settings): Contents {
  const { isClosed, generation } = settings
  const remote = FAMILIES.flatMap((family) => entries(family, REMOTE_PROTOCOLS, [], `remote-${family}`))
  const chains: Chains = [
    ...FAMILIES.flatMap((family) => (isClosed ? closedChains(family, settings) : openChains(family, settings))),
    [ingressChain(VXLAN_NAME), [DROP_FOREIGN, ...remote]],
  ]
  if (!isClosed) return { chains: new Map(chains), elements: new Map() }
  chains.push(["learn", learning(generation)], [egressChain(VXLAN_NAME), TO_LEARNING])
  const allowed = FAMILIES.map((family): [string, ExpiringSet] => [
    allowedSet(family, generation),
    { key: flowSet(family).key, timeoutMs: ALLOWED_TIMEOUT_MS },
  ])
  return { chains: new Map(chains), expiringSets: new Map(allowed), elements: new Map() }
}

/**
 * Returns the chains and elements for these endpoints and services. `indexOf` returns the interface index of a port.
 */
export function contentsOf(part: FastPathPart, isClosed: boolean, indexOf: (device: string) => number): Contents {
  const contents = { chains: new Map(), hooks: new Map(), elements: new Map() }
  for (const ip of part.members ?? []) setOf(contents, `members${familyOf(ip)}`).set(addressHex(ip), "")
  for (const { protocol, port } of part.targets ?? []) setOf(contents, "targets").set(portKey(protocol, port), "")
  for (const port of part.keptPorts ?? []) setOf(contents, "kept").set(portKey("tcp", port), "")
  for (const endpoint of part.endpoints ?? []) {
    const { mac, addresses, device } = endpoint
    const [set, value] = device === null ? ["remote", ""] : ["local", markPart(indexOf(device))]
    // A part of a concatenation is padded to four bytes.
    const macKey = `${mac.replaceAll(":", "").toLowerCase()}0000`
    for (const ip of addresses) setOf(contents, `${set}${familyOf(ip)}`).set(macKey + addressHex(ip), value)
    if (device === null) continue
    for (const ip of isClosed ? addresses : []) setOf(contents, `here${familyOf(ip)}`).set(macKey + addressHex(ip), "")
    contents.chains.set(ingressChain(device), portRules(endpoint, isClosed))
    if (isClosed) contents.chains.set(egressChain(device), TO_LEARNING)
    for (const hook of hooksOf(device, isClosed)) contents.hooks.set(hook.name, hook)
  }
  return contents
}

/**
 * Returns the rules that admit frames with the endpoint's own MAC and addresses to the fast path. Other frames are left
 * to the bridge's anti-spoof rules.
 */
function portRules({ mac, addresses }: FastPathEndpoint, isClosed: boolean): FirewallRule[] {
  const protocols = isClosed ? [PROTOCOL.tcp] : [PROTOCOL.tcp, PROTOCOL.udp]
  return addresses.flatMap((ip) =>
    entries(familyOf(ip), protocols, [etherSaddr(mac), saddr(ip)], `local-${familyOf(ip)}`),
  )
}

/** Returns the rules that send unfragmented packets of these protocols and this source to `chain`. */
function entries(family: Family, protocols: number[], source: Match[], chain: string): FirewallRule[] {
  const isWhole = family === 4 ? [not(IS_FRAGMENT)] : []
  return protocols.map((protocol) =>
    rule(
      [network(family), payload("network", PROTOCOL_FIELDS[family].offset, [protocol]), ...source, ...isWhole],
      goto(chain),
    ),
  )
}

function staysForMember(family: Family, end: "source" | "destination"): FirewallRule {
  const [address, port] = end === "source" ? (["saddr", SOURCE_PORT] as const) : (["daddr", DESTINATION_PORT] as const)
  const matches = [
    memberOf(`members${family}`, ADDRESS_FIELDS[address][family]),
    memberOf("targets", PROTOCOL_FIELDS[family], port),
  ]
  return rule(matches, ACCEPT, `${end} @members${family} @targets accept`)
}

function toRemote(family: Family, vxlanIndex: number): FirewallRule {
  const action = { text: `fwd to ${VXLAN_NAME}`, netlink: () => nft.forward(vxlanIndex) }
  return rule([memberOf(`remote${family}`, ...destinationOf(family))], action)
}

function toLocal(family: Family): Action {
  const map = `local${family}`
  return { text: `fwd to map @${map}`, netlink: () => nft.forwardByMap({ map, key: destinationOf(family) }) }
}

/**
 * Builds an open network's chains, which leave the connections of services' members to the bridge of the client's node.
 * That node translates a member's replies back, and gives a direct connection another port if it would look the same,
 * so it must see both directions. The member's node needs to see neither.
 */
function openChains(family: Family, { vxlanIndex }: Settings): Chains {
  const inward = [staysForMember(family, "source"), rule([], toLocal(family))]
  return [
    [`local-${family}`, [staysForMember(family, "destination"), toRemote(family, vxlanIndex), ...inward]],
    [`remote-${family}`, inward],
  ]
}

/**
 * Builds a closed network's chains. The connections of services' members stay in the bridges of both nodes, because the
 * member's node also checks them by their conntrack entries.
 */
function closedChains(family: Family, settings: Settings): Chains {
  const { generation, vxlanIndex } = settings
  const memberRules = [staysForMember(family, "destination"), staysForMember(family, "source")]
  const isAllowed = (role: Role) => [
    ...PORTS_OF[role],
    memberOf(allowedSet(family, generation), ...connectionKey(family, role)),
  ]
  const deliver = `deliver-${family}` as const
  const record = `record-${family}` as const
  const candidate = `candidate-${family}` as const
  return [
    [deliver, [toRemote(family, vxlanIndex), rule([], toLocal(family))]],
    ...recording(family, record, goto(deliver)),
    [candidate, candidates(family, generation)],
    [
      `local-${family}`,
      [
        ...memberRules,
        rule(isAllowed("request"), goto(record)),
        rule(isAllowed("reply"), goto(deliver)),
        rule([ACK_WITHOUT_RST], goto(candidate)),
      ],
    ],
    [`remote-${family}`, [...memberRules, ...ROLES.map((role) => rule(isAllowed(role), toLocal(family)))]],
  ]
}

/**
 * Builds the chains that record flows on the fast path, as `inet ovl_flows` does in the bridge. A flow for which the set
 * has no room is left to that table.
 */
function recording(family: Family, name: string, deliver: Action): Chains {
  const key = connectionKey(family, "request")
  const seen = update(seenSet("allowed", family), key)
  const opened = update(openedSet("allowed", family), key, true)
  // An attempt is identified by source port and sequence number, which a repeated SYN keeps.
  const attempt = [SOURCE_PORT, SEQUENCE_NUMBER]
  const ofSyn = [
    rule([memberOf("attempts", ...attempt)], deliver),
    rule([], update("attempts", attempt)),
    rule([], sequence(opened, deliver)),
  ]
  return [
    [`${name}-syn`, ofSyn],
    [name, [rule([not(TCP_ANSWER)], goto(`${name}-syn`)), rule([], sequence(seen, deliver))]],
  ]
}

/**
 * Builds the rules that tag candidates for the fast path. They tag only local workloads' segments, because the
 * recording of flows uses the priority of segments from other nodes.
 */
function candidates(family: Family, generation: number): FirewallRule[] {
  const hasOptions = family === 4 ? [rule([not(HAS_PLAIN_HEADER[4])], ACCEPT)] : []
  const isKept = (port: nft.Field, name: string) =>
    rule([memberOf("kept", PROTOCOL_FIELDS[family], port)], ACCEPT, `${name} @kept accept`)
  const tag = (set: string) =>
    rule([memberOf(`${set}${family}`, ...destinationOf(family))], setPriority(candidateTag(generation)))
  return [...hasOptions, isKept(DESTINATION_PORT, "dport"), isKept(SOURCE_PORT, "sport"), tag("remote"), tag("here")]
}

const TO_LEARNING = [rule([not(metaPriority(0))], goto("learn"))]

/**
 * Addresses TCP fields from the start of the IP header, because in the hook `egress` kernels before 6.11 may look for
 * the transport header 14 bytes too early.
 */
function behindIpHeader(family: Family): TcpField {
  return (offset, bytes) => ({ base: "network", offset: IP_HEADER_BYTES[family] + offset, bytes })
}

/** Matches an IP header without options or extension headers, which `behindIpHeader` requires. */
const HAS_PLAIN_HEADER: Record<Family, Match> = {
  4: payload("network", 0, [0x45]),
  6: payload("network", PROTOCOL_FIELDS[6].offset, [PROTOCOL.tcp]),
}

function learning(generation: number): FirewallRule[] {
  const learn = (family: Family, role: Role) => {
    const tcp = behindIpHeader(family)
    const [client, server] = role === "request" ? [0, 2] : [2, 0]
    const within = (offset: number, [first, last]: readonly [number, number]): Match => ({
      text: [offset === 0 ? "sport" : "dport", `${first}-${last}`],
      netlink: (not) => nft.inRange(tcp(offset, 2), uint16(first), uint16(last), not),
    })
    return rule(
      [metaPriority(approvedTag(generation)), network(family), within(client, CLIENT_PORTS), within(server, LOW_PORTS)],
      update(allowedSet(family, generation), connectionKey(family, role, tcp)),
    )
  }
  const recordReturned = (family: Family) =>
    rule(
      [metaPriority(RETURNED_TAG), network(family), HAS_PLAIN_HEADER[family]],
      update(seenSet("allowed", family), connectionKey(family, "request", behindIpHeader(family))),
    )
  const tags = [approvedTag(generation), candidateTag(generation), RETURNED_TAG]
  return [
    ...FAMILIES.flatMap((family) => ROLES.map((role) => learn(family, role))),
    ...FAMILIES.map(recordReturned),
    ...tags.map((tag) => rule([metaPriority(tag)], setPriority(0))),
  ]
}
