/** Adds the command that restores the newest local backup to the errors of a host that has lost its cluster's data. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { DATA_FILES } from "../../agent/host/data-files.ts"
import { recordedDataDir, socketPath } from "../../agent/host/run-dir.ts"
import { DEFAULT_DATA_DIR } from "../../base/default-paths.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { backupsDir, listBackups, restoreCommand } from "../../daemon/backup/local-files.ts"
import type { BaseContext } from "../context.ts"
import { readManifest } from "../install/manifest.ts"

/** The errors of a start that a restore can mend. */
const LOSS_CODES = ["data_corrupt", "data_dir_empty", "store_missing", "identity_corrupt", "etcd_prefix_used"]

export function hasClusterData(dataDir: string): boolean {
  return [DATA_FILES.identity, DATA_FILES.store].some(({ path }) => existsSync(join(dataDir, path)))
}

/** Returns the error of a failed start, with the command in its hint if a restore can mend it. */
export async function adviseAfterStart(thrown: unknown, caller: BaseContext, dataDir: string): Promise<unknown> {
  return thrown instanceof OvlError && LOSS_CODES.includes(thrown.code) ? withRestore(thrown, caller, dataDir) : thrown
}

/** Returns `no_daemon` with the command in its hint if only a backup is left of this host's cluster. */
export async function adviseWithoutDaemon(thrown: unknown, caller: BaseContext): Promise<unknown> {
  const { runDir, socket } = caller.settings
  if (!(thrown instanceof OvlError) || thrown.code !== "no_daemon" || socket !== socketPath(runDir)) return thrown
  const recorded = tryOr(null, () => recordedDataDir(runDir))
  const dataDir =
    (recorded !== "damaged" && recorded?.path) ||
    caller.io.env.OVL_DATA_DIR ||
    tryOr(undefined, () => readManifest("")?.dataDir) ||
    DEFAULT_DATA_DIR
  return hasClusterData(dataDir) ? thrown : withRestore(thrown, caller, dataDir)
}

async function withRestore(error: OvlError, caller: BaseContext, dataDir: string): Promise<OvlError> {
  const [newest] = await listBackups(backupsDir(dataDir), caller.now())
  if (!newest) return error
  const command = await restoreCommand(newest, { ...caller.settings, dataDir, hasData: hasClusterData(dataDir) })
  const time = new Date(newest.time).toISOString()
  const advice = `If no other server is left, \`${command}\` restores the backup of ${time}, without later changes`
  return error.reworded({ hint: `${error.hint}. ${advice}` })
}
