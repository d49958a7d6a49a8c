/** Warns of what the file of a WireGuard client cannot do. */
import { familyOf, parseIp, parseSubnet } from "../addresses/ip.ts"
import type { EndpointView } from "../endpoints/endpoint.ts"
import { isPrivateAddress } from "../nodes/node-addresses.ts"
import type { Problem } from "../nodes/node.ts"
import { containsAny } from "../services/selector.ts"
import { IPV6_MTU_MIN_BYTES } from "../views.ts"
import { isSearchDomain } from "./client-file.ts"
import { EVERYTHING } from "./client-view.ts"
import type { ClientView } from "./schemas.ts"

/** Returns the warnings for the answer to an attach. Other endpoints than WireGuard clients have none. */
export function fileWarnings({
  network,
  owner,
  wireguard,
}: Pick<EndpointView, "network" | "owner" | "wireguard">): Problem[] {
  if (!wireguard) return []
  return [
    ...wireguard.omittedIps.map((to) => omittedRoute(to, owner!.server!.publicAddress)),
    ...bypassingIpv6(wireguard),
    ...missingSearchDomain(wireguard, network),
    ...wireguard.nameServers.flatMap((address) => unreachableNameServer(wireguard, address, network)),
  ]
}

function omittedRoute(to: string, host: string): Problem {
  const splitDns = parseIp(host)
    ? ""
    : `; if the device resolves ${host} to an address outside it, add it to AllowedIPs`
  return warning(
    `the route to ${to} is not in the file: it contains ${host}, the end of the tunnel`,
    `add narrower routes, or give another --public-address${splitDns}`,
  )
}

function bypassingIpv6({ allowedIps }: ClientView): Problem[] {
  if (!allowedIps.includes(EVERYTHING[4]) || allowedIps.includes(EVERYTHING[6])) return []
  const hint = `use --mtu ${IPV6_MTU_MIN_BYTES}, or switch IPv6 off on the device`
  return [warning(`IPv6 goes past the tunnel, whose MTU is below ${IPV6_MTU_MIN_BYTES}`, hint)]
}

function missingSearchDomain({ nameServers }: ClientView, network: string): Problem[] {
  if (nameServers.length === 0 || isSearchDomain(network)) return []
  const message = `the file has no search domain, as some clients refuse ${network}: names without a dot may not resolve`
  const byHand = /[a-z]/i.test(network) ? `, or append ", ${network}" to the line DNS, except on Android` : ""
  return [warning(message, `use NAME.${network}${byHand}`)]
}

function unreachableNameServer({ allowedIps, placeholder }: ClientView, address: string, network: string): Problem[] {
  if (placeholder && familyOf(placeholder) === familyOf(address)) {
    const message = `the name server ${address} cannot answer: network ${network} has no IPv${familyOf(address)}`
    return [warning(message, "give another --dns")]
  }
  if (!isPrivateAddress(address) || allowedIps.some((each) => containsAny(parseSubnet(each), [address]))) return []
  const message = `the private name server ${address} is not in AllowedIPs, so the device asks it outside the tunnel`
  return [warning(message, `run \`ovl route add ${network} --to ${address} --node NODE\`, then repeat this command`)]
}

function warning(message: string, hint: string): Problem {
  return { code: "wireguard_file_limited", message, hint, level: "warning" }
}
