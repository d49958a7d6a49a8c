/**
 * Enters a workload: its network namespace, host name and mounts, then replaces this process by the command, so that
 * pid, terminal and exit status stay the caller's. This separates networks; it is not a sandbox.
 */
import { existsSync, writeSync } from "node:fs"
import { messageOf, OvlError } from "../../base/errors.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import { shellWord } from "../../base/shell-word.ts"
import { close, dup2, ioctl, O_RDONLY, open } from "../../linux/libc.ts"
import { becomeUser, checkProgram, ExecError, execProgram } from "../../linux/process/exec.ts"
import { exitStatusOf, spawnInForeground } from "../../linux/process/foreground.ts"
import { mount, mountTmpfs, unmount } from "../../linux/files/mounts.ts"
import { enterNetwork, sethostname } from "../../linux/namespaces.ts"
import { enterProcess, newNamespaces } from "../../linux/process/process.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { inheritedVariables, NO_IMAGES } from "../../model/workloads/workload-options.ts"
import type { EnterSpec } from "../../model/workloads/workload.ts"
import { joinCgroups, openCgroups } from "./cgroup.ts"
import { attachEtcMounts, EMPTY_COVER, type EtcSources, openEtcMounts } from "./etc-mounts.ts"
import { awaitHandover, WAIT_ARGUMENT } from "./handover.ts"
import { protectFromShell } from "./shell-environment.ts"

/** Input of `ovl __enter`, passed in the environment variables of `taskVariables`, or by `handOver`. */
export interface EnterTask {
  enter: EnterSpec
  command: string[]
  cwd: string
  /**
   * The descriptor to which a `StartFailure` is written as JSON. It is closed without output when the command has
   * started.
   */
  reportFd?: number
  /** The command has run before. */
  isRestart?: boolean
  /** The command's umask. The default is that of the calling process. */
  umask?: number
}

/** This ioctl request clears a descriptor's close-on-exec flag (include/uapi/asm-generic/ioctls.h). */
const FIONCLEX = 0x5450
const TASK_VARIABLE = "OVL_ENTER_TASK"

/**
 * Returns the command line and environment of a process that carries out the task. The task needs a process of its own,
 * because it changes namespaces.
 */
export function enterCommand(task: EnterTask | RestoreTask): { argv: string[]; env: Record<string, string> } {
  const env = { ...inheritedVariables(process.env), ...HELPER_MEMORY, ...taskVariables(task) }
  return { argv: selfCommand(["__enter"]), env }
}

/**
 * Splits the task's JSON over several environment variables: one holds 128 KiB (MAX_ARG_STRLEN, execve(2)), and a
 * character has up to 4 bytes.
 */
function taskVariables(task: EnterTask | RestoreTask): Record<string, string> {
  const parts = JSON.stringify(task).match(/.{1,32000}/gsu) ?? []
  return Object.fromEntries(parts.map((text, part) => [taskVariable(part), text]))
}

function taskVariable(part: number): string {
  return part === 0 ? TASK_VARIABLE : `${TASK_VARIABLE}_${part}`
}

/**
 * Runs `ovl __enter [-]`. An `EnterTask` replaces this process; after a `RestoreTask`, or without a task, the exit
 * status is returned.
 */
export function runEnterTask(mode?: string): number {
  const task = mode === WAIT_ARGUMENT ? awaitTask() : taskFromVariables()
  if (task === null) return 0
  if ("restore" in task) return restoreEtcMounts(task)
  try {
    return enterAndExec(task)
  } catch (error) {
    if (task.reportFd !== undefined) writeSync(task.reportFd, JSON.stringify(startFailureOf(error)))
    else if (error instanceof ExecError && error.status === 127)
      throw new ExecError(task.command[0]!, 127, error.why, { hint: NO_IMAGES })
    throw error
  }
}

function taskFromVariables(): EnterTask | RestoreTask {
  let text = ""
  for (let part = 0; process.env[taskVariable(part)]; part++) text += process.env[taskVariable(part)]
  if (!text) throw new OvlError("task_missing", `__enter: ${TASK_VARIABLE} is not set`)
  return JSON.parse(text) as EnterTask | RestoreTask
}

function awaitTask(): EnterTask | null {
  // /dev/null is opened first. That also loads the C library, before any caller waits for this process.
  const nothing = open("/dev/null", O_RDONLY)
  const task = awaitHandover<EnterTask>()
  dup2(nothing, 0)
  close(nothing)
  return task
}

/** Why a command could not be started. */
export interface StartFailure {
  message: string
  /** The exit status that a shell would report: 127 if the command was not found, 126 if it is not executable. */
  status: number
}

function startFailureOf(error: unknown): StartFailure {
  return { message: messageOf(error), status: error instanceof ExecError ? error.status : 126 }
}

/** Restores the mounts over files in /etc in the mount namespaces of these processes. */
export interface RestoreTask {
  restore: (EtcSources & { pid: number })[]
}

