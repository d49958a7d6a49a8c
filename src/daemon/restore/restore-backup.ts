/**
 * Restores a backup into an empty data directory. The store is built in a temporary sibling directory and renamed when
 * it is complete. `bootstrap` then finds a cluster without a node's identity and continues as its server. An
 * interrupted restore is started again from the beginning.
 */
import { tryConnection } from "../../transport/try-connection.ts"
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { lifetimeOf } from "../../agent/host/data-files.ts"
import type { StoreChoice } from "../../agent/host/etcd-store.ts"
import { asLastBackup, type BackupInfo, inspectContents } from "../../backup/contents.ts"
import { sortedBy } from "../../base/sort.ts"
import { recordBackup } from "../../cluster/backups/last-backup.ts"
import type { Secret } from "../../backup/keys.ts"
import { backupProblems } from "../../backup/usability.ts"
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Random } from "../../base/random.ts"
import { KV_PREFIX } from "../../model/store/keys.ts"
import { foldName } from "../../model/names.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { etcdUrl } from "../../model/store/store-url.ts"
import { openEmbeddedStore } from "../../store/open.ts"
import type { Replication } from "../../store/replication.ts"
import { withHigherRevision } from "../../store/snapshot/header.ts"
import type { Store } from "../../store/store.ts"
import { type EndedAccess, nodesToRemove, requireChoice, reviewRestoredAccess } from "./restored-access.ts"
import { type AdjustOptions, adjustRestoredCluster } from "./restored-cluster.ts"

/** The directory in which the restored store is built. It exists until the node has its identity. */
const UNFINISHED = "restore.part"
/**
 * Whether a data directory with this entry still counts as empty. That holds for `lost+found` and for files that
 * describe the host, so a server that moves to another store keeps its workloads' restart policies.
 */
const isIgnored = (entry: string) => entry === "lost+found" || (lifetimeOf(entry) ?? "cluster") !== "cluster"
/**
 * The restored revision is raised by this number, plus one for each millisecond of the backup's age, to exceed the
 * revisions that the lost cluster made after the backup.
 */
const REVISIONS_AHEAD_MIN = 1_000_000

export interface RestoreRequest extends EndedAccess {
  file: Blob
  secret: Secret
  /** Whether the file is a local backup of this data directory. */
  isLocal?: boolean
  /** Whether the data directory's present identity and store are set aside first. */
  replaces?: boolean
}

export interface RestoreOptions extends RestoreRequest, Pick<AdjustOptions, "kernel"> {
  dataDir: string
  store?: StoreChoice
  /** Name of the server in the backup that this node continues as; null: see `chooseServer`. */
  name: string | null
  /** The host's name. */
  defaultName: string
  /** This node's VTEP address. */
  address: string
  clock: Clock
  random: Random
  log: Log
}

/** Throws `data_not_empty` (conflict) unless the data directory is empty or holds only an unfinished restore. */
export function requireEmptyDataDir(dataDir: string): void {
  const entries = existsSync(dataDir) ? readdirSync(dataDir).filter((name) => !isIgnored(name)) : []
  // A store next to an unfinished restore was written by that restore.
  const isUnfinished = entries.includes(UNFINISHED) && !entries.includes("node.json")
  const others = entries.filter((name) => !isUnfinished || (name !== UNFINISHED && name !== "store"))
  if (others.length === 0) return
  throw new OvlError("data_not_empty", `cannot restore: ${dataDir} is not empty: it has ${others.sort()[0]}`, {
    hint: others.includes("node.json")
      ? "it belongs to a node: start without --restore to resume, or add --replace to set its data aside"
      : "choose another --data-dir",
  })
}

/** Decrypts and verifies the backup. Errors: passphrase_wrong, backup_invalid. */
export async function readBackup({ file, secret }: RestoreRequest) {
  // The ciphers are loaded only here, because they would slow down every start of the daemon.
  const { openBackup } = await import("../../backup/encryption.ts")
  const content = await openBackup(file, secret)
  return { content, info: await inspectContents(content()) }
}

/**
 * Returns the server that this node continues as, and the nodes to remove. Changes nothing. Errors: cluster_running,
 * node_not_found, node_is_self, restore_choice_missing.
 */
export async function checkRestore(info: BackupInfo, options: EndedAccess & ServerChoice & { clock: Clock }) {
  const self = chooseServer(info.servers, options)
  const removed = nodesToRemove(info.nodesInCluster, self, options.removeNodes)
  await requireNoServerRuns(info.servers, options)
  const returning = info.nodesInCluster.filter((node) => node !== self && !removed.includes(node))
  if (options.tokens === undefined) requireChoice(info, returning, options.clock.now())
  return { self, removed }
}

/**
 * Leaves a store in the data directory, with this node as the only server. Call `finishRestore` when the node has its
 * identity. Errors: data_not_empty, those of `readBackup` and `checkRestore`, and the store's.
 */
