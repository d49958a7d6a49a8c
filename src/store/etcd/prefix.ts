/** Finds out and sets which cluster a prefix of etcd belongs to. It needs no local store. */
import { OvlError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { damaged, prefixUsed } from "./errors.ts"
import { Gateway, put, remove, revisionIs } from "./gateway.ts"
import { FORMAT, firstPosition, headValue, type Keys, keysOf, readOverview, sealed } from "./layout.ts"
import type { EtcdSettings } from "./settings.ts"

const REQUEST_TIMEOUT_MS = 5_000

/**
 * Returns the id of the cluster that owns the prefix, or null if the prefix is empty. Errors: etcd_unreachable,
 * etcd_no_quorum, etcd_refused, etcd_damaged, log_too_new.
 */
export function inspectPrefix(settings: EtcdSettings): Promise<string | null> {
  return inspect(new Gateway(settings, REQUEST_TIMEOUT_MS), keysOf(settings.prefix))
}

/**
 * Claims an empty prefix for the cluster. If the cluster already owns it, `keep` changes nothing and `replace` empties
 * it.
 * Errors: etcd_prefix_used (conflict: another cluster), cluster_running (conflict: `replace` while a server holds its
 * lease), etcd_full, and the errors of `inspectPrefix`.
 */
export async function claimPrefix(settings: EtcdSettings, clusterId: string, own: "keep" | "replace"): Promise<void> {
  const gateway = new Gateway(settings, REQUEST_TIMEOUT_MS)
  const keys = keysOf(settings.prefix)
  if (own === "replace") await emptyOwnPrefix(gateway, keys, clusterId)
  const logId = randomHex(systemRandom, 16)
  const owner = put(keys.owner, sealed({ format: FORMAT, clusterId, logId }))
  if (await gateway.transact([revisionIs(keys.all)], [owner, put(keys.head, headValue(firstPosition(logId)))])) return
  // The prefix is not empty. That is also the case after a successful claim whose answer was lost.
  const found = await inspect(gateway, keys)
  if (found !== clusterId) throw prefixUsed(keys.prefix, `cluster ${found}`)
}

async function inspect(gateway: Gateway, keys: Keys): Promise<string | null> {
  const { found } = await gateway.range(keys.all, { limit: 1, keys_only: true })
  if (found.length === 0) return null
  const { owner } = await readOverview(gateway, keys)
  if (!owner) throw damaged(keys.owner, `restore to another prefix, or after \`etcdctl del --prefix ${keys.all[0]}\``)
  return owner.clusterId
}

async function emptyOwnPrefix(gateway: Gateway, keys: Keys, clusterId: string): Promise<void> {
  const { owner, revisionOf } = await readOverview(gateway, keys)
  if (owner?.clusterId !== clusterId) return
  const isUnused = [revisionIs(keys.owner, revisionOf(keys.owner)), revisionIs(keys.servers)]
  if (await gateway.transact(isUnused, [remove(keys.all)], 1)) return
  const seconds = await longestTtlSeconds(gateway, keys)
  throw new OvlError("cluster_running", `cannot restore: a server of this cluster uses prefix ${keys.prefix} in etcd`, {
    hint: `stop the daemons of all servers, and wait ${seconds} s for the lease of one that was killed`,
  })
}

/** Returns the longest TTL that etcd has granted to a server's lease. */
async function longestTtlSeconds(gateway: Gateway, keys: Keys): Promise<number> {
  const { found } = await gateway.range(keys.servers)
  const ask = (ID: string | undefined) => gateway.call<{ grantedTTL?: string }>("lease/timetolive", { ID })
  const answers = await Promise.all(found.map(({ lease }) => ask(lease)))
  return Math.max(1, ...answers.map(({ grantedTTL = 0 }) => Number(grantedTTL)))
}
