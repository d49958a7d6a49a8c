/**
 * Decides whether the path of a program that an earlier installation copied is still in use. Such a path is kept as a
 * link.
 */
import { listPids } from "../../linux/process/descriptors.ts"
import { readdirSync, readlinkSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { readTextOrEmpty } from "../../linux/files/atomic-files.ts"
import { UNIT_PATH } from "../../linux/host/installed-service.ts"

export interface ProgramUsers {
  root: string
  /** Whether the installation keeps the systemd unit because the administrator has changed it. */
  keepsUnit: boolean
  /** Pid of a daemon that the installation restarts. */
  restartedDaemon: number | null
}

export function isStillUsed(program: string, { root, keepsUnit, restartedDaemon }: ProgramUsers): boolean {
  const dropIns = tryOr([], () => readdirSync(join(root, `${UNIT_PATH}.d`))).map((name) => `${UNIT_PATH}.d/${name}`)
  const namesProgram = (path: string) => readTextOrEmpty(join(root, path)).includes(program)
  if ([...dropIns, ...(keepsUnit ? [UNIT_PATH] : [])].some(namesProgram)) return true
  // A workload's supervisor executes the ovl program at its own path again whenever it restarts the workload's command.
  return root === "" && processesOf(program).some((pid) => pid !== process.pid && pid !== restartedDaemon)
}

/** Returns the pids that run `program`, including a version of it that has since been replaced (proc_pid_exe(5)). */
function processesOf(program: string): number[] {
  return listPids().filter((pid) =>
    [program, `${program} (deleted)`].includes(tryOr("", () => readlinkSync(`/proc/${pid}/exe`))),
  )
}
