/** Implements `RouterNamespaceDriver` for the real kernel. */
import { bareIp, firstHostIp, formatIp, parseSubnet, subnetSize, subnetsOverlap } from "../../model/addresses/ip.ts"
import { PUBLIC_ADDRESSES } from "../../model/routing/route-probe.ts"
import type { HostRoute } from "../../model/routing/router-namespace.ts"
import { addr, link, NetlinkSocket, route } from "../../netlink/index.ts"
import type { RouterNamespaceDriver } from "../kernel.ts"
import { pollContacts } from "./router-contacts.ts"
import { ensureRouterNamespace } from "./router-namespace.ts"

export const linuxRouterNamespaces: RouterNamespaceDriver = {
  ensure: ensureRouterNamespace,
  contacts: pollContacts,

  hostRoute(prefix): HostRoute | null {
    using host = NetlinkSocket.open()
    const found = routeTo(host, prefix)
    const links = (found ? indexesOf(found) : []).flatMap((index) => link.get(host, index) ?? [])
    if (!found || !links[0]) return null
    const hasCarrier = links.some(({ noCarrier }) => !noCarrier)
    return { part: coveredPart(found, prefix), device: links[0].name, hasCarrier, isDefault: isDefault(found) }
  },

  policyDefault(prefix) {
    using host = NetlinkSocket.open()
    const { family } = parseSubnet(prefix)
    const fallback = route.match(host, PUBLIC_ADDRESSES[family])
    if (!fallback || fallback.table === route.MAIN_TABLE || !isDefault(fallback)) return null
    const indexes = indexesOf(fallback)
    const part = coveredPart(routeTo(host, prefix) ?? fallback, prefix)
    const except = route
      .list(host, { family, table: "all" })
      .filter((each) => each.type === "unicast" && indexesOf(each).some((index) => indexes.includes(index)))
      .filter((each) => !isDefault(each) && subnetsOverlap(parseSubnet(each.dst), parseSubnet(part)))
      .map(({ dst }) => dst)
    return { devices: indexes.flatMap((index) => link.get(host, index)?.name ?? []), part, except }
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

function indexesOf({ index, paths }: route.KernelRoute): number[] {
  return [index ?? [], paths.map((path) => path.index)].flat()
}

function isDefault({ dst }: route.KernelRoute): boolean {
  return dst === "default" || parseSubnet(dst).prefix <= 1
}

function coveredPart(found: route.KernelRoute, prefix: string): string {
  return !isDefault(found) && parseSubnet(found.dst).prefix > parseSubnet(prefix).prefix ? found.dst : prefix
}

/**
 * Returns a route of the host to any part of the prefix. The host's table may be large, so it is listed only if the
 * prefix's first address has no route.
 */
function routeTo(host: NetlinkSocket, prefix: string): route.KernelRoute | null {
  const subnet = parseSubnet(prefix)
  const { family } = subnet
  if (subnet.prefix === 0) return route.match(host, PUBLIC_ADDRESSES[family])
  const isPart = ({ type, dst }: route.KernelRoute) =>
    type === "unicast" && dst !== "default" && subnetsOverlap(parseSubnet(dst), subnet)
  const first = route.match(
    host,
    formatIp({ family, value: subnetSize(subnet) === 1n ? subnet.address : firstHostIp(subnet) }),
  )
  return first ?? route.list(host, { family }).find(isPart) ?? null
}
