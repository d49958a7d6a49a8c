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
  routes: recordsPrefix("routes"),
  nodes: recordsPrefix("nodes"),
  tokens: recordsPrefix("tokens"),
  keys: KV_PREFIX,
  instances: recordsPrefix("instances"),
  checks: recordsPrefix("checks"),
  externalNodes: recordsPrefix("externals"),
} as const

type Counts = Record<keyof typeof COUNTED, number>
const KINDS = Object.keys(COUNTED) as (keyof Counts)[]

export interface BackupInfo extends Counts {
  cluster: ClusterRecord
  /** Revision of the store, and the time in milliseconds since the epoch. */
  revision: number
  time: number
  sessions: number
  /** As `BACKUP_SCOPE`, but a backup of version 0.2 has no registry. */
  scope: SnapshotScope
  /** Size before encryption. */
  bytes: number
  members: NodeRecord[]
  /** The servers among them. */
  servers: NodeRecord[]
}

/** Checks the whole content. Errors: `backup_invalid`, also for a snapshot without a cluster. */
export async function inspectContents(chunks: AsyncIterable<Uint8Array>): Promise<BackupInfo> {
  const counts = Object.fromEntries(KINDS.map((kind) => [kind, 0])) as Counts
  const members: NodeRecord[] = []
  let cluster: ClusterRecord | null = null
  const count = (entry: Entry) => {
    if (entry.key === CLUSTER_KEY) cluster = decode<ClusterRecord>(entry)
    for (const kind of KINDS) if (entry.key.startsWith(COUNTED[kind])) counts[kind]++
    if (!entry.key.startsWith(recordsPrefix("nodes"))) return
    const node = decode<NodeRecord>(entry)
    if (node.state === "member") members.push(node)
  }
  const { revision, time, sessions, bytes, scope: held } = await inspectSnapshot(chunks, count)
  const areas = BACKUP_SCOPE.areas.filter((area) => area !== REGISTRY_PREFIX || held.areas.includes(area))
  const servers = members.filter(({ role }) => role === "server")
  if (cluster === null || servers.length === 0) throw backupInvalid("it contains no cluster")
  return { ...counts, cluster, revision, time, sessions, bytes, members, servers, scope: { ...BACKUP_SCOPE, areas } }
}

/** JSON form of a backup's content. */
export function backupDocument(info: BackupInfo): object {
  const { cluster, revision, time, sessions, bytes } = info
  const counts = Object.fromEntries(KINDS.map((kind) => [kind, info[kind]]))
  return { cluster: cluster.id, revision, time: new Date(time).toISOString(), ...counts, sessions, bytes }
}
