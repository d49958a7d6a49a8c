import { parseIpv4 } from "../addresses/ipv4.ts"

/** A host with more addresses than this does not send them with its join, and is taken to have no NAT. */
export const LOCAL_ADDRESSES_MAX = 64

/**
 * Whether a connection came through NAT. `source` is the address that the server sees, `local` those of the host that
 * called. A loopback source is a proxy on the server, and IPv6 is not translated.
 */
export function isTranslated(source: string | null, local: readonly string[]): boolean {
  const address = source?.replace(/^::ffff:/i, "") ?? ""
  return parseIpv4(address) !== null && !address.startsWith("127.") && !local.includes(address)
}
