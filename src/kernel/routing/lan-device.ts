/**
 * Manages a router namespace's interface on a LAN: a macvlan with the MAC and the addresses of the router's endpoint.
 * The network's subnet is a part of the LAN's, so the router answers ARP and neighbour solicitations for the network's
 * endpoints, and routes their packets.
 */
import { OvlError } from "../../base/errors.ts"
import { closeAfter } from "../../linux/libc.ts"
import { openNamespace } from "../../linux/namespaces.ts"
import { bareIp, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { deviceSysctl, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { LAN_DEVICE, LAN_LEASE_MS, type LanState, OVERLAY_DEVICE } from "../../model/routing/router-namespace.ts"
import { addr, link, neigh, NetlinkSocket, route } from "../../netlink/index.ts"
import { memberOf, not } from "../firewall/matches.ts"
import { DROP, type FirewallRule, rule, sequence, update } from "../firewall/rule.ts"
import type { Chain, Table } from "../tables/table.ts"
import { ensureObjects, type NamespaceObject, sysctlObject, tableObject } from "../namespaces/objects.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The metric that tells the LAN's routes from the routes that the data plane writes in the same namespace. */
const ROUTE_METRIC = 111

export function ensureLan(ns: NamespacePath, lan: LanState | null): string[] {
  using inside = NetlinkSocket.open({ namespace: ns })
  if (lan === null) return ensureObjects([tableObject(ns, leaseTable(false)), noMacvlan(inside)])
  using host = NetlinkSocket.open()
  const parent = link.get(host, lan.parent)
  if (parent === null) throw new OvlError("kernel_refused", `interface ${lan.parent} is missing`)
  const created = ensureObjects([macvlan({ host, inside, ns }, parent.index, lan.mac)])
  const { index } = link.get(inside, LAN_DEVICE)!
  const configured = ensureObjects([
    tableObject(ns, leaseTable(lan.isLeased)),
    ...Object.entries(sysctlsOf(lan)).map(([key, value]) => sysctlObject(ns, key, value)),
    linkUp(inside, "lo"),
    linkUp(inside, LAN_DEVICE, parent.mtu),
    ...lan.addresses.map((address) => ownAddress(inside, index, address)),
    proxyRows(inside, index, lan.proxied),
    routes(inside, [...lan.prefixes.map((dst) => ({ dst, index })), ...hostRoutes(inside, lan)]),
  ])
  return [...created, ...configured]
}

function hostRoutes(inside: NetlinkSocket, lan: LanState): route.RouteSpec[] {
  return lan.hostRoutes.map(({ dst, via }) => ({
    dst: hostPrefix(dst),
    via,
    index: route.get(inside, via, null)?.index,
  }))
}

function routes(inside: NetlinkSocket, wanted: readonly route.RouteSpec[]): NamespaceObject {
  const installed = () => route.list(inside).filter(({ metric }) => metric === ROUTE_METRIC)
  const routesText = (all: readonly (route.KernelRoute | route.RouteSpec)[]) =>
    all
      .map(({ dst, via, index }) => [dst, via, index].join())
      .sort()
      .join(" ")
  return {
    name: `routes of ${LAN_DEVICE}`,
    isCorrect: () => routesText(installed()) === routesText(wanted),
    write: () => {
      for (const each of wanted) route.replace(inside, { ...each, metric: ROUTE_METRIC })
      for (const { dst, metric } of installed())
        if (!wanted.some((each) => each.dst === dst)) route.del(inside, { dst, metric })
    },
  }
}

function noMacvlan(inside: NetlinkSocket): NamespaceObject {
  return {
    name: `link ${LAN_DEVICE}`,
    isCorrect: () => link.get(inside, LAN_DEVICE) === null,
    write: () => link.del(inside, LAN_DEVICE),
  }
}

interface Sockets {
  host: NetlinkSocket
  inside: NetlinkSocket
  ns: NamespacePath
}

function macvlan({ host, inside, ns }: Sockets, parent: number, mac: string): NamespaceObject {
  const found = link.get(inside, LAN_DEVICE)
  return {
    name: `link ${LAN_DEVICE}`,
    isCorrect: () => found?.mac === mac,
    write: () => {
      if (found) link.del(inside, LAN_DEVICE)
      closeAfter(openNamespace(ns), (namespace) =>
        link.add(host, { kind: "macvlan", name: LAN_DEVICE, parent, mac, namespace }),
      )
    },
  }
}

/**
 * Returns the sysctls for proxy ARP and proxy NDP. Duplicate address detection is off, because the router's former node
 * may still have the same link-local address.
 */
function sysctlsOf({ addresses }: LanState): Record<string, string> {
  const ipv4 = { [`net.ipv4.neigh.${LAN_DEVICE}.proxy_delay`]: "0" }
  if (!addresses.some((each) => familyOf(each) === 6)) return ipv4
  return {
    ...ipv4,
    [`net.ipv6.neigh.${LAN_DEVICE}.proxy_delay`]: "0",
    [deviceSysctl(6, LAN_DEVICE, "accept_dad")]: "0",
    [deviceSysctl(6, LAN_DEVICE, "proxy_ndp")]: "1",
    // Unicast solicitations, with which a neighbour confirms its entry, depend on the key `all` (ip6_forward).
    "net.ipv6.conf.all.proxy_ndp": "1",
  }
}

function linkUp(inside: NetlinkSocket, name: string, mtu?: number): NamespaceObject {
  const found = link.get(inside, name)!
  return {
    name: `state and MTU of ${name}`,
    isCorrect: () => found.up && found.mtu === (mtu ?? found.mtu),
    write: () => link.set(inside, name, { up: true, mtu }),
  }
}

function ownAddress(inside: NetlinkSocket, index: number, address: string): NamespaceObject {
  return {
    name: `address ${address} of ${LAN_DEVICE}`,
    isCorrect: () => addr.list(inside, { index }).some((each) => bareIp(each.address) === address),
    write: () => addr.replace(inside, { index, address: hostPrefix(address), nodad: true }),
  }
}

function proxyRows(inside: NetlinkSocket, index: number, addresses: readonly string[]): NamespaceObject {
  const wanted = new Set(addresses)
  const installed = () => new Set(neigh.listProxied(inside, index))
  return {
    name: `proxy rows of ${LAN_DEVICE}`,
    isCorrect: () => installed().symmetricDifference(wanted).size === 0,
    write: () => {
      const present = installed()
      for (const ip of present.difference(wanted)) neigh.delProxied(inside, { index, ip })
      for (const ip of wanted.difference(present)) neigh.addProxied(inside, { index, ip })
    },
  }
}

const LEASE = "lease"
const PROTOCOL = { meta: "protocol" } as const
const RENEW = update(LEASE, [PROTOCOL])

/**
 * Builds the table that passes frames only while the daemon renews a lease. Otherwise the kernel of a hung daemon would
 * go on using a MAC that another node has taken over. The lease is a set of protocols whose elements expire, and the
 * daemon renews them by frames on `lo`, which costs no transaction.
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
