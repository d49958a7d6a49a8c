/**
 * Keeps open connections to published ports alive when a VPN takes the default route. The firewall marks a connection
 * only by a packet of its client, so the replies to a client that just listens would go into the VPN for ever.
 */
import type { Steps } from "../../base/steps.ts"
import { bareIp, formatIp } from "../../model/addresses/ip.ts"
import { CATCH_ALL_PREFIXES, UPLINK_TABLE, type Vpn } from "../../model/routing/vpn.ts"
import { addr, link, type NetlinkSocket, route } from "../../netlink/index.ts"
import { prefixLength } from "../causes/route-walk.ts"
import type { OwnRule } from "../routing/by-difference.ts"
import { addressHex, ipOfHex, markConnections, type TrackedConnection } from "./conntrack.ts"
import { REPLY_MARK_MASK, VPN_BYPASS_MARK } from "./reply-routes.ts"

/** Marks the connections to the devices whose replies begin to bypass the VPN with the `added` routing rules. */
export function* markEarlierConnections(host: NetlinkSocket, vpn: Vpn, added: readonly OwnRule[]): Steps<void> {
  const devices = added
    .filter(({ family, table }) => family === vpn.family && table === UPLINK_TABLE)
    .flatMap((each) => ("device" in each && each.device ? (link.indexOf(host, each.device) ?? []) : []))
  const index = link.indexOf(host, vpn.device)
  if (devices.length === 0 || index === null) return
  const inVpn = new Set(addr.list(host, { index }).map(({ address }) => addressHex(bareIp(address))))
  const routeTo = (hex: string) => route.match(host, formatIp(ipOfHex(hex)))

  function isCutOff({ originalSource, originalAddress, replyAddress }: TrackedConnection): boolean {
    if (originalAddress === replyAddress || inVpn.has(originalAddress)) return false
    const toServer = routeTo(replyAddress)?.index
    if (!toServer || !devices.includes(toServer)) return false
    // A client with a more specific route, such as a peer in the VPN, is reached as before.
    const toClient = routeTo(originalSource)
    return toClient !== null && prefixLength(toClient) <= CATCH_ALL_PREFIXES[vpn.family]
  }
  yield* markConnections(vpn.family, isCutOff, { mark: VPN_BYPASS_MARK, mask: REPLY_MARK_MASK })
}
