/** Compares kernel state with the API: the interfaces of workloads, and the FDB and neighbour rows of each node. */
import { VXLAN_OVERHEAD_V4_BYTES } from "../../../base/limits.ts"
import { formatCidr, parseInterfaceAddress, subnetOf } from "../../../model/addresses/ipv4.ts"
import { BRIDGE_NAME, FLOOD_MAC, VXLAN_NAME } from "../../../model/dataplane.ts"
import { addressesOf, type EndpointView } from "../../../model/endpoint.ts"
import { macOfIpv4 } from "../../../model/addresses/mac.ts"
import type { NetworkView } from "../../../model/network.ts"
import { type Address, addr, fdb, type Link, link, NetlinkSocket, neigh, route } from "../../../netlink/index.ts"
import { HOST_LINK } from "../../underlay/desired.ts"
import type { Check, Findings } from "../check.ts"
import { type VerifyContext, type VerifiedHost, type VerifiedWorkload, vtepOn } from "../context.ts"
import { vxlanPortOf } from "../../../model/tunnel/usage.ts"
import { WIREGUARD_OVERHEAD_BYTES } from "../../../model/tunnel/addresses.ts"
import { bareIp } from "../../../model/addresses/ip.ts"

/** RT_TABLE_MAIN, include/uapi/linux/rtnetlink.h. */
const MAIN_TABLE = 254
const OVERLAY_MAC_PREFIX = "02:42:"

export function kernelChecks(context: VerifyContext): Check[] {
  return [
    ...context.workloads.map((workload) => ({
      name: `${workload.name}: interfaces and routes`,
      run: (findings: Findings) => interfaces(context, workload, findings),
    })),
    ...context.hosts.flatMap((host) =>
      context.topology.networks.map(({ name }) => ({
        name: `${host.name}: rows of ${name}`,
        run: (findings: Findings) => rows(context, host, name, findings),
      })),
    ),
  ]
}

function interfaces(context: VerifyContext, workload: VerifiedWorkload, findings: Findings): void {
  const { endpoints, egress, host } = workload
  const wanted = endpoints.map(({ network, endpoint }) => {
    return { name: endpoint.ifname, address: endpoint.ip, mac: macOf(endpoint), mtu: overlayMtu(context, network) }
  })
  if (egress) {
    const mac = macOfIpv4(parseInterfaceAddress(egress.ip).address)
    wanted.push({ name: egress.ifname, address: egress.ip, mac, mtu: underlayMtu(host) })
  }
  using socket = NetlinkSocket.open({ namespace: workload.netns })
  const links = link.list(socket).filter((each) => each.name !== "lo")
  const addresses = addr.list(socket, { family: 4 })
  const actual = links.map((each) => {
    const own = addresses.filter((address) => address.index === each.index).map(addressText)
    return interfaceText(each.name, each.mac ?? "no MAC", each.mtu, own, each.up)
  })
  const expected = wanted.map(({ name, address, mac, mtu }) =>
    interfaceText(name, mac, mtu, address && isIpv4(address) ? [address] : [], true),
  )
  findings.expectRows("interfaces", actual, expected)
  findings.expectRows("routes", routesOf(socket, links), expectedRoutes(workload))
}

/** Expected MAC: 02:42 and the IPv4 address, unless the endpoint has no IPv4 address or a requested MAC. */
function macOf({ ip, mac }: EndpointView): string {
  const derived = ip && isIpv4(ip) ? macOfIpv4(parseInterfaceAddress(ip).address) : mac
  return mac.startsWith(OVERLAY_MAC_PREFIX) ? derived : mac
}

function isIpv4(address: string): boolean {
  return !address.includes(":")
}

/**
 * The MTU of the network's specification, or the smallest underlay MTU of the hosts with workloads on the network, minus the
 * VXLAN overhead.
 */
function overlayMtu({ workloads, topology }: VerifyContext, { name, secure }: NetworkView): number {
  const requested = topology.networks.find((each) => each.name === name)?.mtu
  const members = workloads.filter(({ endpoints }) => endpoints.some(({ network }) => network.name === name))
  const overhead = VXLAN_OVERHEAD_V4_BYTES + (secure ? WIREGUARD_OVERHEAD_BYTES[4] : 0)
  return requested ?? Math.min(...members.map(({ host }) => underlayMtu(host))) - overhead
}

function underlayMtu(host: VerifiedHost): number {
  using socket = NetlinkSocket.open({ namespace: host.netns })
  return link.get(socket, HOST_LINK)?.mtu ?? 0
}

function addressText({ address, prefixLength }: Address): string {
  return `${address}/${prefixLength}`
}

function interfaceText(name: string, mac: string, mtu: number, addresses: string[], up: boolean): string {
  return `${name} ${mac} mtu ${mtu} ${addresses.join(" ") || "no address"} ${up ? "up" : "down"}`
}

function routesOf(socket: NetlinkSocket, links: Link[]): string[] {
  const names = new Map(links.map((each) => [each.index, each.name]))
  return route
    .list(socket, { table: MAIN_TABLE, family: 4 })
    .map(({ type, dst, via, index }) =>
      type === "unreachable" ? `${type} ${dst}` : routeText(dst, via, names.get(index ?? 0) ?? "lo"),
    )
}

