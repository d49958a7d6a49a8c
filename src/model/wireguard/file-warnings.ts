/** Warns of what the file of a WireGuard client cannot do. */
import { familyOf, parseIp, parseSubnet } from "../addresses/ip.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import { isPrivateAddress, isReachableAddress } from "../nodes/node-addresses.ts"
import { containsAny } from "../services/selector.ts"
import { IPV6_MTU_MIN_BYTES } from "../views.ts"
import { isSearchDomain } from "./client-file.ts"
import { clientView, EVERYTHING } from "./client-view.ts"
import type { ClientView } from "./schemas.ts"
import { listOf } from "../../base/name-list.ts"
import type { ClusterState } from "../cluster-state.ts"
import { gatewaysOf, type NetworkRecord } from "../networks/network.ts"
import { clientDeviceMtu } from "./client-mtu.ts"
import { newProblem, type Problem } from "../problem.ts"

/** Returns the warnings for the answer to an attach. Other endpoints than WireGuard clients have none. */
export function fileWarnings(clusterState: ClusterState, endpoint: EndpointRecord): Problem[] {
  const view = clientView(clusterState, endpoint)
  if (!view) return []
  const network = clusterState.get("networks", endpoint.networkId)
  return [
    ...view.omittedIps.map((to) => omittedRoute(to, [endpoint])),
    ...bypassingIpv6(view),
    ...excessiveMtu(endpoint, clientDeviceMtu(clusterState, network, endpoint.nodeId)),
    ...missingSearchDomain(view, network.name),
    ...view.nameServers.flatMap((address) => unreachableNameServer(view, address, network.name)),
    ...unusedNames(clusterState, view, network),
  ]
}

/** Builds the warning for one or more clients whose files omit a destination because it contains their `Endpoint`. */
export function omittedRoute(to: string, clients: readonly EndpointRecord[]): Problem {
  const host = clients[0]!.owner!.server!.publicAddress
  const names = listOf(clients.map(({ name }) => name).sort())
  const splitDns = `if the device resolves ${host} to another address, add ${to} to AllowedIPs`
  return warning(
    `the route to ${to} is not in the file: it contains ${host}, the end of the tunnel of ${names}`,
    parseIp(host) ? "add narrower routes, or give the client another --public-address" : splitDns,
  )
}

function excessiveMtu({ owner }: EndpointRecord, limit: number): Problem[] {
  if (owner?.mtu === undefined || owner.mtu <= limit) return []
  const message = `--mtu ${owner.mtu} exceeds that of the node's tunnel: large packets may be fragmented or lost`
  return [warning(message, `use --mtu ${limit} or less`)]
}

function unusedNames(clusterState: ClusterState, { nameServers }: ClientView, network: NetworkRecord): Problem[] {
  const [record] = clusterState.partsOf("names", network.id)
  const gateways = gatewaysOf(network)
  if (!record || gateways.length === 0 || gateways.some((each) => nameServers.includes(each))) return []
  const message = `the client does not ask the name server of network ${network.name}, which has ${record.name}`
  return [warning(message, `use --dns ${gateways[0]}${network.internal ? ", which answers no outside name" : ""}`)]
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
  if (!isReachableAddress(address))
    return [
      warning(
        `the name server ${address} is not the address of another host`,
        "give another --dns, unless the device runs that server",
      ),
    ]
  if (placeholder && familyOf(placeholder) === familyOf(address)) {
    const message = `the name server ${address} cannot answer: network ${network} has no IPv${familyOf(address)}`
    return [warning(message, "give another --dns")]
  }
  if (!isPrivateAddress(address) || allowedIps.some((each) => containsAny(parseSubnet(each), [address]))) return []
  const message = `the private name server ${address} is not in AllowedIPs, so the device asks it outside the tunnel`
  return [warning(message, `run \`ovl route add ${network} --to ${address} --node NODE\`, then repeat this command`)]
}

function warning(message: string, hint: string): Problem {
  return newProblem("wireguard_file_limited", { message, hint })
}
