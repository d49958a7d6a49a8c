/**
 * Finds tracked connections that are stale after published ports have changed. The kernel applies NAT rules to the
 * first packet of a connection only, so a continuous UDP stream would go to the old target for ever. Pure.
 */
import { parseIp, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"
import type { PublishedPort } from "../../model/dataplane.ts"

/** A tracked connection: the original destination, and the address that replies. */
export interface TrackedConnection {
  protocol: "tcp" | "udp" | "other"
  /** Addresses in hexadecimal: 8 digits for IPv4, 32 for IPv6. */
  originalSource: string
  originalAddress: string
  originalPort: number
  replyAddress: string
  replyPort: number
  /** Where replies go: the original source, or the address that it was translated to. */
  replyDestination: string
}

export function addressHex(address: string): string {
  const ip = parseIp(address)
  return ip === null ? "" : ip.value.toString(16).padStart(ip.family === 4 ? 8 : 32, "0")
}

/**
 * Returns a predicate for connections that came in by a port of `changed` and do not lead where `published` says now.
 * `own` are this node's addresses: connections to other hosts are not affected.
 */
export function staleConnections(
  changed: readonly PublishedPort[],
  published: readonly PublishedPort[],
  own: readonly string[],
): (connection: TrackedConnection) => boolean {
  const ours = new Set(own.map(addressHex))
  const targets = new Set(changed.map(({ to }) => addressHex(to)))
  return (connection) => {
    if (!changed.some((each) => cameInBy(each, connection))) return false
    const {
      originalAddress: askedAddress,
      originalPort: askedPort,
      replyAddress: answerAddress,
      replyPort: answerPort,
    } = connection
    const isLocal = ours.has(askedAddress) || /^7f.{6}$/.test(askedAddress)
    const now = published.find((each) => isLocal && cameInBy(each, connection))
    if (now === undefined) return askedAddress !== answerAddress && targets.has(answerAddress)
    const reachesTarget = answerAddress === addressHex(now.to) && answerPort === now.port + (askedPort - now.hostPort)
    return !reachesTarget
  }
}

function cameInBy(
  port: PublishedPort,
  { protocol, originalAddress: askedAddress, originalPort: askedPort }: TrackedConnection,
): boolean {
  const { hostPort, count, address, to } = port
  if (port.protocol !== protocol || askedPort < hostPort || askedPort >= hostPort + count) return false
  return address === null ? addressHex(to).length === askedAddress.length : addressHex(address) === askedAddress
}

/**
 * Returns a predicate for connections from one of these subnets to other hosts that have no source NAT. They began while
 * the NAT rules were missing, and the kernel would keep them as they are. `own` are this node's addresses.
 */
export function untranslatedConnections(
  subnets: readonly string[],
  own: readonly string[],
): (connection: TrackedConnection) => boolean {
  const ours = new Set(own.map(addressHex))
  const ranges = subnets.map((subnet) => parseSubnet(subnet))
  const isInside = (hex: string) => {
    const family = hex.length === 8 ? 4 : 6
    const ip = { family, value: BigInt(`0x${hex || 0}`) } as const
    return ranges.some((subnet) => subnet.family === family && subnetContains(subnet, ip))
  }
  return ({ originalSource, originalAddress, replyDestination }) =>
    replyDestination === originalSource &&
    isInside(originalSource) &&
    !isInside(originalAddress) &&
    !ours.has(originalAddress)
}
