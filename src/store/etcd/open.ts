/** Opens the store of a server whose log is in etcd. Importing this file loads LMDB's native addon. */
import { notAvailable } from "../../base/errors.ts"
import type { Measure } from "../../base/measures.ts"
import type { Problem } from "../../model/node.ts"
import type { EmbeddedStore, StandaloneStoreOptions } from "../open.ts"
import type { Store } from "../store.ts"
import type { EtcdSettings } from "./settings.ts"

export interface EtcdStoreOptions extends StandaloneStoreOptions {
  etcd: EtcdSettings
  /** The cluster that has claimed the prefix. */
  clusterId: string
  /** Node id of this server. */
  self: string
  /** Asked whenever this server has caught up. After `false` it gives up its lease and is an `outsider`. */
  isMember?: (store: Store) => boolean
  /** The leader compacts the history of all of etcd that is older than this. Default: never. */
  compactAfterMs?: number
  /** TTL of this server's lease in etcd. */
  leaseSeconds?: number
}

export interface EtcdStore extends Omit<EmbeddedStore, "transport"> {
  /**
   * Resolves when this server has caught up, and has become the leader if there was none. Rejects with the fault if
   * every address of etcd was tried in vain, or the prefix cannot be used. The store then stays open on its local copy,
   * keeps trying, and `problems` has the fault.
   */
  ready(): Promise<void>
  problems(): Problem[]
  measures(): Measure[]
}

/** Opens the local copy, which may be missing, and starts to follow etcd. Throws like `openEmbeddedStore`. */
export function openEtcdStore(_options: EtcdStoreOptions): Promise<EtcdStore> {
  throw notAvailable("etcd")
}
