import { OvlError } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import { NAME_PATTERN } from "../../model/names.ts"

/**
 * A value of `--add-host`: `NAME:ADDRESS` or `NAME=ADDRESS`, where an IPv6 address may be in brackets. Errors:
 * address_invalid (invalid).
 */
export function parseAddedHost(text: string): { name: string; address: string } {
  const separator = text.search(/[:=]/)
  const name = text.slice(0, separator)
  const address = canonicalIp(text.slice(separator + 1).replace(/^\[(.*)\]$/, "$1"))
  if (separator > 0 && NAME_PATTERN.test(name) && address !== null) return { name, address }
  throw new OvlError("address_invalid", `--add-host ${text}: not a name and an IP address`, {
    kind: "invalid",
    hint: "write it as --add-host NAME:ADDRESS",
  })
}
