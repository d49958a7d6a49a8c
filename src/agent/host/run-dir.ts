/** The run directory: socket, lock, workloads and the host's saved state. It does not survive a reboot. */
import { chmodSync, chownSync, mkdirSync, readFileSync, rmSync } from "node:fs"
import { join, resolve } from "node:path"
import { groupId } from "../../linux/group-id.ts"
import { writeFileAtomic } from "./atomic-files.ts"
import { ensurePrivateDir } from "./identity.ts"

export function socketPath(runDir: string): string {
  return join(runDir, "ovl.sock")
}

export function pidFile(runDir: string): string {
  return join(runDir, "ovl.pid")
}

/** Holds the error with which the clean-up after `ovl leave` has failed. */
export function cleanUpFailureFile(runDir: string): string {
  return join(runDir, "cleanup-failure")
}

/** The host's settings before ovl changed them. */
export function kernelStateFile(runDir: string): string {
  return join(runDir, "kernel.json")
}

/** Holds the path of the daemon's data directory, for `ovl down --all`. */
export function dataDirFile(runDir: string): string {
  return join(runDir, "data-dir")
}

export function recordDataDir(runDir: string, dataDir: string): void {
  writeFileAtomic(dataDirFile(runDir), `${resolve(dataDir)}\n`, 0o600)
}

/** Null where no daemon has recorded it. */
export function recordedDataDir(runDir: string): string | null {
  try {
    return readFileSync(dataDirFile(runDir), "utf8").trimEnd()
  } catch {
    return null
  }
}

/** Creates the directory for root; members of the group `ovl`, if it exists, may pass through to the socket. */
export function prepareRunDir(runDir: string): void {
  ensurePrivateDir(runDir)
  rmSync(cleanUpFailureFile(runDir), { force: true })
  const group = groupId("ovl")
  if (group !== null) {
    chownSync(runDir, 0, group)
    chmodSync(runDir, 0o710)
  }
  mkdirSync(join(runDir, "workloads"), { recursive: true, mode: 0o700 })
}
