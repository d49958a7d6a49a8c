/**
 * Records outside the data directory that the installed service has a cluster there. Without the record, a boot at
 * which the data disk is not mounted would found a new, empty cluster.
 */
import { existsSync, mkdirSync, rmSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import { readTextIfExists, writeFileAtomic } from "../../linux/files/atomic-files.ts"
import { DATA_FILES } from "./data-files.ts"

export const SERVICE_CLUSTER_PATH = "/etc/ovl/cluster.json"

const recordSchema = z.object({ dataDir: z.string(), clusterId: z.string() })

/** Records that the installed service has this cluster in `dataDir`. Throws the system's error. */
export function recordServiceCluster(dataDir: string, clusterId: string, path = SERVICE_CLUSTER_PATH): void {
  if (recordedCluster(dataDir, path) === clusterId) return
  mkdirSync(dirname(path), { recursive: true })
  writeFileAtomic(path, `${JSON.stringify({ dataDir: resolve(dataDir), clusterId }, null, 2)}\n`, 0o644)
}

/**
 * Removes the record of the service's cluster, unless it names another data directory. Call when the node's data or the
 * service is removed on purpose.
 */
export function forgetServiceCluster(dataDir: string, path = SERVICE_CLUSTER_PATH): void {
  if (recordedCluster(dataDir, path) !== null) rmSync(path, { force: true })
}

/**
 * Refuses to create a new cluster in an empty data directory where the service had a cluster. Call before `serve`
 * starts. Errors: `data_dir_empty` (conflict), after which systemd repeats the start.
 */
export function refuseSecondFounding(dataDir: string, path = SERVICE_CLUSTER_PATH): void {
  const clusterId = recordedCluster(dataDir, path)
  // A store without an identity also counts as data: the start continues that store's cluster.
  const hasData = [DATA_FILES.identity, DATA_FILES.store].some((file) => existsSync(join(dataDir, file.path)))
  if (clusterId === null || hasData) return
  throw new OvlError(
    "data_dir_empty",
    `cannot start: ${dataDir} has no data, although this host's service had the cluster ${clusterId} there`,
    {
      hint: `mount its disk. If the data is lost, join the other servers again, or use \`ovl serve --restore FILE\`; \`rm ${path}\` allows a new, empty cluster`,
    },
  )
}

/** Returns the cluster that the service has had in `dataDir`, or null. */
export function recordedCluster(dataDir: string, path = SERVICE_CLUSTER_PATH): string | null {
  const record = parseJson(recordSchema, readTextIfExists(path) ?? "")
  return record?.dataDir === resolve(dataDir) ? record.clusterId : null
}
