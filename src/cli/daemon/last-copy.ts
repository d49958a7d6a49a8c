/** Finds out whether a data directory has the last copy of a cluster, for the commands that delete that directory. */
import { withTimeout } from "../../linux/runtime/system-clock.ts"
import { existsSync } from "node:fs"
import { join } from "node:path"
import { DATA_FILES } from "../../agent/host/data-files.ts"
import { interfaceAddresses } from "../../agent/host/host-facts.ts"
import { type Identity, loadIdentity } from "../../agent/host/identity.ts"
import { runningDaemon, socketPath } from "../../agent/host/run-dir.ts"
import { messageOf, tryOr } from "../../base/errors.ts"
import { type Client, createClient } from "../../client/client.ts"
import type { ClusterContents } from "../../daemon/recovery/stored-contents.ts"
import { ALL_TENANTS } from "../../model/name-rule.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import { hostOf } from "../../transport/address.ts"
import { tryConnection } from "../../transport/try-connection.ts"
import type { Loss } from "../consent.ts"
import { importStore } from "./unpack-directory.ts"

const ANSWER_TIMEOUT_MS = 10_000

export interface Directories {
  runDir: string
  dataDir: string
}

/**
 * Returns what the cluster loses with the data directory. Returns null if another server answers, if the store is in
 * etcd, and for a cluster without other nodes, networks and keys. A store that cannot be read counts as a loss.
 */
export async function lossOfLastCopy(directories: Directories): Promise<Omit<Loss, "option"> | null> {
  const { dataDir } = directories
  if (!existsSync(join(dataDir, DATA_FILES.store.path))) return null
  const effect = "stops the workloads here, and deletes the cluster's data with its networks and keys"
  try {
    const contents = await lastContents(directories)
    if (!contents) return null
    const objects = [
      ...contents.otherNodes.map((name) => `the cluster of node ${name}`),
      ...contents.networks.map((network) => `network ${qualifiedName(network)}`),
      ...(contents.hasKeys ? ["all keys"] : []),
    ]
    const reason = `${dataDir} has the last copy of the cluster: no other server answers`
    return objects.length > 0 ? { reason, objects, effect } : null
  } catch (error) {
    return { reason: `${dataDir} may have the last copy of the cluster: ${messageOf(error)}`, objects: [], effect }
  }
}

/**
 * Stops the daemon of one of several servers, and returns the loss if the others have stopped too. Call it when
 * `lossOfLastCopy` has found none: servers that are deleted at the same time all find each other running.
 */
export async function lossAfterStop(directories: Directories): Promise<Omit<Loss, "option"> | null> {
  const identity = tryOr(null, () => loadIdentity(directories.dataDir))
  if (identity?.role !== "server" || identity.store || identity.servers.length <= 1) return null
  await (await import("../../daemon/cleanup.ts")).stopDaemon(directories.runDir)
  const loss = (await isLastServer(identity)) ? await lossOfLastCopy(directories) : null
  return loss && { ...loss, done: "the daemon was stopped, but nothing was deleted" }
}

/** Resolves to true if no other server accepts a connection. */
export async function isLastServer(identity: Identity): Promise<boolean> {
  const own = new Set(interfaceAddresses().map(({ address }) => address))
  const others = identity.servers.filter((server) => !own.has(hostOf(server)))
  return (await Promise.all(others.map((server) => tryConnection(server)))).every(({ failure }) => failure)
}

async function lastContents({ runDir, dataDir }: Directories): Promise<ClusterContents | null> {
  const identity = loadIdentity(dataDir)
  if (!identity) throw new Error("it has a store without an identity")
  if (identity.role !== "server" || identity.store || identity.supersededBy) return null
  if (runningDaemon(runDir) !== null) {
    const answer = askDaemon(createClient({ socket: socketPath(runDir) }), identity)
    const contents = await withTimeout(answer, ANSWER_TIMEOUT_MS, () => new Error("the daemon does not answer"))
    if (contents !== "other node") return contents
  }
  const stored = await importStore(runDir, dataDir, () => import("../../daemon/recovery/stored-contents.ts"))
  return stored.lastStoredContents(identity, dataDir)
}

async function askDaemon(client: Client, { nodeId }: Identity): Promise<ClusterContents | null | "other node"> {
  const [status, raft, nodes, networks] = await Promise.all([
    client.status(),
    client.raft(),
    client.list("nodes"),
    client.of(ALL_TENANTS).list("networks"),
  ])
  if (status.node.id !== nodeId) return "other node"
  // A server that has just been deleted still counts as alive, so each one is tried.
  const voters = raft.servers.filter(({ id, role, state }) => id !== nodeId && role !== "learner" && state !== "failed")
  const attempts = await Promise.all(voters.map(({ address }) => tryConnection(address)))
  if (attempts.some(({ failure }) => failure === undefined)) return null
  return {
    otherNodes: nodes.flatMap(({ id, name, state }) => (id === nodeId || state === "left" ? [] : name)),
    networks,
    // Without a majority, no read shows that there are no keys.
    hasKeys: raft.servers.length > 1 || (await client.kv.keys("", { limit: 1 })).length > 0,
  }
}
