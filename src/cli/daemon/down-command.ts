/** Implements `ovl down`. */
import { workloadNames } from "../../agent/workload/record.ts"
import { readIntactRecords } from "../../agent/workload/load-records.ts"
import { StateFiles } from "../../agent/host/state-file.ts"
import { restorable, SavedWorkloads, unsaved } from "../../agent/workload/saved-workloads.ts"
import { lossAfterStop, lossOfLastCopy } from "./last-copy.ts"
import { runDirToRemove } from "./chosen-node.ts"
import { dataDirFile, recordedDataDir, runningDaemon } from "../../agent/host/run-dir.ts"
import type { BaseContext } from "../context.ts"
import { OvlError } from "../../base/errors.ts"
import { requireConsent } from "../consent.ts"
import { announceEnd } from "../ended-objects.ts"
import { requireRoot } from "../preconditions.ts"
import { progressOf } from "../render/progress.ts"
import { localName } from "../../model/workloads/workload-name.ts"

type DownContext = BaseContext & { options: Record<"all" | "yes" | "dry-run", boolean> & { "data-dir": string } }

export async function stopNode(context: DownContext): Promise<void> {
  const { all, yes, "dry-run": dryRun } = context.options
  requireRoot(context.io, "down", "to remove namespaces and interfaces")
  const runDir = runDirToRemove(context)
  // A data directory from a variable or the configuration file belongs to the default node. For another run
  // directory, only `--data-dir` on the command line counts.
  const origin = context.origins["data-dir"]
  const isGiven = runDir === context.settings.runDir ? origin !== "default" : origin === "line"
  const recorded = isGiven ? null : recordedDataDir(runDir)
  const isDeleted = all && !isGiven && recorded === null && runningDaemon(runDir) !== null
  const fault = recorded === "damaged" ? "is damaged" : isDeleted && "was deleted"
  if (fault && all)
    throw new OvlError("state_unreadable", `cannot find the data directory: ${dataDirFile(runDir)} ${fault}`, {
      hint: "repeat this command with the daemon's --data-dir",
    })
  const dataDir = recorded === null || recorded === "damaged" ? context.options["data-dir"] : recorded.path
  const ended = objectsOfNode(runDir)
  if (all) ended.push(`data in ${dataDir}`)
  const loss = all ? await lossOfLastCopy({ runDir, dataDir }) : null
  ended.push(...(loss?.objects ?? []))
  if (loss && !dryRun && !yes) requireConsent(context, { ...loss, objects: ended, option: "--yes" })
  const restarts = all ? [] : workloadsToRestore(dataDir)
  const unsaved = all ? [] : await unsavedWorkloads(runDir, dataDir)
  const hint = "free some disk space while the daemon runs, or repeat the workload's `ovl run` after the next start"
  context.warnOf(
    unsaved.map((name) => ({
      message: `workload ${name} is not saved in ${dataDir}, so it will not come back`,
      hint,
    })),
    { evenIfQuiet: true },
  )
  if (!announceEnd(context, dryRun, ended, { restarts, losses: loss && dryRun ? [loss.reason] : [] })) return
  const lateLoss = all && !loss ? await lossAfterStop({ runDir, dataDir }) : null
  if (lateLoss && !yes) requireConsent(context, { ...lateLoss, option: "--yes" })
  const { cleanUpHost } = await import("../../daemon/cleanup.ts")
  const progress = progressOf(context)
  const warn = (text: string) => context.warn(text, { evenIfQuiet: true })
  const backups = all ? await import("../local-backups/last.ts") : null
  const keepsBackup = await backups?.prepareLastBackup({ runDir, dataDir }, (loss ?? lateLoss) !== null, warn)
  await progress.track(cleanUpHost({ runDir, dataDir, all, keepsBackup, progress: progress.step, warn }))
  const left = await backups?.leftBackupNotice({ runDir, dataDir })
  if (left) warn(left)
  context.writeResult({ dryRun, ends: ended, restarts }, () => "")
}

/** Names of the workloads that the next start of this node starts again. */
function workloadsToRestore(dataDir: string): string[] {
  const restored = restorable(new SavedWorkloads(StateFiles.readOnly(dataDir)).load(), () => undefined)
  return restored.flatMap((record) => (record.status === "running" ? localName(record) : [])).sort()
}

/** Names of the workloads that the next start would lose or leave stopped, despite their restart policy. */
async function unsavedWorkloads(runDir: string, dataDir: string): Promise<string[]> {
  const saved = new SavedWorkloads(StateFiles.readOnly(dataDir)).load()
  const records = [...(await readIntactRecords(runDir, dataDir)).values()]
  return unsaved(records, saved).map(localName)
}

/** Lists the daemon and the workloads of this run directory, whether or not the daemon runs. Changes nothing. */
function objectsOfNode(runDir: string): string[] {
  const pid = runningDaemon(runDir)
  const workloads = workloadNames(runDir).map((name) => `workload ${name}`)
  return [...(pid === null ? [] : [`daemon ${pid}`]), ...workloads]
}
