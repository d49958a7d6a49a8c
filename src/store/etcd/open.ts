/** Opens the store of a server whose log is in etcd. Importing this file loads LMDB's native addon. */
import type { Measure } from "../../base/measures.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { StoreEngine } from "../engine.ts"
import type { EmbeddedStore, StandaloneStoreOptions } from "../open.ts"
import type { Store } from "../store.ts"
import { openLmdbBackend } from "../tables/lmdb-backend.ts"
import type { EtcdContext } from "./context.ts"
import { EtcdConsensus } from "./etcd-consensus.ts"
import { Gateway } from "./gateway.ts"
import { Health } from "./health.ts"
import { keysOf } from "./layout.ts"
import { replicationOf } from "./replication.ts"
import type { EtcdSettings } from "./settings.ts"
import type { Problem } from "../../model/problem.ts"

/**
 * The TTL of a server's lease. After a leader is killed, there is none for this time, or longer if etcd grants more.
 */
const LEASE_SECONDS = 5
/** The timeout of a request, as a share of the lease's TTL, so that a renewal can outlast two silent members. */
const REQUEST_TIMEOUT_SHARE = 0.4

export interface EtcdStoreOptions extends StandaloneStoreOptions {
  etcd: EtcdSettings
  /** The cluster that has claimed the prefix. */
  clusterId: string
  /** Node id of this server. */
  self: string
  /**
   * Returns whether this server still belongs to the cluster; it is called whenever the server has caught up. After
   * `false`, the server gives up its lease and is an `outsider`.
   */
  isInCluster?: (store: Store) => boolean
  /** If set, the leader compacts the history of all of etcd that is older than this. By default it never compacts. */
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
  /** Resolves if etcd takes a write, and adds nothing to etcd. Rejects with etcd's refusal. */
  probeWrite(): Promise<void>
  measures(): Measure[]
}

/** Opens the local copy, which may be missing, and starts to follow etcd. Rejects like `openEmbeddedStore`. */
export async function openEtcdStore(options: EtcdStoreOptions): Promise<EtcdStore> {
  const { dir, clock, log, etcd, clusterId, self, isInCluster, compactAfterMs, leaseSeconds, ...machine } = options
  const leaseMs = 1_000 * (leaseSeconds ?? LEASE_SECONDS)
  const context: EtcdContext = {
    gateway: new Gateway(etcd, REQUEST_TIMEOUT_SHARE * leaseMs),
    keys: keysOf(etcd.prefix),
    clusterId,
    self,
    leaseMs,
    // etcd's leases run in real time, whatever clock the engine has.
    clock: systemClock,
    log,
    onRepaired: (damage) => health.repaired(damage),
  }
  const backend = openLmdbBackend(dir, log)
  await backend.shrink()
  let consensus: EtcdConsensus
  try {
    consensus = new EtcdConsensus(context, { backend, machine, isInCluster: () => isInCluster?.(store) ?? true })
  } catch (thrown) {
    await backend.close()
    throw thrown
  }
  const health: Health = new Health(context, consensus, compactAfterMs)
  const store: Store = new StoreEngine({ backend, consensus, clock, log })
  return {
    store,
    replication: replicationOf(consensus, self),
    ready: consensus.poll,
    probeWrite: () => consensus.writer.writeNothing(),
    problems: () => health.problems(),
    measures: () => health.space.measures,
    replacedError: () => backend.replacedError(),
    counters: () => ({
      ...consensus.counters,
      ...consensus.copy.counters,
      snapshotsSent: health.upkeep.snapshotsWritten,
      logBytes: health.upkeep.logBytes,
    }),
  }
}
