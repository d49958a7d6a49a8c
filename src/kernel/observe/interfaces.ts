/** Reads workloads' interfaces with their addresses and configured routes. */
import type { ObservedInterface, ObservedWorkload } from "../../model/dataplane.ts"
import { type Link, link, type NetlinkSocket, type Route, route, type NamespaceDump } from "../../netlink/index.ts"
import { addressText, addressesOf, observedLink } from "./links.ts"

/** RTPROT_KERNEL (include/uapi/linux/rtnetlink.h): routes that the kernel adds with addresses. */
const RTPROT_KERNEL = 2
/** RT_TABLE_MAIN. */
const RT_TABLE_MAIN = 254

/** One interface with its addresses and the routes that were added explicitly. */
export function readInterface(socket: NetlinkSocket, ifname: string): ObservedInterface | null {
  const one = link.get(socket, ifname)
  if (one === null) return null
  const addresses = addressesOf(socket, one.index)
  const routes = route.list(socket, { index: one.index, family: 4 })
  if (addresses.some(isIpv6)) routes.push(...route.list(socket, { index: one.index, family: 6 }))
  return observedInterface(one, addresses, routes)
}

/** All interfaces of a namespace as `readInterface` returns them, by name and alternative names. */
export function interfacesOf({ links, addresses, routes }: NamespaceDump): Map<string, ObservedInterface> {
  const found = new Map<string, ObservedInterface>()
  for (const one of links) {
    const own = addresses.filter(({ index }) => index === one.index).map(addressText)
    const linkRoutes = routes.filter(({ index, family }) => index === one.index && (family === 4 || own.some(isIpv6)))
    const observed = observedInterface(one, own, linkRoutes)
    for (const name of [one.name, ...one.altnames]) found.set(name, observed)
  }
  return found
}

function observedInterface(one: Link, addresses: string[], routes: readonly Route[]): ObservedInterface {
  const shown = routes.filter((each) => each.table === RT_TABLE_MAIN && each.protocol !== RTPROT_KERNEL)
  return { ...observedLink(one, () => null), addresses, routes: shown.map(({ dst, via }) => ({ dst, via })) }
}

function isIpv6(address: string): boolean {
  return address.includes(":")
}

export function readWorkload(socket: NetlinkSocket): ObservedWorkload {
  const interfaces = link.list(socket).map((one) => one.name)
  const hasDefault = (family: 4 | 6) => route.list(socket, { family }).some((one) => one.dst === "default")
  return { interfaces, defaultRoute: hasDefault(4), defaultRoute6: hasDefault(6) }
}
