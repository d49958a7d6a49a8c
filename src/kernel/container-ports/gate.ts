/**
 * The tables `ovl_gate` in a container with closed egress. Docker can give the container a port on a bridge at any time,
 * without the driver's consent. So a veth carries no packet until the daemon lists it, also while no daemon runs.
 *
 * A drop of outgoing packets would fail the sender's system call with EPERM. The gate therefore drops what arrives:
 * without ARP and neighbour discovery, unicast packets wait in the kernel's queue for their neighbour.
 */
import { CONTAINER_EGRESS_IFNAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { hostOrder } from "../../netlink/nft-rules.ts"
import { daddr, iif, linkKind, memberOf, not, oif, TO_OTHER_HOST } from "../firewall/matches.ts"
import { DROP, rule } from "../firewall/rule.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import { type Table, creationOf, FAMILY_NUMBERS } from "../tables/table.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"
import { NetfilterSocket } from "../../netlink/nfnetlink.ts"

const OPEN_SET = "open"
const GATE = { name: "ovl_gate", sets: { [OPEN_SET]: ["iface_index"] } } as const
const DROP_INCOMING = rule(
  [not(memberOf(OPEN_SET, { meta: "iif" })), linkKind("iifkind", "veth"), not(iif(CONTAINER_EGRESS_IFNAME))],
  DROP,
)
/** Broadcasts and multicasts need no neighbour. */
const DROP_TO_GROUPS = rule(
  [
    not(memberOf(OPEN_SET, { meta: "oif" })),
    linkKind("oifkind", "veth"),
    not(oif(CONTAINER_EGRESS_IFNAME)),
    not(TO_OTHER_HOST),
  ],
  DROP,
)

export const GATE_TABLES: readonly Table[] = [
  // The hooks of ARP have their own numbers, and NF_ARP_IN has that of `prerouting` (include/uapi/linux/netfilter_arp.h).
  { ...GATE, family: "arp", chains: [{ name: "incoming", hook: "prerouting", priority: 0, rules: [DROP_INCOMING] }] },
  {
    ...GATE,
    family: "inet",
    chains: [
      { name: "incoming", hook: "prerouting", priority: IP_PRIORITY.raw, rules: [DROP_INCOMING] },
      { name: "outgoing", hook: "postrouting", priority: IP_PRIORITY.filter, rules: [DROP_TO_GROUPS] },
    ],
  },
]

/**
 * The table that `ovl down` leaves in a container with closed egress. It also drops queries to Docker's resolver, which
 * would forward them from the host's namespace. The next daemon removes the table when it writes the gate.
 */
export const BLOCK_TABLE: Table = {
  family: "inet",
  name: "ovl_blocked",
  chains: [
    { name: "outgoing", hook: "postrouting", priority: IP_PRIORITY.filter, rules: [rule([not(oif("lo"))], DROP)] },
    { name: "resolver", hook: "input", priority: IP_PRIORITY.raw, rules: [rule([daddr("127.0.0.11")], DROP)] },
  ],
}

/** Creates the gate's tables. Call it in a temporary namespace. Throws if the kernel refuses them. */
export function tryGate(): void {
  const socket = NetfilterSocket.open(HOST_NAMESPACE)
  try {
    for (const table of GATE_TABLES) socket.commit(creationOf(table), FAMILY_NUMBERS[table.family])
  } finally {
    socket.close()
  }
}

/** The gate lists interfaces by index, because Docker gives the name of a removed interface to the next one. */
export function gateContents(openIndexes: readonly number[]): Contents {
  const contents = newContents()
  for (const index of openIndexes) setOf(contents, OPEN_SET).set(hostOrder(index).toHex(), "")
  return contents
}
