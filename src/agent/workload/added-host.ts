import { OvlError } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"

/** A domain name has up to 253 characters (RFC 1035, section 2.3.4: 255 octets when encoded). */
const HOST_NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,252}$/

/**
 * A value of `--add-host`: `NAME:ADDRESS` or `NAME=ADDRESS`, where an IPv6 address may be in brackets. Errors:
 * address_invalid (invalid).
 */
export function parseAddedHost(text: string): { name: string; address: string } {
  const separator = text.search(/[:=]/)
  const name = text.slice(0, separator)
  const address = canonicalIp(text.slice(separator + 1).replace(/^\[(.*)\]$/, "$1"))
  if (separator > 0 && HOST_NAME.test(name) && address !== null) return { name, address }
  throw new OvlError("address_invalid", `--add-host ${text}: not a name and an IP address`, {
    kind: "invalid",
    hint: "write it as --add-host NAME:ADDRESS",
  })
}
