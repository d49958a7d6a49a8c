/** The file of a WireGuard client, for wg-quick(8) and the apps, and the same as a QR code. */
import { renderUnicodeCompact } from "uqr"
import type { EndpointView } from "../../model/endpoint.ts"
import { formatEndpoint } from "../../model/tunnel/wireguard.ts"

/** Keeps a NAT in front of the client open for connections from members. */
const KEEPALIVE_SECONDS = 25
/** The apps refuse a file with any other search domain, and wg-quick takes one of digits for an address. */
const SEARCH_DOMAIN = /^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$/i
/** The standard asks for four. With two, the code of a usual file fits a terminal of 80 columns. */
const BORDER_MODULES = 2
/** The blocks are the light modules, whichever colours the terminal has. */
const WHITE_ON_BLACK = "\x1b[97;40m"
const RESET = "\x1b[0m"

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

/** Null if the code needs more than `columns`, or the text is too long for any. */
export function qrCode(text: string, columns: number, hasColor: boolean): string | null {
  let lines: string[]
  try {
    lines = renderUnicodeCompact(text, { border: BORDER_MODULES }).split("\n")
  } catch (error) {
    if (error instanceof RangeError) return null
    throw error
  }
  if (lines[0]!.length > columns) return null
  return lines.map((line) => (hasColor ? `${WHITE_ON_BLACK}${line}${RESET}\n` : `${line}\n`)).join("")
}
