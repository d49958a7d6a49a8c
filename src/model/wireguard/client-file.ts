/** The file of a WireGuard client, for wg-quick(8) and the apps, and what its user must know. */
import type { EndpointView } from "../endpoints/endpoint.ts"
import { isPrivateAddress } from "../nodes/node-addresses.ts"
import { formatEndpoint } from "../tunnel/wireguard.ts"
import { IFNAME_MAX_CHARS } from "../../base/limits.ts"

/** The keepalive interval, which keeps a NAT in front of the client open for connections from workloads. */
const KEEPALIVE_SECONDS = 25
const HOST_LABEL = /^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/i

/**
 * Whether every client accepts the name as a search domain. The app for Android refuses a file with anything but a host
 * name, and wg-quick mistakes digits and dots for an address.
 */
export function isSearchDomain(name: string): boolean {
  return name.split(".").every((label) => HOST_LABEL.test(label)) && !/^[\d.]+$/.test(name)
}

/** Returns a name for a client's file. wg-quick, NetworkManager and Android name the interface after the file. */
export function clientFileName(client: string): string {
  return `${client.slice(0, IFNAME_MAX_CHARS)}.conf`
}

/** Returns the configuration file for an endpoint, which must be a WireGuard client. */
export function clientFile({ network, owner, wireguard }: EndpointView, privateKey: string | null): string {
  const { addresses, nameServers, mtu, allowedIps } = wireguard!
  const server = owner!.server!
  // The network's name is added as a search domain, because some resolvers otherwise never query a name without a dot.
  const dns = [...nameServers, ...(isSearchDomain(network) ? [network] : [])]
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

/** Returns notices on how the client reaches the node. `isDefault` is true if the user gave no public address. */
export function clientNotices({ owner }: EndpointView, isDefault: boolean): string[] {
  const { port, publicAddress, publicPort } = owner!.server!
  const forwarding = port === publicPort ? "" : `, to which port ${publicPort} of ${publicAddress} must be forwarded`
  const reach = `the client must reach UDP port ${port} of this node${forwarding}`
  if (!isDefault || !isPrivateAddress(publicAddress)) return [reach]
  return [reach, `${publicAddress} is a private address; from outside, the client needs --public-address`]
}

/** Returns notices on what some devices need in order to accept the file. */
export function deviceNotices({ name, wireguard }: EndpointView): string[] {
  const notices: string[] = []
  if (name.length > IFNAME_MAX_CHARS)
    notices.push(
      `the name of a tunnel has at most ${IFNAME_MAX_CHARS} characters: save the file as ${clientFileName(name)}`,
    )
  if (wireguard!.placeholder?.includes(":"))
    notices.push(`on a device with IPv6 switched off, delete ${wireguard!.placeholder} and ::/0 from the file`)
  return notices
}
