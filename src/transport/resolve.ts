/** Resolves the names of servers. Nothing is cached, because a name may follow a changing address. */
import { lookup } from "node:dns/promises"

/** Addresses that are used of one name. */
const RESOLVED_MAX = 8

/** A lookup cannot be cancelled, so attempts share one that hangs. */
const pending = new Map<string, Promise<string[]>>()

/** IPv4 first. Rejects with the system's error. */
export function resolveHost(name: string): Promise<string[]> {
  const addresses =
    pending.get(name) ??
    lookup(name, { all: true })
      .then((found) => found.sort((a, b) => a.family - b.family).map(({ address }) => address))
      .then((found) => [...new Set(found)].slice(0, RESOLVED_MAX))
      .finally(() => pending.delete(name))
  pending.set(name, addresses)
  return addresses
}
