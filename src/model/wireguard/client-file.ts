/** The file of a WireGuard client, for wg-quick(8) and the apps, and what its user must know. */
import type { EndpointView } from "../endpoint.ts"
import { isPrivateAddress } from "../node-addresses.ts"
import { formatEndpoint } from "../tunnel/wireguard.ts"

/** Keeps a NAT in front of the client open for connections from members. */
const KEEPALIVE_SECONDS = 25
/** The apps refuse a file with any other search domain, and wg-quick takes one of digits for an address. */
const SEARCH_DOMAIN = /^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$/i

/** `endpoint` must be that of a WireGuard client. */
export function clientFile({ network, owner, wireguard }: EndpointView, privateKey: string | null): string {
  const { addresses, nameServers, mtu, allowedIps } = wireguard!
  const server = owner!.server!
  // Some resolvers ask for a name without a dot only with a search domain.
  const dns = [...nameServers, ...(SEARCH_DOMAIN.test(network) ? [network] : [])]
  const lines = [
    "[Interface]",
    privateKey === null ? `# PrivateKey = the one whose public key is ${owner!.id}` : `PrivateKey = ${privateKey}`,
    `Address = ${addresses.join(", ")}`,
    ...(nameServers.length > 0 ? [`DNS = ${dns.join(", ")}`] : []),
    `MTU = ${mtu}`,
    "",
    "[Peer]",
    `PublicKey = ${server.publicKey}`,
    `Endpoint = ${formatEndpoint(server.publicAddress, server.publicPort)}`,
    `AllowedIPs = ${allowedIps.join(", ")}`,
    `PersistentKeepalive = ${KEEPALIVE_SECONDS}`,
  ]
  return `${lines.join("\n")}\n`
}

/** `isDefault`: the user has not chosen the public address. */
export function clientNotices({ owner }: EndpointView, isDefault: boolean): string[] {
  const { port, publicAddress, publicPort } = owner!.server!
  const forwarding = port === publicPort ? "" : `, to which port ${publicPort} of ${publicAddress} must be forwarded`
  const reach = `the client must reach UDP port ${port} of this node${forwarding}`
  if (!isDefault || !isPrivateAddress(publicAddress)) return [reach]
  return [reach, `${publicAddress} is a private address; from outside, the client needs --public-address`]
}

export function clientWarnings({ owner, wireguard }: EndpointView): string[] {
  const { publicAddress } = owner!.server!
  return wireguard!.omittedIps.map(
    (to) => `the route to ${to} is not in the file: it contains ${publicAddress}, the end of the tunnel`,
  )
}
