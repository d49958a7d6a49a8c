/** What a backup contains: a snapshot file of the store with ovl's own records too, and how much of each kind. */
import { ALIVE_PREFIX, CLUSTER_KEY, KV_PREFIX, OVL_PREFIX } from "../model/keys.ts"
import type { ClusterRecord } from "../cluster/context.ts"
import { decode } from "../cluster/records.ts"
import type { NodeRecord } from "../model/node.ts"
import { inspectSnapshot } from "../store/snapshot/check.ts"
import type { Entry, SnapshotScope } from "../store/store.ts"
import { backupInvalid } from "./age-header.ts"
import { REGISTRY_PREFIX } from "../model/registry/keys.ts"
import { recordsPrefix } from "../model/resources.ts"

/** Everything but the leases of the nodes, which are granted again. */
export const BACKUP_SCOPE: SnapshotScope = { areas: [KV_PREFIX, OVL_PREFIX, REGISTRY_PREFIX], except: [ALIVE_PREFIX] }

const COUNTED = {
  networks: recordsPrefix("networks"),
  endpoints: recordsPrefix("endpoints"),
  services: recordsPrefix("services"),
  rules: recordsPrefix("rules"),
  nodes: recordsPrefix("nodes"),
  tokens: recordsPrefix("tokens"),
  keys: KV_PREFIX,
} as const

export interface BackupInfo extends Record<keyof typeof COUNTED, number> {
  cluster: ClusterRecord
  /** Revision of the store, and the time in milliseconds since the epoch. */
  revision: number
  time: number
  sessions: number
  /** As `BACKUP_SCOPE`, but a backup of version 0.2 has no registry. */
  scope: SnapshotScope
  /** Size before encryption. */
  bytes: number
  /** The servers that were members. */
  servers: NodeRecord[]
}

/** Checks the whole content. Errors: `backup_invalid`, also for a snapshot without a cluster. */
export async function inspectContents(chunks: AsyncIterable<Uint8Array>): Promise<BackupInfo> {
  const counts = { networks: 0, endpoints: 0, services: 0, rules: 0, nodes: 0, tokens: 0, keys: 0 }
  const servers: NodeRecord[] = []
  let cluster: ClusterRecord | null = null
  const count = (entry: Entry) => {
    if (entry.key === CLUSTER_KEY) cluster = decode<ClusterRecord>(entry)
    for (const [kind, prefix] of Object.entries(COUNTED))
      if (entry.key.startsWith(prefix)) counts[kind as keyof typeof counts]++
    if (!entry.key.startsWith(recordsPrefix("nodes"))) return
    const node = decode<NodeRecord>(entry)
    if (node.role === "server" && node.state === "member") servers.push(node)
  }
  const { revision, time, sessions, bytes, scope: held } = await inspectSnapshot(chunks, count)
  const areas = BACKUP_SCOPE.areas.filter((area) => area !== REGISTRY_PREFIX || held.areas.includes(area))
  if (cluster === null || servers.length === 0) throw backupInvalid("it contains no cluster")
  return { ...counts, cluster, revision, time, sessions, bytes, servers, scope: { ...BACKUP_SCOPE, areas } }
}

/** JSON form of a backup's content. */
export function backupDocument(info: BackupInfo): object {
  const { cluster, revision, time, networks, endpoints, services, rules, nodes, tokens, keys, sessions, bytes } = info
  const counts = { networks, endpoints, services, rules, nodes, tokens, keys, sessions, bytes }
  return { cluster: cluster.id, revision, time: new Date(time).toISOString(), ...counts }
}
