/** Connects `RecoveryWatch` and `RecoveryCalls` to the embedded store and the identity of a server. */
import { changeIdentity, clusterIdentity, type Identity } from "../../agent/host/identity.ts"
import type { Clock } from "../../base/clock.ts"
import type { Log } from "../../base/log.ts"
import type { ClusterRecord } from "../../cluster/context.ts"
import { nodeRecords } from "../../cluster/nodes/node-records.ts"
import { read, recordByIndex } from "../../cluster/records.ts"
import { CLUSTER_KEY, nodeNameKey } from "../../model/store/keys.ts"
import type { EmbeddedStore } from "../../store/open.ts"
import type { Store } from "../../store/store.ts"
import { hostOf } from "../../transport/address.ts"
import { RecoveryCalls, type RecoveryCallsOptions } from "./recovery-calls.ts"
import { RecoveryWatch } from "./recovery-watch.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { RecoveryHistory } from "../../model/store/recovery.ts"
import { HistoryRefusal } from "../../transport/session/session-errors.ts"
import { claimedIdentity, connectTls } from "../../transport/tls/connect-tls.ts"

export interface WatchStoreOptions {
  identity: Identity
  dataDir: string
  embedded: Pick<EmbeddedStore, "store" | "replication">
  clock: Clock
  log: Log
}

export function watchRecoveries({ identity, dataDir, embedded, clock, log }: WatchStoreOptions): RecoveryWatch {
  const { store, replication } = embedded
  return new RecoveryWatch({
    self: identity,
    recorded: () => recordOf(store)?.recoveries ?? [],
    addressOf: (id) => nodeRecords(store).get(id)?.peerAddress ?? null,
    hasNode: (name) => {
      const node = recordByIndex(store, "nodes", nodeNameKey(name))
      return node !== undefined && takesPart(node)
    },
    isVoter: (id) => replication.status().members.some(({ nodeId, voter }) => nodeId === id && voter),
    hasLeader: () => replication.status().leader !== null,
    save: (supersededBy) => void changeIdentity(dataDir, identity, { supersededBy }),
    clock,
    log,
  })
}

export function callAfterRecoveries(
  store: Store,
  identity: Identity,
  options: Omit<RecoveryCallsOptions, "formerServers" | "hasNodeAt">,
): RecoveryCalls {
  return new RecoveryCalls({
    ...options,
    claimedAt: (address) => claimedIdentity(address, identity.certPem, options.clock),
    greetWithRetiredKey: (address, nodeId) => greetWithRetiredKey(identity, options.watch, { address, nodeId }),
    formerServers: () => recordOf(store)?.formerServers ?? [],
    hasNodeAt: (address) =>
      nodeRecords(store)
        .values()
        .some((node) => takesPart(node) && node.address === hostOf(address)),
  })
}

async function greetWithRetiredKey(
  identity: Identity,
  watch: RecoveryWatch,
  server: { address: string; nodeId: string },
): Promise<RecoveryHistory | null> {
  if (!identity.retiredKey) return null
  const { certPem: cert, keyPem: key, caPem: ca } = identity.retiredKey
  // The replaced authority's key may be stolen, so the answer must not reach `watch.met`, which can stop this server.
  const witness = { recoveries: () => watch.recoveries(), hasLeader: () => watch.hasLeader(), met: () => {} }
  const expect = clusterIdentity(identity, { witness })
  try {
    const connection = await connectTls({ ...server, credentials: { cert, key, ca }, expect })
    connection.close()
    return null
  } catch (error) {
    return error instanceof HistoryRefusal ? error.history : null
  }
}

/** After a restore, the former servers keep their records without a peer address, and take no part until they join. */
function takesPart({ state, role, peerAddress }: NodeRecord): boolean {
  return state === "member" && (role === "client" || peerAddress !== null)
}

/** Returns the cluster record; undefined on a server that has just joined, whose store is still empty. */
function recordOf(store: Store): ClusterRecord | undefined {
  return read<ClusterRecord>(store, CLUSTER_KEY)
}
