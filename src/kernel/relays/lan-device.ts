/**
 * A relay's interface on a LAN: a macvlan with the MAC and the addresses of its endpoint. The network's subnet is a part
 * of the LAN's, so the relay answers ARP and neighbour solicitations for the members, and routes.
 */
import { OvlError } from "../../base/errors.ts"
import { closeAfter } from "../../linux/libc.ts"
import { openNamespace } from "../../linux/namespaces.ts"
import { bareIp, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { deviceSysctl, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { LAN_DEVICE, LAN_LEASE_MS, type LanState, OVERLAY_DEVICE } from "../../model/routing/relay-state.ts"
import { addr, link, neigh, NetlinkSocket, route } from "../../netlink/index.ts"
import { IP_PRIORITY, updateSet } from "../../netlink/nft-rules.ts"
import { memberOf, not } from "../firewall/matches.ts"
import { type Action, DROP, type FirewallRule, rule, sequence } from "../firewall/rule.ts"
import type { Chain, Table } from "../tables/table.ts"
import { ensureObjects, type RelayObject, sysctlObject, tableObject } from "./objects.ts"

/** Tells these routes from those of the data plane. */
const ROUTE_METRIC = 111

export function ensureLan(ns: NamespacePath, lan: LanState | null): string[] {
  using relay = NetlinkSocket.open({ namespace: ns })
  if (lan === null) return ensureObjects([tableObject(ns, leaseTable(false)), noMacvlan(relay)])
  using host = NetlinkSocket.open()
  const parent = link.get(host, lan.parent)
  if (parent === null) throw new OvlError("kernel_refused", `interface ${lan.parent} is missing`)
  const created = ensureObjects([macvlan({ host, relay, ns }, parent.index, lan.mac)])
  const { index } = link.get(relay, LAN_DEVICE)!
  const configured = ensureObjects([
    tableObject(ns, leaseTable(lan.isLeased)),
    ...Object.entries(sysctlsOf(lan)).map(([key, value]) => sysctlObject(ns, key, value)),
    linkUp(relay, "lo"),
    linkUp(relay, LAN_DEVICE, parent.mtu),
    ...lan.addresses.map((address) => ownAddress(relay, index, address)),
    proxyRows(relay, index, lan.proxied),
    routes(relay, [...lan.prefixes.map((dst) => ({ dst, index })), ...hostRoutes(relay, lan)]),
  ])
  return [...created, ...configured]
}

function hostRoutes(relay: NetlinkSocket, lan: LanState): route.RouteSpec[] {
  return lan.hostRoutes.map(({ dst, via }) => ({
    dst: hostPrefix(dst),
    via,
    index: route.get(relay, via, null)?.index,
  }))
}

function routes(relay: NetlinkSocket, wanted: readonly route.RouteSpec[]): RelayObject {
  const installed = () => route.list(relay).filter(({ metric }) => metric === ROUTE_METRIC)
  const textOf = (all: readonly (route.Route | route.RouteSpec)[]) =>
    all
      .map(({ dst, via, index }) => [dst, via, index].join())
      .sort()
      .join(" ")
  return {
    name: `routes of ${LAN_DEVICE}`,
    isCorrect: () => textOf(installed()) === textOf(wanted),
    write: () => {
      for (const each of wanted) route.replace(relay, { ...each, metric: ROUTE_METRIC })
      for (const { dst, metric } of installed())
        if (!wanted.some((each) => each.dst === dst)) route.del(relay, { dst, metric })
    },
  }
}

function noMacvlan(relay: NetlinkSocket): RelayObject {
  return {
    name: `link ${LAN_DEVICE}`,
    isCorrect: () => link.get(relay, LAN_DEVICE) === null,
    write: () => link.del(relay, LAN_DEVICE),
  }
}

interface Sockets {
  host: NetlinkSocket
  relay: NetlinkSocket
  ns: NamespacePath
}

function macvlan({ host, relay, ns }: Sockets, parent: number, mac: string): RelayObject {
  const found = link.get(relay, LAN_DEVICE)
  return {
    name: `link ${LAN_DEVICE}`,
    isCorrect: () => found?.mac === mac,
    write: () => {
      if (found) link.del(relay, LAN_DEVICE)
      closeAfter(openNamespace(ns), (namespace) =>
        link.add(host, { kind: "macvlan", name: LAN_DEVICE, parent, mac, namespace }),
      )
    },
  }
}

/** A former node may still have the same link-local address, which must not count as a duplicate. */
function sysctlsOf({ addresses }: LanState): Record<string, string> {
  const ipv4 = { [`net.ipv4.neigh.${LAN_DEVICE}.proxy_delay`]: "0" }
  if (!addresses.some((each) => familyOf(each) === 6)) return ipv4
  return {
    ...ipv4,
    [`net.ipv6.neigh.${LAN_DEVICE}.proxy_delay`]: "0",
    [deviceSysctl(6, LAN_DEVICE, "accept_dad")]: "0",
    [deviceSysctl(6, LAN_DEVICE, "proxy_ndp")]: "1",
    // Unicast solicitations, with which a neighbour confirms its row, depend on this one (ip6_forward).
    "net.ipv6.conf.all.proxy_ndp": "1",
  }
}

function linkUp(relay: NetlinkSocket, name: string, mtu?: number): RelayObject {
  const found = link.get(relay, name)!
  return {
    name: `state and MTU of ${name}`,
    isCorrect: () => found.up && found.mtu === (mtu ?? found.mtu),
    write: () => link.set(relay, name, { up: true, mtu }),
  }
}

function ownAddress(relay: NetlinkSocket, index: number, address: string): RelayObject {
  return {
    name: `address ${address} of ${LAN_DEVICE}`,
    isCorrect: () => addr.list(relay, { index }).some((each) => bareIp(each.address) === address),
    write: () => addr.replace(relay, { index, address: hostPrefix(address), nodad: true }),
  }
}

function proxyRows(relay: NetlinkSocket, index: number, addresses: readonly string[]): RelayObject {
  const wanted = new Set(addresses)
  const installed = () => new Set(neigh.listProxied(relay, index))
  return {
    name: `proxy rows of ${LAN_DEVICE}`,
    isCorrect: () => installed().symmetricDifference(wanted).size === 0,
    write: () => {
      const present = installed()
      for (const ip of present.difference(wanted)) neigh.delProxied(relay, { index, ip })
      for (const ip of wanted.difference(present)) neigh.addProxied(relay, { index, ip })
    },
  }
}

const LEASE = "lease"
const PROTOCOL = { meta: "protocol" } as const
const RENEW: Action = { text: `update @${LEASE}`, netlink: () => updateSet([PROTOCOL], LEASE) }

/**
 * The kernel of a daemon that hangs would go on using the MAC of its successor. So frames pass only while their protocol
 * is in a set whose elements expire. The daemon renews them by frames on `lo`, which costs no transaction.
 */
function leaseTable(isLeased: boolean): Table {
  const chain = (device: string, only: FirewallRule): Chain => {
    return { name: device, hook: "ingress", device, priority: IP_PRIORITY.filter, rules: [only] }
  }
  const unlessLeased = rule([not(memberOf(LEASE, PROTOCOL))], DROP)
  const chains = [
    chain("lo", rule([], sequence(RENEW, DROP))),
    chain(LAN_DEVICE, unlessLeased),
    chain(OVERLAY_DEVICE, unlessLeased),
  ]
  return {
    family: "netdev",
    name: "ovl",
    expiringSets: { [LEASE]: { key: ["ether_type"], timeoutMs: LAN_LEASE_MS } },
    chains: isLeased ? chains : [],
  }
}
