/** Ends the namespaces of a user's labs. Their files, mounts and links disappear with the last process in them. */
import { unlinkSync } from "node:fs"
import { nullOnErrno } from "../../linux/errno.ts"
import { closeAfter, O_RDONLY, open, tryLock } from "../../linux/libc.ts"
import { kill, SIGKILL } from "../../linux/process/process.ts"
import { POLL_MS, STOP_TIMEOUT_MS } from "../limits.ts"
import { listLabNames } from "../paths.ts"
import { ENTRY_FILE, type KeeperRecord, namespaceOf, ownProcesses, recordOf } from "./keeper-record.ts"

/** Ends the namespaces of this process if they have no lab and no running command. Returns whether it has done so. */
export function endIfUnused(): boolean {
  if (listLabNames().length > 0) return false
  const entry = nullOnErrno(["ENOENT"], () => open(ENTRY_FILE, O_RDONLY))
  if (entry === null) return false
  return closeAfter(entry, () => {
    if (!tryLock(entry) || listLabNames().length > 0) return false
    endUserLabs()
    return true
  })
}

/** Kills all other processes in the namespaces of this process. Only the first caller does, so that it survives. */
export function endUserLabs(): void {
  const record = recordOf(process.pid)
  const isFirst = nullOnErrno(["ENOENT"], () => unlinkSync(ENTRY_FILE)) !== null
  if (record && isFirst) killMembers(record)
}

/**
 * Kills the processes in the record's namespaces, except this process, and waits for their end. A process that hangs in
 * the kernel causes only a warning, because it does not hinder labs in new namespaces.
 */
export function killMembers(record: KeeperRecord): void {
  for (const until = performance.now() + STOP_TIMEOUT_MS; ; Bun.sleepSync(POLL_MS)) {
    const members = membersOf(record).filter((pid) => pid !== process.pid)
    if (members.length === 0) return
    for (const pid of members) kill(pid, SIGKILL)
    if (performance.now() >= until) {
      process.stderr.write(`warning: processes of your labs did not exit: pid ${members.join(", ")}\n`)
      return
    }
  }
}

/**
 * Returns the processes that see the record or are in its user namespace: a process may have changed either. The
 * namespace counts only while some process sees the record, because the kernel reuses the number of an ended namespace.
 */
function membersOf({ keeper, userNamespace }: KeeperRecord): number[] {
  // A zombie still has a user namespace, but no mount namespace.
  const running = ownProcesses().filter((pid) => namespaceOf(pid, "mnt") !== null)
  const inNamespace = running.filter((pid) => namespaceOf(pid, "user") === userNamespace)
  const withRecord = running.filter((pid) => {
    const seen = recordOf(pid)
    return seen?.keeper === keeper && seen.userNamespace === userNamespace
  })
  return withRecord.length === 0 ? [] : [...new Set([...withRecord, ...inNamespace])]
}
