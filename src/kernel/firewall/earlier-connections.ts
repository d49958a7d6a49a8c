/**
 * Keeps open connections to published ports alive when a VPN takes the default route. The firewall marks a connection
 * only by a packet of its client, so the replies to a client that just listens would go into the VPN for ever.
 */
import type { Steps } from "../../base/steps.ts"
import { bareIp, formatIp } from "../../model/addresses/ip.ts"
import { CATCH_ALL_PREFIXES, type Vpn } from "../../model/routing/vpn.ts"
import { addr, link, type NetlinkSocket, route } from "../../netlink/index.ts"
import { prefixLength } from "../causes/route-walk.ts"
import type { OwnRule } from "../routing/by-difference.ts"
import { addressHex, ipOfHex, markConnections, type TrackedConnection } from "./conntrack.ts"
import { REPLY_MARK_MASK, VPN_BYPASS_MARK } from "./reply-routes.ts"

/**
 * Marks the connections to the devices whose replies will bypass the VPN with the routing rules `bypasses`. The kernel
 * does not record by which device a connection came, so only connections to the uplink's own addresses are chosen: a
 * VPN's server may route any other address to this host.
 */
export function* markEarlierConnections(host: NetlinkSocket, vpn: Vpn, bypasses: readonly OwnRule[]): Steps<void> {
  const devices = bypasses
    .filter(({ family }) => family === vpn.family)
    .flatMap((each) => ("device" in each && each.device ? (link.indexOf(host, each.device) ?? []) : []))
  const index = vpn.uplink && link.indexOf(host, vpn.uplink.device)
  if (devices.length === 0 || index === null) return
  const ofUplink = new Set(addr.list(host, { index }).map(({ address }) => addressHex(bareIp(address))))
  const routes = new Map<string, route.KernelRoute | null>()
  const routeTo = (hex: string) => routes.getOrInsertComputed(hex, () => route.match(host, formatIp(ipOfHex(hex))))

  function isCutOff({ originalSource, originalAddress, replyAddress }: TrackedConnection): boolean {
    if (originalAddress === replyAddress || !ofUplink.has(originalAddress)) return false
    const toServer = routeTo(replyAddress)?.index
    if (!toServer || !devices.includes(toServer)) return false
    // A client with a more specific route, such as a peer in the VPN, is reached as before.
    const toClient = routeTo(originalSource)
    return toClient !== null && prefixLength(toClient) <= CATCH_ALL_PREFIXES[vpn.family]
  }
  yield* markConnections(vpn.family, isCutOff, { mark: VPN_BYPASS_MARK, mask: REPLY_MARK_MASK })
}
