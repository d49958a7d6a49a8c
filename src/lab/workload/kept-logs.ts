/**
 * Carries the log of a workload over to the one that replaces it, also on another node or after an interrupted `up`.
 */
import { appendFileSync, copyFileSync, existsSync, mkdirSync, readFileSync, rmSync } from "node:fs"
import { dirname, join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { localName } from "../../model/workloads/workload-name.ts"
import { pathInsideHost } from "../host/daemon.ts"
import { HOST_RUN_DIR, type LabPaths } from "../paths.ts"
import { ownName } from "../tenants.ts"
import type { LabWorkload } from "../topology.ts"

/** The prefix of the lines that `lab up` writes to a workload's log. */
export const LAB_LOG_PREFIX = "ovl lab: "

/** Returns the path of the workload's log on a host. The daemon appends to a log that already exists there. */
function logOnHost(paths: LabPaths, workload: LabWorkload, host: string): string {
  const name = localName({ ...workload, name: ownName(workload) })
  return pathInsideHost(paths, host, `${HOST_RUN_DIR}/workloads/${name}.log`)
}

/** Saves a copy of the workload's log for its replacement. Call it before the workload is removed from `host`. */
export function keepLog(paths: LabPaths, workload: LabWorkload, host: string, event = "replaced"): void {
  const log = tryOr(null, () => logOnHost(paths, workload, host))
  if (log === null || !existsSync(log)) return
  const kept = join(paths.keptLogsDir, workload.name)
  mkdirSync(paths.keptLogsDir, { recursive: true })
  copyFileSync(log, kept)
  appendFileSync(kept, `${LAB_LOG_PREFIX}${event} at ${new Date().toISOString()}\n`)
}

/** Yields the saved log of a workload, or its last `tail` lines. */
export async function* readKeptLog(paths: LabPaths, name: string, tail = Infinity): AsyncGenerator<Uint8Array> {
  const lines = tryOr("", () => readFileSync(join(paths.keptLogsDir, name), "latin1")).split(/(?<=\n)/)
  yield Buffer.from(lines.slice(Math.max(lines.length - tail, 0)).join(""), "latin1")
}

/** Puts the saved log of the replaced workload in place, runs `start`, and deletes the saved copy. */
export async function withKeptLog<T>(paths: LabPaths, workload: LabWorkload, start: () => Promise<T>): Promise<T> {
  const kept = join(paths.keptLogsDir, workload.name)
  if (existsSync(kept)) {
    const log = logOnHost(paths, workload, workload.host)
    mkdirSync(dirname(log), { recursive: true, mode: 0o700 })
    copyFileSync(kept, log)
  }
  const result = await start()
  rmSync(kept, { force: true })
  return result
}
