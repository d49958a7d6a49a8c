/** Which cluster a prefix of etcd belongs to. Needs no local store. */
import { notAvailable } from "../../base/errors.ts"
import type { EtcdSettings } from "./settings.ts"

export interface PrefixInfo {
  /** etcd's own cluster id. */
  etcdId: string
  /** Null if the prefix is empty. */
  clusterId: string | null
}

/** Errors: etcd_unreachable, etcd_no_quorum, etcd_refused, etcd_damaged, log_too_new. */
export function inspectPrefix(_settings: EtcdSettings): Promise<PrefixInfo> {
  throw notAvailable("etcd")
}

/**
 * Makes an empty prefix that of the cluster. If it is already, `keep` changes nothing, and `replace` empties it.
 * Errors: etcd_prefix_used (conflict: another cluster), cluster_running (conflict: `replace` while a server holds its
 * lease), etcd_full, and those of `inspectPrefix`.
 */
export function claimPrefix(_settings: EtcdSettings, _clusterId: string, _own: "keep" | "replace"): Promise<void> {
  throw notAvailable("etcd")
}
