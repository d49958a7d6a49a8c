/**
 * Manages the table `ip ovl-relay`, in which a relay passes WireGuard's packets between the nodes of each bound pair. The
 * table rewrites the addresses and ports without state, and sends a copy as the host's own packet. The host therefore needs
 * neither IP forwarding nor a rule in FORWARD, and a changed binding applies to the next packet.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { ipText } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { PASSTHROUGH_TABLE } from "../../model/kernel/firewall.ts"
import { TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import {
  BINDING_REQUEST_BYTES,
  type Binding,
  type BoundPair,
  PASSTHROUGH_PORTS,
  PROBE_MAGIC,
} from "../../model/tunnel/passthrough.ts"
import { FAMILY_IPV4, UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import { keyPart, readElements } from "../../netlink/nft-elements.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { readUint16, UDP_HEADER_BYTES, uint16, uint32 } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import {
  ADDRESS_FIELDS,
  CHECKSUM_OFFSETS,
  DESTINATION_PORT,
  dport,
  payload,
  SOURCE_PORT,
  TO_THIS_HOST,
} from "../firewall/matches.ts"
import { ACCEPT, type Action, DROP, rule, sequence } from "../firewall/rule.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const NAME = `nf_tables ip ${PASSTHROUGH_TABLE}`
/** The chain runs after the administrator's rules in the table `raw`, and before connection tracking. */
const PRIORITY = IP_PRIORITY.raw + 10
const UDP_LENGTH_OFFSET = 4
const SOURCE = ADDRESS_FIELDS.saddr[4]
const DESTINATION = ADDRESS_FIELDS.daddr[4]

/** Once the source port is the sender's `passthroughPort`, the two ports identify the pair and the direction. */
const PORTS = [SOURCE_PORT, DESTINATION_PORT]
const SENDERS = { map: "senders", key: [SOURCE, SOURCE_PORT, DESTINATION, DESTINATION_PORT] }
const SOURCES = { map: "sources", key: PORTS }
const DESTINATIONS = { map: "destinations", key: PORTS }
const RECEIVERS = { map: "receivers", key: PORTS }

function setPort(which: "sport" | "dport", value: nft.MapLookup | number): Action {
  const field = which === "sport" ? SOURCE_PORT : DESTINATION_PORT
  const isNumber = typeof value === "number"
  return {
    text: `udp ${which} set ${isNumber ? value : `@${value.map}`}`,
    // The flag for the pseudo-header keeps a checksum of zero, which probes have, at zero (RFC 768).
    netlink: () => nft.setPayload(field, isNumber ? uint16(value) : value, { isInPseudoHeader: true }),
  }
}

function setAddress(which: "saddr" | "daddr", value: nft.MapLookup): Action {
  const checksums = { checksum: CHECKSUM_OFFSETS.ipv4, isInPseudoHeader: true } as const
  return {
    text: `ip ${which} set @${value.map}`,
    netlink: () => nft.setPayload(ADDRESS_FIELDS[which][4], value, checksums),
  }
}

/** The copy must not be fragmented (nf_dup_ipv4), so nodes test the path with probes of the full size. */
const SEND_COPY: Action = { text: "dup to ip daddr", netlink: () => nft.duplicateTo(DESTINATION) }

const TO_PASSTHROUGH = dport("udp", ...PASSTHROUGH_PORTS)
const IS_BINDING_REQUEST = [
  payload("transport", UDP_LENGTH_OFFSET, uint16(UDP_HEADER_BYTES + BINDING_REQUEST_BYTES)),
  payload("transport", UDP_HEADER_BYTES, uint32(PROBE_MAGIC)),
]
// A rule ends at the first lookup that finds nothing, so packets without a binding stay as they are.
const PREROUTING = [
  rule([TO_PASSTHROUGH, ...IS_BINDING_REQUEST, TO_THIS_HOST], sequence(setPort("dport", TUNNEL_PORT), ACCEPT)),
  rule(
    [TO_PASSTHROUGH],
    sequence(
      setPort("sport", SENDERS),
      setAddress("saddr", SOURCES),
      setAddress("daddr", DESTINATIONS),
      setPort("dport", RECEIVERS),
      SEND_COPY,
      DROP,
    ),
  ),
]

const TABLE: Table = {
  family: "ip",
  name: PASSTHROUGH_TABLE,
  maps: {
    senders: { key: ["ipv4_addr", "inet_service", "ipv4_addr", "inet_service"], value: ["inet_service"] },
    sources: { key: ["inet_service", "inet_service"], value: ["ipv4_addr"] },
    destinations: { key: ["inet_service", "inet_service"], value: ["ipv4_addr"] },
    receivers: { key: ["inet_service", "inet_service"], value: ["inet_service"] },
  },
  chains: [chainAt("prerouting", PRIORITY, PREROUTING)],
}

export class PassthroughTable {
  readonly #table = new OwnedTable(HOST_NAMESPACE, TABLE)

  /** Implements `TunnelDriver.passThrough`. */
  apply(pairs: readonly BoundPair[] | null): string[] {
    return this.#table.ensure(pairs && contentsOf(pairs)) ? [NAME] : []
  }

  /** Implements `TunnelDriver.installedBindings`. */
  bindings(): Binding[] {
    const read = () => this.#table.read((socket) => readElements(socket, FAMILY_IPV4, TABLE.name, SENDERS.map))
    return Array.from(nullOnErrno(UNSUPPORTED, read) ?? [], ([key, value]) => bindingOf(key, value))
  }
}

const portKey = (port: number) => keyPart(port, 2)
const portValue = (port: number) => Buffer.from(uint16(port)).toHex()

function contentsOf(pairs: readonly BoundPair[]): Contents {
  const contents = newContents()
  const addDirection = (from: Binding, to: Binding) => {
    const sender =
      addressHex(from.source.address) + portKey(from.source.port) + addressHex(from.local) + portKey(to.port)
    const ports = portKey(from.port) + portKey(to.port)
    setOf(contents, SENDERS.map).set(sender, portValue(from.port))
    setOf(contents, SOURCES.map).set(ports, addressHex(to.local))
    setOf(contents, DESTINATIONS.map).set(ports, addressHex(to.source.address))
    setOf(contents, RECEIVERS.map).set(ports, portValue(to.source.port))
  }
  for (const [first, second] of pairs) {
    addDirection(first, second)
    addDirection(second, first)
  }
  return contents
}

/** Decodes an element of the map `senders`. Each part of its key has four bytes. */
function bindingOf(keyHex: string, valueHex: string): Binding {
  const key = Uint8Array.fromHex(keyHex)
  return {
    port: Number.parseInt(valueHex, 16),
    peerPort: readUint16(key, 12),
    source: { address: ipText(key.subarray(0, 4)), port: readUint16(key, 4) },
    local: ipText(key.subarray(8, 12)),
  }
}
