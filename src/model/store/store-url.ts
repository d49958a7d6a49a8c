/** The value of `--store`: `embedded`, or `etcd://HOST:PORT[,HOST:PORT...][/PREFIX]`. */
import { OvlError } from "../../base/errors.ts"

export const EMBEDDED = "embedded"
const DEFAULT_PREFIX = "/ovl"
const ETCD_URL = /^etcd:\/\/([^/@?#]+)((?:\/[\w.-]+)*)\/?$/

export interface StoreUrl {
  addresses: string[]
  /** The key prefix in etcd. It begins with a slash and does not end with one. */
  prefix: string
}

/**
 * Parses a URL of etcd. Returns null for `embedded`, and for any other text that is not a URL of etcd. The addresses
 * are not checked.
 */
export function parseStoreUrl(text: string): StoreUrl | null {
  const [, addresses, prefix] = ETCD_URL.exec(text) ?? []
  return addresses === undefined ? null : { addresses: addresses.split(","), prefix: prefix || DEFAULT_PREFIX }
}

/** The value of `--store`, unless that is left out or `embedded`. */
export function etcdUrl(text: string = EMBEDDED): string | null {
  return text === EMBEDDED ? null : text
}

/**
 * Checks that `--store` names the store that the data directory recorded. Members of etcd come and go, so one common
 * address is enough. An etcd without a common address is refused, since it may hold a copy of the cluster. Errors:
 * `store_differs` (conflict).
 */
export function requireSameStore(recorded: string, given: string): void {
  if (recorded === given) return
  const before = parseStoreUrl(recorded)
  const now = parseStoreUrl(given)
  const isSamePrefix = before !== null && before.prefix === now?.prefix
  if (isSamePrefix && now.addresses.some((address) => before.addresses.includes(address))) return
  throw storeDiffers(
    `cannot use --store ${given}: the store of this data directory is ${recorded}`,
    isSamePrefix
      ? "if that is the same etcd, start once with one of the former addresses among the new ones"
      : "leave out --store; to move the cluster, use `ovl backup save FILE` and `ovl serve --restore FILE`",
  )
}

export function storeDiffers(message: string, hint: string): OvlError {
  return new OvlError("store_differs", message, { hint })
}