export async function restoreBackup(options: RestoreOptions): Promise<void> {
  const { dataDir, tokens, clock, random, log } = options
  requireEmptyDataDir(dataDir)
  const { content, info } = await readBackup(options)
  for (const { code, message, hint } of backupProblems(info, clock.now())) log.warn(message, { code, hint })
  const { self, removed } = await checkRestore(info, options)
  const building = join(dataDir, UNFINISHED)
  rmSync(building, { recursive: true, force: true })
  mkdirSync(building, { mode: 0o700 })
  rmSync(join(dataDir, "store"), { recursive: true, force: true })
  const { store, replication } = await openEmptyStore({ ...options, dataDir: building }, info.cluster.id, self.id)
  try {
    await importContent(store, content(), { info, now: clock.now() })
    await adjustRestoredCluster(store, { ...options, self, now: clock.now() })
    // Record the restored backup as the cluster's last backup: a backup does not contain its own record.
    if (!options.isLocal) await recordBackup(store, asLastBackup(info))
    const opened = { store, replication, clock, random, log, self: self.id }
    await reviewRestoredAccess({ ...opened, revokeTokens: tokens !== "keep", removed, backupTime: info.time })
  } finally {
    await store.close()
  }
  renameSync(join(building, "store"), join(dataDir, "store"))
  const createdAt = new Date(info.time).toISOString()
  log.warn("restored a backup; changes after it are lost, except endpoints that clients still have", {
    cluster: info.cluster.id,
    made: createdAt,
    server: self.name,
    networks: info.networks,
    endpoints: info.endpoints,
  })
  log.info("nodes follow this server only if `ovl authority rotate` has not run since the backup", {
    authority: info.authority,
  })
  const others = info.servers.filter((server) => server !== self && !removed.includes(server)).map(({ name }) => name)
  if (others.length > 0)
    log.warn(
      "the other servers must join again: delete node.json and store in their data directories, then ovl join --server",
      {
        servers: others.join(", "),
      },
    )
}

/**
 * Opens the empty store to restore into. In etcd, an earlier state of the same cluster is replaced. Errors:
 * etcd_prefix_used, cluster_running (conflict).
 */
async function openEmptyStore(
  options: RestoreOptions,
  clusterId: string,
  self: string,
): Promise<{ store: Store; replication: Replication }> {
  const url = etcdUrl(options.store?.url)
  if (url === null) return openEmbeddedStore({ ...options, dir: options.dataDir, self, joined: false })
  const { claimStore } = await import("../../agent/host/etcd-store.ts")
  return claimStore(url, options, { clusterId, self }, "replace").catch((error) => {
    rmSync(options.dataDir, { recursive: true })
    throw error
  })
}

/** Marks the restore as complete: the data directory now belongs to a node. */
export function finishRestore(dataDir: string): void {
  rmSync(join(dataDir, UNFINISHED), { recursive: true, force: true })
}

async function importContent(
  store: Store,
  content: AsyncIterable<Uint8Array>,
  { info, now }: { info: BackupInfo; now: number },
): Promise<void> {
  // Write a placeholder key first: if the KV area had a key before the import, restored keys get the revision of the
  // restore. Clients of the Consul-compatible API then read again, instead of waiting for an index that the lost
  // cluster had reached.
  const key = `${KV_PREFIX}restore`
  await store.transact({ operations: [{ op: "put", key, value: new Uint8Array() }] })
  const ahead = REVISIONS_AHEAD_MIN + Math.max(0, Math.floor(now - info.time))
  await store.importSnapshot(withHigherRevision(content, ahead), info.scope)
}

export interface ServerChoice {
  /** The name given with `--name`, or null. */
  name: string | null
  /** The host's name. */
  defaultName: string
  address: string
}

/**
 * Chooses which server of a backup this node continues as: the server with the requested name, else the server with
 * this host's address or name, else the first by name. Errors: `node_not_found` if no server has the requested name.
 */
function chooseServer(servers: readonly NodeRecord[], { name, defaultName, address }: ServerChoice): NodeRecord {
  const sorted = sortedBy(servers, ({ name }) => name)
  const named = (wanted: string) => sorted.find((server) => foldName(server.name) === foldName(wanted))
  if (name === null) return sorted.find((server) => server.address === address) ?? named(defaultName) ?? sorted[0]!
  const found = named(name)
  if (found) return found
  throw new OvlError("node_not_found", `cannot restore as ${name}: the backup has no server of that name`, {
    hint: `leave out --name, or use one of: ${sorted.map((server) => server.name).join(", ")}`,
  })
}

const CONNECT_TIMEOUT_MS = 1_000

/**
 * Refuses a restore while a server of the cluster runs: clients could follow either of the two clusters. Errors:
 * `cluster_running` (conflict).
 */
async function requireNoServerRuns(servers: readonly NodeRecord[], { address }: { address: string }): Promise<void> {
  // Skip this host's own address, where no ovl server listens yet.
  const others = servers.filter((server) => server.peerAddress !== null && server.address !== address)
  const answers = await Promise.all(others.map((server) => tryConnection(server.peerAddress!, CONNECT_TIMEOUT_MS)))
  const running = others.find((_, index) => !answers[index]!.failure)
  if (!running) return
  throw new OvlError(
    "cluster_running",
    `cannot restore: server ${running.name} of this cluster answers at ${running.peerAddress}`,
    {
      hint: `to keep that server's data, run \`ovl raft recover\` on it, then join this host; to restore the backup, stop that server's daemon first`,
    },
  )
}
