/**
 * Finds the peers that this host reaches by another device than its uplink, such as a VPN's or a private network's. When
 * such a route is lost, their packets would follow the default route.
 */
import { bareIp, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { addr, link, type NetlinkSocket, route } from "../../netlink/index.ts"
import { defaultDevices, EVERYTHING, isCatchAll } from "./vpns.ts"

/** Implements `Kernel.sidePrefixes`. */
export function readSidePrefixes(host: NetlinkSocket, source: string, peers: readonly string[]): string[] {
  if (peers.length === 0) return []
  const family = familyOf(source)
  const uplinks = defaultDevices(host, family)
  // Without a default route, packets have nowhere to stray, and no device is known to be the uplink.
  if (uplinks.length === 0) return []
  const isSide = (index: number | null) => index !== null && !uplinks.includes(index)
  const own = addr.list(host).find(({ address }) => bareIp(address) === source)
  // A VPN that gives out single addresses may hide a peer from the start, so that no route to it is ever seen.
  if (own?.address === hostPrefix(source) && isSide(own.index) && carriesPackets(host, own.index))
    return [EVERYTHING[family]]
  const routes = peers.flatMap((peer) => route.match(host, peer) ?? [])
  return [...new Set(routes.filter((each) => isSide(each.index) && !isCatchAll(each)).map(({ dst }) => dst))]
}

/** In a routed network, a host's address is on a loopback or dummy device, and its packets leave by the uplinks. */
function carriesPackets(host: NetlinkSocket, index: number): boolean {
  const device = link.get(host, index)
  return device !== null && device.name !== "lo" && device.kind !== "dummy"
}
