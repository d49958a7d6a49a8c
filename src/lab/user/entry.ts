/**
 * Moves a command of an ordinary user into the namespaces of that user's labs, where it is root. A process with threads
 * can neither create nor enter a user namespace (unshare(2), setns(2)), so programs of util-linux do both.
 */
import { fstatSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import { descriptorsOf } from "../../linux/process/descriptors.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { DEFAULT_PATH, execProgram } from "../../linux/process/exec.ts"
import { fileId } from "../../linux/files/file-id.ts"
import { close, O_RDONLY, open, tryLock } from "../../linux/libc.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { outerId } from "../../linux/host/user-namespace.ts"
import { restoreDirectory } from "../host/enter.ts"
import { POLL_MS, READY_TIMEOUT_MS } from "../limits.ts"
import { refuseOnLabHost } from "../lock.ts"
import { LAB_DATA_ROOT, LAB_RUN_ROOT } from "../paths.ts"
import { waitUntil } from "../wait-until.ts"
import { endIfUnused, killMembers } from "./end.ts"
import { ENTRY_FILE, findRecords, isAlive, isOpen, type KeeperRecord, recordOf, rootOf } from "./keeper-record.ts"
import { namespacesRefused, rootNeeded } from "./refusals.ts"

/** The errors of a path below /proc/PID/root whose process is ending. */
const PROCESS_ENDED = ["ENOENT", "ESRCH", "EACCES"]

export interface UserCommand {
  argv: readonly string[]
  env: Readonly<Record<string, string>>
}

/**
 * Starts the command again in the namespaces, as the same process. It returns only if there are none and `mayCreate` is
 * false. It first kills what a killed keeper has left. Errors: not_root, lab_busy, lab_inside,
 * lab_directory_failed.
 */
export async function enterUserLabs(command: UserCommand, mayCreate: boolean): Promise<void> {
  if (mayCreate) refuseOnLabHost()
  for (const until = performance.now() + READY_TIMEOUT_MS; performance.now() < until;) {
    const records = findRecords()
    for (const record of records) if (!isAlive(record)) killMembers(record)
    const running = records.find(isOpen)
    if (running) tryToEnter(running, command)
    else if (!mayCreate) return
    if (records.some(isAlive)) await Bun.sleep(POLL_MS)
    else await openUnlessSecond(await startKeeper())
  }
  throw new OvlError("lab_busy", "another ovl process is creating or removing the namespaces of this user's labs", {
    hint: "try again when it has finished",
  })
}

/** Returns only if the namespaces are being ended. */
function tryToEnter(record: KeeperRecord, { argv, env }: UserCommand): void {
  const entry = nullOnErrno(PROCESS_ENDED, () => open(rootOf(record) + ENTRY_FILE, O_RDONLY))
  if (entry === null) return
  if (tryLock(entry, "shared") && fstatSync(entry).nlink > 0) {
    requireSameDirectory(record)
    const options = [`--target=${record.guard}`, "--user", "--mount", "--net", "--uts", "--preserve-credentials"]
    const again = selfCommand(["__lab-user", process.cwd(), ...argv])
    execProgram([utility("nsenter"), ...options, ...again], env, [], [entry, ...namedDescriptors(argv)])
  }
  close(entry)
}

/** Refuses a working directory whose path leads elsewhere in the namespaces, where a later mount may be missing. */
function requireSameDirectory(record: KeeperRecord): void {
  const directory = process.cwd()
  const isCoveredByKeeper = [LAB_RUN_ROOT, LAB_DATA_ROOT].some((root) => dirname(root) === directory)
  const outside = fileId(directory)
  if (isCoveredByKeeper || outside === null || outside === fileId(rootOf(record) + directory)) return
  throw new OvlError(
    "lab_directory_failed",
    `your running labs do not see ${directory}, which is newer than they are`,
    {
      hint: "work in another directory until your last lab is down",
    },
  )
}

/** Returns the descriptors that arguments name, as a shell's `<(...)` does. */
function namedDescriptors(argv: readonly string[]): number[] {
  return argv.flatMap((word) => /\/(?:dev|proc\/self)\/fd\/(\d+)$/.exec(word)?.[1] ?? []).map(Number)
}

/** Runs the command that `enterUserLabs` has started again, and ends the namespaces if they have no further use. */
export async function runEntered(directory: string, run: () => Promise<number>): Promise<number> {
  // After newgrp(1) the caller's group is not the mapped one, and could own no file here.
  if (process.getegid?.() !== 0) process.setgid?.(0)
  restoreDirectory(directory)
  const status = await run()
  for (const fd of entryLocks()) close(fd)
  endIfUnused()
  return status
}

/** Returns the descriptors by which this process keeps the namespaces from ending. */
export function entryLocks(): number[] {
  return descriptorsOf("self").flatMap(({ fd, target }) => (target === ENTRY_FILE ? [Number(fd)] : []))
}

/** Returns the words that run a command from the namespaces with the user's own ids, and without capabilities. */
export function ownIdsPrefix(): [string, ...string[]] {
  return [utility("unshare"), `--map-user=${outerId("uid", 0)}`, `--map-group=${outerId("gid", 0)}`, "--"]
}

async function startKeeper(): Promise<KeeperRecord> {
  // The fork takes the keeper out of this command's process tree, which a test runner may kill as a whole.
  const detach = [utility("setsid"), "--fork"]
  const unshare = [utility("unshare"), "--user", "--map-root-user", "--mount", "--propagation=slave"]
  const command = [...detach, ...unshare, ...selfCommand(["__lab-keeper", String(process.pid)])]
  const { stdout, stderr } = Bun.spawn(command, {
    cwd: "/",
    env: { ...HELPER_MEMORY, PATH: searchPath() },
    stderr: "pipe",
  })
  const [pid, failure] = await Promise.all([new Response(stdout).text(), new Response(stderr).text()])
  const record = recordOf(Number(pid))
  if (record === null) throw namespacesRefused(failure.trim().split("\n").at(-1) || "their first process ended")
  return record
}

/**
 * Opens a new keeper to commands, or ends it in favour of another command's keeper. Each keeper has its record before
 * its command looks for others, so at least one of two commands sees both. The keeper with the higher pid gives way.
 */
async function openUnlessSecond(own: KeeperRecord): Promise<void> {
  let rivals: KeeperRecord[] = []
  await waitUntil(() => {
    rivals = findRecords().filter((record) => record.keeper !== own.keeper && isAlive(record))
    return rivals.length === 0 || rivals.some((rival) => isOpen(rival) || rival.keeper < own.keeper)
  }, READY_TIMEOUT_MS)
  if (rivals.length > 0) killMembers(own)
  else nullOnErrno(PROCESS_ENDED, () => writeFileSync(rootOf(own) + ENTRY_FILE, ""))
}

function searchPath(): string {
  return [DEFAULT_PATH, process.env.PATH].filter(Boolean).join(":")
}

function utility(name: string): string {
  const path = Bun.which(name, { PATH: searchPath() })
  if (path === null) throw rootNeeded(`a lab without root needs the program ${name} of util-linux`)
  return path
}
