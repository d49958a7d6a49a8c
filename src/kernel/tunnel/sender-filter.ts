/**
 * Manages the table `inet ovl-limited`. It admits everything from nodes that are not limited to tenants, and from a
 * limited node only the frames of its tenants. An unknown address counts as a limited node without tenants.
 * The copy `inet ovl-keep-limited` belongs to the daemon's socket, so it outlasts `nft flush ruleset` (Linux 5.12).
 */
import { OvlError, tryOr } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { PROBE_VNI } from "../../model/diagnostics/probe-packet.ts"
import { SENDERS_TABLE } from "../../model/kernel/firewall.ts"
import {
  HELLO_PORT,
  SECURE_VXLAN_PORT,
  STANDBY_PORT,
  TUNNEL_DEVICE,
  TUNNEL_PORT,
} from "../../model/tunnel/addresses.ts"
import type { LimitedSender, TunnelSenders } from "../../model/tunnel/senders.ts"
import { jumpValue } from "../../netlink/nft-elements.ts"
import { ETHERTYPE, uint16 } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import {
  ADDRESS_FIELDS,
  dport,
  ICMP,
  icmpType,
  iif,
  l4proto,
  memberOf,
  network,
  not,
  payload,
  vniRange,
} from "../firewall/matches.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { ACCEPT, DROP, jumpBy, type FirewallRule, rule } from "../firewall/rule.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import { OwnedTable, type TableContext } from "../tables/owned-table.ts"
import { type Keeper, KEPT_SENDERS_TABLE } from "../firewall/keeper.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const NAME = `nf_tables inet ${SENDERS_TABLE}`
/** The chains run before those of the table `inet ovl-wg`. */
const PRIORITY = IP_PRIORITY.filter - 11
/** The offsets of the inner frame's EtherType and IP header from the start of the UDP header (RFC 7348, section 5). */
const INNER = { etherType: 28, network: 30 }
const SOURCE = ADDRESS_FIELDS.saddr[4]
const WIREGUARD_PORTS = dport("udp", TUNNEL_PORT, STANDBY_PORT)

const UNRESTRICTED = [
  rule([not(iif({ prefix: TUNNEL_DEVICE }))], ACCEPT),
  rule([network(4), memberOf("unlimited", SOURCE)], ACCEPT),
]
const INPUT = [
  ...UNRESTRICTED,
  ...[VXLAN_PORT, SECURE_VXLAN_PORT].map((port) => rule([dport("udp", port)], jumpBy("limited", 4, [SOURCE]))),
  rule([dport("udp", VXLAN_PORT), vniRange(PROBE_VNI, PROBE_VNI)], ACCEPT),
  // WireGuard's ports are open to all, since relayed addresses are in neither set and only WireGuard's own packets have
  // them.
  rule([WIREGUARD_PORTS], ACCEPT),
  rule([dport("udp", HELLO_PORT)], ACCEPT),
  rule([icmpType(4, ICMP[4].echoReply)], ACCEPT),
  rule([], DROP),
]
/**
 * A relay forwards only WireGuard packets of limited nodes, which also guards the nodes whose daemon is down. Fragments
 * after the first have no port, and pass.
 */
const FORWARD = [...UNRESTRICTED, rule([not(l4proto("udp"))], DROP), rule([not(WIREGUARD_PORTS)], DROP)]

const TABLE: Table = {
  family: "inet",
  name: SENDERS_TABLE,
  sets: { unlimited: ["ipv4_addr"] },
  maps: { limited: { key: ["ipv4_addr"], value: ["verdict"] } },
  chains: [chainAt("input", PRIORITY, INPUT), chainAt("forward", PRIORITY, FORWARD)],
}

/** The copy runs after the original, so it drops packets only while the original is missing. */
const COPY: Table = {
  ...TABLE,
  name: KEPT_SENDERS_TABLE,
  chains: TABLE.chains.map((chain) => ({ ...chain, priority: PRIORITY + 1 })),
  endsWithProcess: true,
}

export class SenderFilter {
  readonly #table = new OwnedTable(HOST_NAMESPACE, TABLE, { refusal })
  /** Null without a socket that could own the copy, and on a kernel that has no such tables. */
  #copy: OwnedTable | null

  constructor(keeper?: Keeper, context?: TableContext) {
    this.#copy = keeper ? new OwnedTable(HOST_NAMESPACE, COPY, { context, owner: () => keeper.socket() }) : null
  }

  /** Implements `TunnelDriver.filterSenders`. */
  apply(senders: TunnelSenders | null, keepsPresent = false): string[] {
    if (senders && keepsPresent && this.#table.difference() !== null) return []
    const contents = senders && contentsOf(senders)
    const hasChanged = this.#table.ensure(contents)
    this.setCopy(contents)
    return hasChanged ? [NAME] : []
  }

  /**
   * Writes the copy, or with null removes it. A refused write is no error, and removes the outdated copy.
   */
  setCopy(contents: Contents | null): void {
    try {
      this.#copy?.ensure(contents)
    } catch (error) {
      if (!(error instanceof LinuxError)) throw error
      tryOr(false, () => this.#copy?.ensure(null))
      if (isErrno(error, "EINVAL", "EOPNOTSUPP")) this.#copy = null
    }
  }
}

function refusal(cause: LinuxError): OvlError {
  return new OvlError("tunnel_failed", `cannot write ${NAME}: ${cause.message}`, {
    hint: "no other program may own this table; limited nodes have no path to this one meanwhile",
    cause,
  })
}

function contentsOf({ unlimited, limited }: TunnelSenders): Contents {
  const contents = newContents()
  for (const address of unlimited) setOf(contents, "unlimited").set(addressHex(address), "")
  for (const sender of limited) {
    const chain = `from-${sender.address}`
    const rules = rulesOf(sender)
    if (rules.length === 0) continue
    contents.chains.set(chain, rules)
    setOf(contents, "limited").set(addressHex(sender.address), jumpValue(chain))
  }
  return contents
}

/**
 * Returns the rules that accept a tenant-limited node's VNIs. On the transit network the node must use the address that
 * stands for it (`pairAddress`), by which `inet ovl-ingress` identifies it.
 */
function rulesOf({ vnis, transit }: LimitedSender): FirewallRule[] {
  const ofNetworks = vnis.map((vni) => rule([vniRange(vni, vni)], ACCEPT))
  if (transit === null) return ofNetworks
  const ofTransit = transit.pairs.flatMap((pair) => {
    const family = familyOf(pair)
    const frames = [
      vniRange(transit.vni, transit.vni),
      payload("transport", INNER.etherType, uint16(ETHERTYPE[family])),
    ]
    return Object.values(ADDRESS_FIELDS).map((field) =>
      rule([...frames, payload("transport", INNER.network + field[family].offset, ipBytes(pair))], ACCEPT),
    )
  })
  return [...ofNetworks, ...ofTransit]
}
