/**
 * Finds the namespaces of an ordinary user's labs. They have no file on the machine, which another user could create
 * first. The keeper's record is on their own tmpfs, and is read through /proc/PID/root of a process in them, which the
 * kernel opens only to that user and to root (proc_pid_root(5)).
 */
import { existsSync, readFileSync, readlinkSync, statSync } from "node:fs"
import * as z from "zod"
import { tryOr } from "../../base/errors.ts"
import { listPids } from "../../linux/process/descriptors.ts"

export const KEEPER_DIR = "/var/lib/ovl-lab/.keeper"
export const RECORD_FILE = `${KEEPER_DIR}/record.json`
/** This file exists while commands may enter. Each running command has a shared flock(2) on it. */
export const ENTRY_FILE = `${KEEPER_DIR}/entry`

const recordSchema = z.object({
  /** The pids of the keeper and of its guard. Commands enter the guard's namespaces. */
  keeper: z.int(),
  guard: z.int(),
  /** The labs' user namespace and the machine's network namespace, as `namespaceOf` names them. */
  userNamespace: z.string(),
  machineNetwork: z.string(),
})
export type KeeperRecord = z.infer<typeof recordSchema>

/** Returns whether this process runs in the namespaces of an ordinary user's labs, or on a host of such a lab. */
export function isUserLab(): boolean {
  return existsSync(RECORD_FILE)
}

/** Returns the record that a process sees, or null if the process is not in a user's labs. */
export function recordOf(pid: number): KeeperRecord | null {
  const path = `/proc/${pid}/root${RECORD_FILE}`
  return existsSync(path) ? tryOr(null, () => recordSchema.parse(JSON.parse(readFileSync(path, "utf8")))) : null
}

/** Returns a text such as `net:[4026531840]`, or null if the process has ended or is another user's. */
export function namespaceOf(pid: number, kind: "user" | "net" | "mnt"): string | null {
  return tryOr(null, () => readlinkSync(`/proc/${pid}/ns/${kind}`))
}

export function ownProcesses(): number[] {
  const uid = process.geteuid?.()
  return listPids().filter((pid) => tryOr(false, () => statSync(`/proc/${pid}`).uid === uid))
}

/**
 * Returns the records that this user's processes see, including those of killed keepers. Labs that were started in
 * another network namespace, such as a container's, belong to another machine and are left out.
 */
export function findRecords(): KeeperRecord[] {
  const network = namespaceOf(process.pid, "net")
  const records = ownProcesses()
    .flatMap((pid) => recordOf(pid) ?? [])
    .filter((record) => record.machineNetwork === network)
  return [...new Map(records.map((record) => [record.userNamespace, record])).values()]
}

export function isAlive({ keeper, guard }: KeeperRecord): boolean {
  return [keeper, guard].every((pid) => recordOf(pid)?.keeper === keeper)
}

/** Returns the path by which a process outside reaches the root directory of the labs' mount namespace. */
export function rootOf({ guard }: KeeperRecord): string {
  return `/proc/${guard}/root`
}

export function isOpen(record: KeeperRecord): boolean {
  return isAlive(record) && existsSync(rootOf(record) + ENTRY_FILE)
}