function restoreEtcMounts({ restore }: RestoreTask): number {
  // All files are opened before the first change of namespace.
  const mounts = restore.map((files) => ({ pid: files.pid, files: openEtcMounts(files) }))
  let failed = 0
  for (const { pid, files } of mounts) {
    try {
      enterProcess(pid, ["mount"])
      attachEtcMounts(files)
    } catch {
      // The process may have ended.
      failed++
    }
  }
  return failed === 0 ? 0 : 1
}

export interface ForegroundOptions {
  interactive: boolean
  tty: boolean
  /** This callback gets the pid of the command once it has started. */
  started: (pid: number) => Promise<void>
}

/** Runs the command as a child process on this terminal. Resolves to its exit status, 128 + n for signal n. */
export async function runForeground(enter: EnterSpec, command: string[], options: ForegroundOptions): Promise<number> {
  const { argv, env } = enterCommand({ enter, command, cwd: process.cwd() })
  const child = spawnInForeground(argv, {
    env,
    stdin: options.interactive ? "inherit" : "ignore",
    signals: process.stdin.isTTY ? "terminal" : "child",
  })
  await options.started(child.pid)
  await child.exited
  return exitStatusOf(child)
}

/** Replaces this process by the command inside. Throws ExecError (status 126 or 127) if the command cannot start. */
export function execIn(enter: EnterSpec, command: string[], options: { interactive: boolean; tty: boolean }): never {
  if (!options.interactive) stdinFromNull()
  return enterAndExec({ enter, command, cwd: process.cwd() })
}

function enterAndExec({ enter, command, cwd, umask, isRestart = false }: EnterTask): never {
  const [program, ...args] = command
  if (program === undefined) throw new OvlError("command_missing", "no command to run")
  const cgroups = openCgroups(enter.cgroups ?? [])
  enterWorkload(enter)
  changeDirectory(enter.workdir, cwd, isRestart)
  const env = insideEnvironment(enter)
  if (umask !== undefined) process.umask(umask)
  if (enter.user) becomeUser(enter.user)
  if (cgroups.length === 0) return execProgram([program, ...args], env)
  checkProgram(program, env.PATH)
  const wrapped = protectFromShell(command, env)
  return execProgram(joinCgroups(cgroups, wrapped.command), wrapped.env, cgroups)
}

/** Changes to `workdir`, or else to the caller's directory. Errors: `workdir_not_found`, only for `workdir`. */
function changeDirectory(workdir: string | undefined, callers: string, isRestart: boolean): void {
  try {
    process.chdir(workdir ?? callers)
  } catch (cause) {
    if (workdir !== undefined) throw workdirNotFound(workdir, cause)
    // The caller's directory does not exist inside the workload.
    if (!isRestart) return process.chdir("/")
    // A command that serves or cleans its directory must not continue with the host's root. `hide` has emptied the
    // directory that it gets instead.
    writeSync(2, `ovl: working directory ${callers} is missing: starting in an empty one\n`)
    process.chdir(NETNS_DIRECTORY)
  }
}

export function workdirNotFound(workdir: string, cause?: unknown): OvlError {
  return new OvlError("workdir_not_found", `--workdir ${workdir}: no such directory`, {
    hint: `create it: mkdir -p ${shellWord(workdir)}`,
    cause,
  })
}

/** Moves this process into the workload permanently; call it only before `exec`. */
function enterWorkload(enter: EnterSpec): void {
  const files = openEtcMounts(enter)
  if (enter.pid !== null) {
    enterProcess(enter.pid, ["net", "mount", "uts"])
    return attachEtcMounts(files)
  }
  newNamespaces(["mount", "uts"])
  sethostname(enter.hostname)
  attachEtcMounts(files)
  // Enter the network last: the namespace's file is hidden below, and other processes take a process in the workload's
  // network as fully set up.
  enterNetwork(enter.netns)
  mount("sysfs", "/sys", "sysfs", 0)
  for (const directory of enter.hide) hide(directory)
}

function hide(directory: string): void {
  if (!existsSync(directory)) return
  // This mount namespace has copies of the mounts in `directory`, which would keep namespaces alive after the host has
  // released them.
  while (unmount(directory, { detach: true })) {}
  mountTmpfs(directory, EMPTY_COVER)
}

/** `open` returns the lowest free descriptor, which is 0 here. The command must inherit it. */
function stdinFromNull(): void {
  close(0)
  ioctl(open("/dev/null", O_RDONLY), FIONCLEX, 0, "FIONCLEX")
}

function insideEnvironment(enter: EnterSpec): Record<string, string> {
  const env: Record<string, string> = { ...inheritedVariables(process.env), HOSTNAME: enter.hostname }
  if (enter.user) Object.assign(env, { HOME: enter.user.home, USER: enter.user.name ?? String(enter.user.uid) })
  for (const pair of enter.env) {
    const at = pair.indexOf("=")
    if (at > 0) env[pair.slice(0, at)] = pair.slice(at + 1)
  }
  return env
}