function expectedRoutes({ endpoints, egress }: VerifiedWorkload): string[] {
  const own = endpoints.flatMap(({ network, endpoint }) =>
    network.subnets
      .filter(({ subnet }) => isIpv4(subnet))
      .flatMap(({ subnet }) => [
        routeText(subnet, null, endpoint.ifname),
        ...(network.secure ? [`unreachable ${subnet}`] : []),
      ]),
  )
  if (!egress) return own
  const subnet = formatCidr(subnetOf(parseInterfaceAddress(egress.ip)))
  return [...own, routeText(subnet, null, egress.ifname), routeText("default", egress.gateway, egress.ifname)]
}

function routeText(dst: string, via: string | null, device: string): string {
  return `${dst}${via === null ? "" : ` via ${via}`} dev ${device}`
}

function rows({ hosts }: VerifyContext, host: VerifiedHost, name: string, findings: Findings): void {
  const network = host.networks.find((each) => each.name === name)
  if (!network) return findings.fail(`network ${name} is missing on the node`)
  const endpoints = host.endpoints.filter((each) => each.network === name)
  const local = endpoints.filter((each) => each.node === host.name)
  if (local.length === 0)
    return findings.expect(
      network.local === null,
      "no local endpoint, no namespace",
      `no local endpoint, but namespace ${network.local?.netns}`,
    )
  if (!network.local) return findings.fail(`${local.length} local endpoints, but no namespace`)
  const netns = `/run/netns/1-${network.id.slice(0, 10)}`
  findings.expect(network.local.netns === netns, netns, `the namespace is ${network.local.netns}, not ${netns}`)
  using socket = NetlinkSocket.open({ namespace: host.pathInside(network.local.netns) })
  devices(socket, host, network, local.length, findings)
  const vxlan = link.indexOf(socket, VXLAN_NAME)
  if (vxlan === null) return
  const vteps = new Map(network.secure ? hosts.map((each) => [each.name, vtepOn(network, each)]) : [])
  const remote = endpoints
    .filter((each) => each.node !== host.name)
    .map((each) => ({ ...each, vtep: vteps.get(each.node) ?? each.vtep }))
  const flood = network.multicast ? [...new Set(remote.map((each) => each.vtep))] : []
  findings.expectRows(
    "FDB",
    fdb
      .list(socket, { index: vxlan })
      .filter((row) => row.on === "self")
      .map((row) => `${row.mac} dst ${row.dst} ${row.state}`),
    [
      ...remote.map((each) => `${each.mac} dst ${each.vtep} permanent`),
      ...flood.map((vtep) => `${FLOOD_MAC} dst ${vtep} permanent`),
    ],
  )
  findings.expectRows(
    "neighbours",
    neigh
      .list(socket, { index: vxlan })
      .filter((row) => row.state !== "noarp")
      .map((row) => `${row.ip} lladdr ${row.mac} ${row.state}`),
    // On an IPv6-only network, `ip` and `ip6` of an endpoint are equal.
    remote.flatMap((each) => [...new Set(addressesOf(each))].map((ip) => `${bareIp(ip)} lladdr ${each.mac} permanent`)),
  )
  const learned = fdb.list(socket).filter((row) => row.state === "dynamic").length
  findings.expect(learned === 0, "no learned entries", `${learned} learned entries`)
}

/** Expects br0 with the gateway address, vxlan1, and one vethN per local endpoint. */
function devices(
  socket: NetlinkSocket,
  host: VerifiedHost,
  network: NetworkView,
  endpoints: number,
  findings: Findings,
): void {
  const links = link.list(socket).filter((each) => each.name !== "lo")
  const bridge = links.find((each) => each.name === BRIDGE_NAME)
  const gateways = bridge ? addr.list(socket, { index: bridge.index, family: 4 }).map(addressText) : []
  const own = network.subnets.filter(({ subnet }) => isIpv4(subnet))
  const wanted = own.map(({ subnet, gateway }) => `${gateway}/${subnet.split("/")[1]}`)
  findings.expectRows(BRIDGE_NAME, gateways, wanted)
  const vxlan = links.find((each) => each.name === VXLAN_NAME)?.vxlan
  const text = vxlan
    ? [
        `id ${vxlan.vni} local ${vxlan.local} dstport ${vxlan.port}`,
        vxlan.learning ? "learning" : "nolearning",
        vxlan.proxy ? "proxy" : "noproxy",
      ].join(" ")
    : "missing"
  const expected = `id ${network.vni} local ${vtepOn(network, host)} dstport ${vxlanPortOf(network)} nolearning ${network.multicast ? "noproxy" : "proxy"}`
  findings.expect(text === expected, `${VXLAN_NAME} ${text}`, `${VXLAN_NAME} is ${text}, not ${expected}`)
  const ports = links.filter((each) => /^veth\d+$/.test(each.name) && each.master === bridge?.index)
  findings.expect(
    ports.length === endpoints && links.length === endpoints + 2,
    `${ports.map((each) => each.name).join(", ")} on ${BRIDGE_NAME}`,
    `${endpoints} endpoints, but ${links.map((each) => each.name).join(", ")}`,
  )
}
