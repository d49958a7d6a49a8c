/**
 * The table `inet ovl-host`, which guards the host's own interfaces on networks. A network's endpoints can only ping
 * the host's address there and reach its exposed ports. No packet is forwarded to or from a network.
 */
import { OvlError } from "../../base/errors.ts"
import { isErrno, type LinuxError } from "../../linux/errno.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { type GuardResult, type HostMember, MEMBER_TABLE } from "../../model/kernel/firewall.ts"
import { isHostDevice, HOST_DEVICE_PREFIX } from "../../model/endpoints/host-device.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import { daddr, dport, ICMP, icmpType, iif, IS_REPLY, not, oif, saddr } from "./matches.ts"
import { chainAt, ruleComments, type Table } from "../tables/table.ts"
import { ACCEPT, DROP, type FirewallRule, rule } from "./rule.ts"
import { OwnedTable, removeHostTable } from "../tables/owned-table.ts"
import { containedByRoute } from "../tunnel/contained-subnets.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const DEVICES = { prefix: HOST_DEVICE_PREFIX }
const FROM_NETWORK = iif(DEVICES)
const NO_TABLE: Table = { family: "inet", name: MEMBER_TABLE, chains: [] }
/** The chains run before the table `filter` of iptables. */
const FILTER_PRIORITY = IP_PRIORITY.filter - 10

const NEIGHBOUR_DISCOVERY = [ICMP[6].neighbourSolicit, ICMP[6].neighbourAdvert].map((type) =>
  rule([FROM_NETWORK, icmpType(6, type)], ACCEPT),
)

/** Implements `Kernel.guardMembers`. */
export function guardMembers(host: NetlinkSocket, members: readonly HostMember[]): GuardResult {
  if (members.length === 0 && new OwnedTable(HOST_NAMESPACE, NO_TABLE).matches(null))
    return { exists: false, hasChanged: false }
  const exists = members.length > 0 || link.list(host).some(({ name }) => isHostDevice(name))
  const table = new OwnedTable(HOST_NAMESPACE, exists ? guardTable(members) : NO_TABLE, { refusal })
  return { exists, hasChanged: table.ensure() }
}

/** Writes the table unless it exists, since an existing table is the daemon's and may be newer than `members`. */
export function addMissingMemberGuard(members: readonly HostMember[]): void {
  const table = new OwnedTable(HOST_NAMESPACE, guardTable(members), { refusal })
  if (table.matches(null)) table.ensure()
}

/**
 * Removes the table `inet ovl-host`, which guards the host. Call it when the host's interfaces on networks are gone.
 * Returns a line if the table existed.
 */
export function removeMemberGuard(): string[] {
  return removeHostTable(NO_TABLE)
}

/** Returns the subnets of secure networks that only the installed table keeps off the host's other routes. */
export function subnetsContainedByGuard(): string[] {
  const table = new OwnedTable(HOST_NAMESPACE, NO_TABLE)
  if (table.matches(null)) return []
  const comments = table.read((socket) => ruleComments(socket, NO_TABLE, "output"))
  using host = NetlinkSocket.open()
  const byRoute = containedByRoute(host)
  return comments.flatMap((each) => / daddr (\S+)/.exec(each)?.[1] ?? []).filter((each) => !byRoute.includes(each))
}

function refusal(error: LinuxError): OvlError {
  const why = isErrno(error, ...UNSUPPORTED) ? "not supported by this kernel" : error.message
  return new OvlError("host_guard_refused", `cannot guard the host: table inet ${MEMBER_TABLE}: ${why}`, {
    hint: "the kernel needs CONFIG_NF_TABLES_INET and CONFIG_NFT_CT, and no other program may own the table",
  })
}

export function guardTable(members: readonly HostMember[]): Table {
  const chains = [
    chainAt("prerouting", IP_PRIORITY.raw, addressRules(members)),
    chainAt("input", FILTER_PRIORITY, memberInputRules(members, [4, 6])),
    chainAt("forward", FILTER_PRIORITY, [rule([FROM_NETWORK], DROP), rule([oif(DEVICES)], DROP)]),
    chainAt("output", FILTER_PRIORITY, secureSubnetRules(members)),
  ]
  return { ...NO_TABLE, chains: chains.filter(({ rules }) => rules.length > 0) }
}

/**
 * Builds rules that let a network reach only the host's address on it, and that let only this network reach that
 * address. Linux would accept a packet for any of its addresses on any interface. The rules precede destination NAT.
 */
function addressRules(members: readonly HostMember[]): FirewallRule[] {
  const own = members.flatMap(({ device, addresses, subnets }) =>
    subnets.flatMap((subnet) =>
      addresses
        .filter((address) => familyOf(address) === familyOf(subnet))
        .map((address) => rule([iif(device), saddr(subnet), daddr(address)], ACCEPT)),
    ),
  )
  const fromElsewhere = members.flatMap(({ addresses }) => addresses.map((address) => rule([daddr(address)], DROP)))
  return [...own, ...NEIGHBOUR_DISCOVERY, rule([FROM_NETWORK], DROP), rule([iif("lo")], ACCEPT), ...fromElsewhere]
}

/**
 * Drops packets for a secure network's subnets that leave by another interface. If the network's interface is missing,
 * or a VPN's routing table applies, the host would otherwise send them unencrypted.
 */
function secureSubnetRules(members: readonly HostMember[]): FirewallRule[] {
  return members.flatMap(({ device, subnets, isSecure }) =>
    isSecure ? subnets.map((subnet) => rule([daddr(subnet), not(oif(device)), not(oif("lo"))], DROP)) : [],
  )
}

/**
 * Builds the input rules for the host's interfaces on networks. They are written to iptables too, since only an accept
 * there overrides its policy. They accept replies and not all established connections, so a connection that an endpoint
 * opened while the rules were flushed ends when the rules are back.
 */
export function memberInputRules(members: readonly HostMember[], families: readonly (4 | 6)[]): FirewallRule[] {
  return [
    rule([FROM_NETWORK, IS_REPLY], ACCEPT),
    ...members.flatMap(({ device, exposed }) =>
      exposed.map(({ protocol, port, last }) => rule([iif(device), dport(protocol, port, last)], ACCEPT)),
    ),
    ...families.map((family) => rule([FROM_NETWORK, icmpType(family, ICMP[family].echo)], ACCEPT)),
    ...(families.includes(6) ? NEIGHBOUR_DISCOVERY : []),
    rule([FROM_NETWORK], DROP),
  ]
}
