/**
 * Consul's consistency modes, on every server. By default and with `?consistent`, a read includes every write acknowledged
 * before the request. With `?stale` it returns this server's state, with or without a leader, and the time since the last
 * contact with the leader. After a blocking query only `?consistent` confirms the state again.
 */
import type { Store } from "../../store/store.ts"
import type { ReadOptions } from "./read-options.ts"

interface Reading {
  store: Store
  read: ReadOptions
}

/** The age of a response, for its headers. */
export interface Freshness {
  knownLeader: boolean
  lastContactMs: number
}

/** For a state that the leader has confirmed. */
export const FRESH: Freshness = { knownLeader: true, lastContactMs: 0 }

/**
 * Must be awaited before reading. A stale read needs no leader, unless the reader's index is ahead of this server: only
 * the leader can tell whether the server is behind or the index is from another history. Errors: `no_leader` (unavailable).
 */
export async function beforeReading({ store, read }: Reading): Promise<void> {
  if (!read.stale || read.index > BigInt(store.revision)) await store.barrier()
}

/** Must be awaited after a blocking query. Errors: `no_leader` (unavailable). */
export async function afterWaiting({ store, read }: Reading): Promise<void> {
  if (read.consistent) await store.barrier()
}

export function freshness({ store, read }: Reading): Freshness {
  if (!read.stale && read.index === 0n) return FRESH
  const { knownLeader, lastContactMs } = store.status()
  return { knownLeader, lastContactMs }
}
