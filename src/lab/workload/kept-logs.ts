/** Carries the log of a workload over to the one that replaces it, also on another node or after an interrupted `up`. */
import { appendFileSync, copyFileSync, existsSync, mkdirSync, rmSync } from "node:fs"
import { dirname, join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { localName } from "../../model/workload-name.ts"
import { pathInsideHost } from "../host/daemon.ts"
import { HOST_RUN_DIR, type LabPaths } from "../paths.ts"
import { ownName } from "../tenants.ts"
import type { LabWorkload } from "../topology.ts"

/** Begins the lines that `lab up` writes to a workload's log. */
export const LAB_LOG_PREFIX = "ovl lab: "

/** The daemon appends to the log that it finds there. */
function logOnHost(paths: LabPaths, workload: LabWorkload, host: string): string {
  const name = localName({ ...workload, name: ownName(workload) })
  return pathInsideHost(paths, host, `${HOST_RUN_DIR}/workloads/${name}.log`)
}

/** Call before the workload is removed from `host`. */
export function keepLog(paths: LabPaths, workload: LabWorkload, host: string): void {
  const log = tryOr(null, () => logOnHost(paths, workload, host))
  if (log === null || !existsSync(log)) return
  const kept = join(paths.keptLogsDir, workload.name)
  mkdirSync(paths.keptLogsDir, { recursive: true })
  copyFileSync(log, kept)
  appendFileSync(kept, `${LAB_LOG_PREFIX}replaced at ${new Date().toISOString()}\n`)
}

/** Runs `start` with the kept log in place. */
export async function withKeptLog(paths: LabPaths, workload: LabWorkload, start: () => Promise<void>): Promise<void> {
  const kept = join(paths.keptLogsDir, workload.name)
  if (existsSync(kept)) {
    const log = logOnHost(paths, workload, workload.host)
    mkdirSync(dirname(log), { recursive: true, mode: 0o700 })
    copyFileSync(kept, log)
  }
  await start()
  rmSync(kept, { force: true })
}
