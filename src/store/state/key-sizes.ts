/** The size of keys: what a key counts against a quota, and how a change alters a sum. */
import { KV_PREFIX, kvKey, TENANT_KEYS_FOLDER } from "../../model/store/keys.ts"
import type { Entry } from "../store.ts"

const TENANTS_FOLDER = kvKey(TENANT_KEYS_FOLDER)

export interface KeySizes {
  keys: number
  kvBytes: number
}

/** The name of the folder below `kv/tenants/` that has the key, whether or not such a tenant exists. */
export function tenantOfKey(key: string): string | undefined {
  const end = key.startsWith(TENANTS_FOLDER) ? key.indexOf("/", TENANTS_FOLDER.length) : -1
  return end < 0 ? undefined : key.slice(TENANTS_FOLDER.length, end)
}

/** Returns the size that an entry counts against a quota: the key as its user wrote it, plus the value. */
export function bytesOf({ key, value }: Pick<Entry, "key" | "value">): number {
  return key.length - KV_PREFIX.length + value.length
}

/** Adds an entry to the sizes, or subtracts it if `sign` is -1. */
export function countEntry(sizes: KeySizes, entry: Entry, sign: 1 | -1): void {
  sizes.keys += sign
  sizes.kvBytes += sign * bytesOf(entry)
}
