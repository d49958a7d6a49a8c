/** Prepares a restore on a host that may still have a daemon, a service and data: `--replace`, or a local backup. */
import { existsSync, mkdirSync, renameSync } from "node:fs"
import { basename, join, resolve } from "node:path"
import { DATA_FILES } from "../../agent/host/data-files.ts"
import { defaultNodeName, interfaceAddresses } from "../../agent/host/host-facts.ts"
import { loadIdentity } from "../../agent/host/identity.ts"
import { DEFAULT_DATA_DIR } from "../../base/default-paths.ts"
import { tryOr } from "../../base/errors.ts"
import { backupsDir, isOfCluster, listBackups } from "../../daemon/backup/local-files.ts"
import { stopDaemon } from "../../daemon/cleanup.ts"
import {
  checkRestore,
  readBackup,
  requireEmptyDataDir,
  type RestoreRequest,
} from "../../daemon/restore/restore-backup.ts"
import { hasService, UNIT_NAME } from "../../linux/host/installed-service.ts"
import { systemClock as clock } from "../../linux/runtime/system-clock.ts"
import type { BaseContext } from "../context.ts"
import type { DaemonValues } from "../daemon/options.ts"
import { readManifest } from "../install/manifest.ts"
import { runsInUnit, systemdOf } from "../install/systemd.ts"
import { hasClusterData } from "./advice.ts"

export interface PreparedRestore {
  /** The address of the backup's server, if this host still has it. */
  address: string | undefined
  /** Starts the installed service and resolves to an exit status; null if the daemon stays in the foreground. */
  startService: (() => Promise<number>) | null
}

/**
 * Checks the restore, and only then stops the daemon and sets the present data aside. Without `--replace`, that is
 * done only to the lone server of another cluster, such as one that the service has founded beside the backup. Errors:
 * data_not_empty, daemon_unstoppable, and those of `checkRestore`.
 */
export async function prepareRestore(
  context: BaseContext,
  restore: RestoreRequest,
  { "data-dir": dataDir, name, advertise }: DaemonValues,
): Promise<PreparedRestore> {
  const { info } = await readBackup(restore)
  const present = tryOr(null, () => loadIdentity(dataDir))
  const isOfOther = present !== null && present.clusterId !== info.cluster.id
  const replaces = restore.replaces || (isOfOther && present.role === "server" && present.servers.length <= 1)
  if (!replaces) requireEmptyDataDir(dataDir)
  const own = new Set(interfaceAddresses().map(({ address }) => address))
  const address = info.servers.find((server) => own.has(server.address))?.address
  const host = { name: name ?? null, defaultName: defaultNodeName(), address: advertise ?? address ?? "", clock }
  await checkRestore(info, { ...restore, ...host })
  const systemd = systemdOf(context.io)
  const isOfService =
    hasService() && !runsInUnit() && (readManifest("")?.dataDir ?? DEFAULT_DATA_DIR) === resolve(dataDir)
  if (isOfService) await systemd.call("systemctl", "stop", UNIT_NAME)
  if (replaces && hasClusterData(dataDir)) {
    await stopDaemon(context.settings.runDir)
    const folder = await setAside(dataDir, isOfOther ? present.clusterId : null)
    context.notice(`the present data was moved to ${folder}; delete it when the restored cluster works`)
  }
  const startService = async () => {
    await systemd.call("systemctl", "--quiet", "reset-failed", UNIT_NAME)
    const status = await systemd.call("systemctl", "start", UNIT_NAME)
    if (status === 0) context.notice("the cluster is restored, and the service runs it")
    return status
  }
  // At a new address the daemon has to stay, because only the start that restores announces that address.
  return { address, startService: isOfService && address !== undefined ? startService : null }
}

/** Moves the node's identity and store, and the backups of the cluster `other`, into a new folder. Returns its path. */
async function setAside(dataDir: string, other: string | null): Promise<string> {
  const folder = resolve(dataDir, DATA_FILES.replaced.path, new Date(clock.now()).toISOString().replaceAll(":", ""))
  mkdirSync(folder, { recursive: true, mode: 0o700 })
  const files = Object.values(DATA_FILES).flatMap(({ path, lifetime }) =>
    lifetime === "cluster" ? join(dataDir, path) : [],
  )
  const backups = (await listBackups(backupsDir(dataDir), clock.now())).filter(
    (each) => other && isOfCluster(each, other),
  )
  for (const path of [...files.filter(existsSync), ...backups.map(({ path }) => path)])
    renameSync(path, join(folder, basename(path)))
  return folder
}
