/**
 * Sets up what a transit network needs besides the links of any network: the steering rules of its bridge, and the
 * host's routes and sysctls.
 */
import type { Family } from "../../../model/addresses/ip.ts"
import { deviceSysctl, hiddenNamespace, HOST_NAMESPACE, VXLAN_NAME } from "../../../model/kernel/dataplane.ts"
import type { TransitLinks, TransitState } from "../../../model/services/ports.ts"
import {
  GATEWAY_NUMBER,
  gatewayAddress,
  numberOfMac,
  pairAddress,
  pairSubnet,
  transitMac,
  transitOf,
} from "../../../model/services/transit.ts"
import { link, neigh, type NetlinkSocket, route } from "../../../netlink/index.ts"
import * as nft from "../../../netlink/nft-rules.ts"
import { macBytes, uint16 } from "../../../packets/fields.ts"
import { ADDRESS_FIELDS, daddr, iif, saddr } from "../../firewall/matches.ts"
import type { Table } from "../../tables/table.ts"
import { ACCEPT, type Action, DROP, type FirewallRule, hex, rule } from "../../firewall/rule.ts"
import { readSysctl, writeSysctl } from "../../sysctl.ts"
import { OwnedTable } from "../../tables/owned-table.ts"
import { mayWritePayload } from "../../tables/payload-writes.ts"
import { dnatMac, MAC_NAT_TABLE } from "../../../netlink/nft-compat.ts"
import { PRIORITY_FILTER_BRIDGED } from "../../../netlink/nft-changes.ts"

/** The last two bytes of a frame's destination MAC. */
const MAC_END = { offset: 4, bytes: 2 }

const IPV4_SETTINGS = {
  forwarding: "1",
  // The reverse path filter is loose and uses the mark: the route back to a client leads by another interface, and on a
  // host without a default route it exists only for the packet's mark.
  rp_filter: "2",
  src_valid_mark: "1",
  // This setting admits the host's own ICMP errors about a connection to a member on the same host.
  accept_local: "1",
  // This setting admits clients on 127.0.0.1. The bridge drops what other nodes send to such an address.
  route_localnet: "1",
}

/** Implements `Kernel.ensureTransit`. */
export function ensureTransit(host: NetlinkSocket, transit: TransitLinks): string[] {
  const peers = [...transit.network.peers.keys()].map(numberOfMac)
  const table = new OwnedTable(hiddenNamespace(transit.id), steeringTable(transit, peers))
  const written = table.ensure() ? [`table ${table.name} of ${transit.device}`] : []
  for (const [setting, value] of Object.entries(IPV4_SETTINGS)) {
    const key = deviceSysctl(4, transit.device, setting)
    if (readSysctl(key) === value) continue
    writeSysctl(HOST_NAMESPACE, key, value, null)
    written.push(key)
  }
  return [...written, ...transit.families.flatMap((family) => ensureGateway(host, transit, family))]
}

function ensureGateway(host: NetlinkSocket, transit: TransitState, family: Family): string[] {
  const { device, table } = transit
  const index = link.indexOf(host, device) ?? 0
  const ip = gatewayAddress(transit, family)
  const mac = transitMac(transit, GATEWAY_NUMBER)
  const hasRow = neigh
    .list(host, { index })
    .some((row) => row.ip === ip && row.mac === mac && row.state === "permanent")
  const hasRoute = route.list(host, { family, table, index }).some(({ dst, via }) => dst === "default" && via === ip)
  if (!hasRow) neigh.replace(host, { index, ip, mac })
  if (!hasRoute) route.replace(host, { dst: "default", via: ip, index, table })
  return [...(hasRow ? [] : [`neighbour ${ip}`]), ...(hasRoute ? [] : [`route via ${ip} in table ${table}`])]
}

/**
 * Builds the bridge table that gives each frame the destination MAC of the node that the packet's `pairAddress` stands
 * for. The host sends everything to one gateway, so a packet meets the same rules with any number of nodes.
 */
function steeringTable(transit: TransitState, peers: readonly number[]): Table {
  const steering = transit.families.flatMap((family) =>
    mayWritePayload() ? computedSteering(transit, family) : listedSteering(transit, family, peers),
  )
  const fromOthers = iif(VXLAN_NAME)
  const rules = [
    rule([fromOthers, daddr("127.0.0.0/8")], DROP),
    rule([fromOthers], ACCEPT),
    ...steering,
    rule([], DROP),
  ]
  const chain = { name: "steer", hook: "prerouting", priority: PRIORITY_FILTER_BRIDGED, rules } as const
  return { family: "bridge", name: mayWritePayload() ? "ovl_ingress" : MAC_NAT_TABLE, chains: [chain] }
}

function computedSteering(transit: TransitState, family: Family): FirewallRule[] {
  return [
    rule([daddr(pairSubnet(transit, family))], steerBy(ADDRESS_FIELDS.daddr[family], transit.number)),
    rule([saddr(pairSubnet(transit, family))], steerBy(ADDRESS_FIELDS.saddr[family], transit.number)),
  ]
}

/** Stands in for `computedSteering` with the MAC translation of ebtables, which takes two rules for each node. */
function listedSteering(transit: TransitState, family: Family, peers: readonly number[]): FirewallRule[] {
  return [daddr, saddr].flatMap((address) =>
    [transit.number, ...peers].map((number) => {
      const mac = transitMac(transit, number)
      const action = { text: `dnat to ${mac}`, netlink: () => dnatMac(macBytes(mac)) }
      return rule([address(pairAddress(transit, family, transit.number, number))], action)
    }),
  )
}

/** Writes a steering table as a test. Call it in a temporary namespace. Throws `LinuxError`. */
export function trySteering(): void {
  const transit = { ...transitOf({ secure: false }), number: 2, families: [4] as const, vni: 1, mtu: 1_450 }
  new OwnedTable(HOST_NAMESPACE, steeringTable(transit, [])).replace()
}

function steerBy(address: { offset: number; bytes: number }, ownNumber: number): Action {
  const end: nft.Field = { base: "network", offset: address.offset + address.bytes - 2, bytes: 2 }
  return {
    text: `@ll,32,16 set @nh,${end.offset * 8},16 ^ ${hex(ownNumber)} accept`,
    netlink: () => [...nft.copyXor(end, MAC_END, uint16(ownNumber)), ...nft.verdict(nft.NF_ACCEPT)],
  }
}
