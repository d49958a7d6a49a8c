/** Keys of `/v1/kv/`: decoding from a path, protected keys, and their names in the store. */
import { isProtectedKey, KV_PREFIX, protectedPrefix } from "../../../cluster/keys.ts"
import { consulText } from "../../errors.ts"
import { isPrintable, isUtf8, percentDecode, toText } from "../decode.ts"

/**
 * Decodes the key in a path, or returns the refusal. Leading slashes are removed, as Consul's clients expect. Like Consul,
 * refuses unprintable characters.
 */
export function decodeKey(rest: string): string | Response {
  const decoded = percentDecode(rest)
  if (decoded === null) return consulText(400, "Invalid key: a % must be followed by two hexadecimal digits")
  if (!isPrintable(toText(decoded))) return consulText(400, "Invalid key: it contains an unprintable character")
  if (decoded.includes("..") && decoded.split("/").includes(".."))
    return consulText(400, "Invalid key: '..' is not allowed as a path segment")
  return decoded.startsWith("/") ? decoded.replace(/^\/+/, "") : decoded
}

/**
 * The refusal of a new key that is not UTF-8, else null. JSON cannot represent it: it would be listed and exported as
 * another key. Such keys of earlier releases can still be read and deleted.
 */
export function refuseNotUtf8(key: string): Response | null {
  return isUtf8(key) ? null : consulText(400, "Invalid key: it is not UTF-8")
}

/** The refusal of a write to a protected key, which only ovl itself writes; else null. */
export function refuseProtected(kvPrefix: string, key: string): Response | null {
  if (!isProtectedKey(kvPrefix, key)) return null
  const keys = `the keys below ${protectedPrefix(kvPrefix)}`
  const why = "networks change through ovl's own API, and dockerd's --cluster-store needs another path"
  return consulText(403, `Permission denied: ${keys} are read-only: ${why}`)
}

/** The key of a store entry below `kv/`, as Consul's clients see it. */
export function shownKey(storeKey: string): string {
  return storeKey.slice(KV_PREFIX.length)
}
