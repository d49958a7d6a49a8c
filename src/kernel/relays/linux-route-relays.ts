/** The `RouteRelayDriver` of this machine. */
import { bareIp, firstHostIp, formatIp, parseSubnet, subnetSize, subnetsOverlap } from "../../model/addresses/ip.ts"
import type { HostRoute } from "../../model/routing/relay-state.ts"
import { addr, link, NetlinkSocket, route } from "../../netlink/index.ts"
import type { RouteRelayDriver } from "../kernel.ts"
import { ensureRouteRelay } from "./route-relay.ts"

/** Stand for the internet in a lookup. No packet is sent to them. */
const PUBLIC_ADDRESSES = { 4: "128.0.0.1", 6: "2000::1" } as const

export const linuxRouteRelays: RouteRelayDriver = {
  ensure: ensureRouteRelay,

  hostRoute(prefix): HostRoute | null {
    using host = NetlinkSocket.open()
    const found = routeTo(host, prefix)
    const indexes = found ? [found.index ?? [], found.paths.map(({ index }) => index)].flat() : []
    const links = indexes.flatMap((index) => link.get(host, index) ?? [])
    if (!found || !links[0]) return null
    const isDefault = found.dst === "default" || parseSubnet(found.dst).prefix <= 1
    return { device: links[0].name, hasCarrier: links.some(({ noCarrier }) => !noCarrier), isDefault }
  },

  hasCarrier(device) {
    using host = NetlinkSocket.open()
    const found = link.get(host, device)
    return found === null ? null : found.up && !found.noCarrier
  },

  addressesOf(device) {
    using host = NetlinkSocket.open()
    const index = link.get(host, device)?.index
    return index === undefined ? [] : addr.list(host, { index }).map(({ address }) => bareIp(address))
  },
}

/** The host's table may be large, so it is only listed if the first address has no route: others may still have one. */
function routeTo(host: NetlinkSocket, prefix: string): route.Route | null {
  const subnet = parseSubnet(prefix)
  const { family } = subnet
  if (subnet.prefix === 0) return route.match(host, PUBLIC_ADDRESSES[family])
  const isPart = ({ type, dst }: route.Route) =>
    type === "unicast" && dst !== "default" && subnetsOverlap(parseSubnet(dst), subnet)
  const first = route.match(
    host,
    formatIp({ family, value: subnetSize(subnet) === 1n ? subnet.address : firstHostIp(subnet) }),
  )
  return first ?? route.list(host, { family }).find(isPart) ?? null
}
