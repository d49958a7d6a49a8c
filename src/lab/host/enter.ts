/**
 * Enters the namespaces of a lab host with this thread. The other threads of the process stay outside, but none of them
 * runs JavaScript.
 */
import { statSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import { listPids } from "../../linux/process/descriptors.ts"
import { close, O_RDONLY, open } from "../../linux/libc.ts"
import { CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWUTS, setns } from "../../linux/namespaces.ts"
import { HOST_RUN_DIR, type LabPaths, type NamespaceKind } from "../paths.ts"
import { delimiter, dirname } from "node:path"
import { DEFAULT_PATH } from "../../linux/process/exec.ts"
import { isUserLab, namespaceOf } from "../user/keeper-record.ts"

const FLAGS: Record<NamespaceKind, number> = { net: CLONE_NEWNET, uts: CLONE_NEWUTS, mnt: CLONE_NEWNS }
/** A host's namespaces in the order of entry. `mnt` is last: entering it hides the other namespace files. */
export const HOST_NAMESPACES: readonly NamespaceKind[] = ["net", "uts", "mnt"]

/**
 * Moves this thread into the lab host's namespaces for good. Keeps the working directory if it exists there, else
 * changes to /.
 */
export function enterHost(paths: LabPaths, host: string): void {
  const directory = process.cwd()
  const namespaces = openNamespaces(HOST_NAMESPACES, (kind) => paths.namespaceFile(host, kind))
  switchTo(namespaces)
  restoreDirectory(directory)
}

/**
 * Restores the working directory, which entering a mount namespace resets. Falls back to / if the directory is deleted
 * or hidden by a mount.
 */
export function restoreDirectory(directory: string): void {
  try {
    process.chdir(directory)
  } catch {
    process.chdir("/")
  }
}

/** Runs `inside` in these namespaces of the host, and returns to the original ones; see `runAndReturn`. */
export function withHost<T>(paths: LabPaths, host: string, kinds: readonly NamespaceKind[], inside: () => T): T {
  const namespaces = openNamespaces(kinds, (kind) => paths.namespaceFile(host, kind))
  return runAndReturn(() => {
    switchTo(namespaces)
    return inside()
  })
}

/**
 * Runs `outside` in the machine's mount namespace, from a process on this lab host. Only that namespace, usually the
 * one of PID 1, has the files of the lab's namespaces. Errors: lab_incomplete.
 */
export function onMachine<T>(paths: LabPaths, host: string, outside: () => T): T {
  const inode = (path: string) => tryOr(0, () => statSync(path).ino)
  const own = inode("/proc/thread-self/ns/mnt")
  const pid = listPids().find((each) => inode(`/proc/${each}/root${paths.namespaceFile(host, "mnt")}`) === own)
  if (pid === undefined) throw new OvlError("lab_incomplete", `no process has the namespaces of lab ${paths.lab}`)
  return runAndReturn(() => {
    switchTo(openNamespaces(["mnt"], () => `/proc/${pid}/ns/mnt`))
    return outside()
  })
}

/**
 * Returns the `nsenter` prefix with which a process in a workload of this host runs a command in the machine's
 * namespaces. The machine's mount namespace is recognised by the lab's mount namespace files, which a new mount
 * namespace does not inherit. Errors: lab_incomplete.
 */
export function onMachinePrefix(paths: LabPaths, host: string): string[] {
  const device = (path: string) => tryOr(0, () => statSync(path).dev)
  const nsfs = device("/proc/thread-self/ns/mnt")
  // An ordinary user may have a lab of the same name, in another user namespace.
  const users = namespaceOf(process.pid, "user")
  const pid = listPids().find(
    (each) =>
      namespaceOf(each, "user") === users && device(`/proc/${each}/root${paths.namespaceFile(host, "mnt")}`) === nsfs,
  )
  if (pid === undefined) throw new OvlError("lab_incomplete", `no process has the namespaces of lab ${paths.lab}`)
  return ["nsenter", `--target=${pid}`, "--mount", "--net", "--uts"]
}

/**
 * Runs `inside`, which may change the namespaces of this thread, and returns to the original ones. Processes that it
 * starts stay in the namespaces that it entered. `inside` must not await: the code after its first `await` would run
 * outside. If returning fails, the process aborts, because it would continue in the wrong namespaces.
 */
export function runAndReturn<T>(inside: () => T): T {
  const directory = process.cwd()
  const home = openNamespaces(HOST_NAMESPACES, (kind) => `/proc/thread-self/ns/${kind}`)
  try {
    return inside()
  } finally {
    try {
      switchTo(home)
      restoreDirectory(directory)
    } catch (error) {
      process.stderr.write(`ovl: cannot return from the namespaces of a lab host: ${String(error)}\n`)
      process.abort()
    }
  }
}

/** Enters this thread's own namespaces, which throws a `LinuxError` wherever `runAndReturn` could not return. */
export function checkReturn(): void {
  const directory = process.cwd()
  switchTo(openNamespaces(HOST_NAMESPACES, (kind) => `/proc/thread-self/ns/${kind}`))
  restoreDirectory(directory)
}

interface OpenNamespace {
  kind: NamespaceKind
  fd: number
}

function openNamespaces(kinds: readonly NamespaceKind[], pathOf: (kind: NamespaceKind) => string): OpenNamespace[] {
  return kinds.map((kind) => ({ kind, fd: open(pathOf(kind), O_RDONLY) }))
}

function switchTo(namespaces: readonly OpenNamespace[]): void {
  for (const { kind, fd } of namespaces) {
    setns(fd, FLAGS[kind], `${kind} namespace`)
    close(fd)
  }
}

/** The only OVL_* variable that is passed on: all others could point to the machine's own daemon. */
const TOKEN_VARIABLE = "OVL_TOKEN"

/**
 * Returns the environment for a process on a lab host: `base`, changed so that `ovl` is this program and uses only this
 * host's daemon and data.
 */
export function hostEnvironment(
  paths: LabPaths,
  host: string,
  base: Record<string, string | undefined>,
): Record<string, string> {
  const env: Record<string, string> = {}
  for (const [name, value] of Object.entries(base)) {
    if (value !== undefined && (!name.startsWith("OVL_") || name === TOKEN_VARIABLE)) env[name] = value
  }
  env.PATH = hostSearchPath(env.PATH)
  env.OVL_RUN_DIR = HOST_RUN_DIR
  env.OVL_DATA_DIR = paths.nodeDataDir(host)
  return env
}

/** Returns the PATH of a lab's processes. An ordinary user's own PATH often lacks the sbin directories. */
export function hostSearchPath(callers: string | undefined, isOfUser = isUserLab()): string {
  return [dirname(process.execPath), callers, isOfUser && DEFAULT_PATH].filter(Boolean).join(delimiter)
}
