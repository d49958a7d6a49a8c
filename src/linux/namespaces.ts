/**
 * Creates, pins, enters and compares network namespaces. They are pinned to files as `ip netns` does, so ovl and `ip`
 * see each other's namespaces. A namespace belongs to a thread, and JavaScript has one thread. So enter, open what is
 * needed (it stays bound to that namespace) and return, all in one synchronous function.
 */
import { existsSync, fstatSync, mkdirSync, readdirSync, readlinkSync, rmdirSync, statSync, unlinkSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../base/errors.ts"
import { isErrno, LinuxError, nullOnErrno } from "./errno.ts"
import { close, closeAfter, ioctl, O_CREAT, O_EXCL, O_RDONLY, open, statfs } from "./libc.ts"
import { MNT_DETACH, mount, MS_BIND, MS_REC, MS_SHARED, umount2, UMOUNT_NOFOLLOW } from "./files/mounts.ts"
import { check, libc } from "./ffi.ts"
import { listPids, threadsOf } from "./process/descriptors.ts"

const CLONE_FS = 0x200
export const CLONE_NEWNS = 0x20000
export const CLONE_NEWUTS = 0x4000000
export const CLONE_NEWNET = 0x40000000
const MOUNT_SETNS_ATTEMPTS_MAX = 8

/**
 * Calls setns(2). A thread that shares its root and working directory with other threads cannot enter a mount
 * namespace, so they are unshared first. That is retried, because the runtime may start a compiler or collector thread
 * between the two calls, which shares them again.
 */
export function setns(fd: number, types: number, what = `descriptor ${fd}`): void {
  const { calls } = libc()
  for (let attempt = 0; types & CLONE_NEWNS && attempt < MOUNT_SETNS_ATTEMPTS_MAX; attempt++) {
    unshare(CLONE_FS)
    if (calls.setns(fd, types) === 0) return
  }
  check(calls.setns(fd, types), `setns ${what}`)
}

export function unshare(flags: number): void {
  check(libc().calls.unshare(flags), `unshare 0x${flags.toString(16)}`)
}

export function sethostname(name: string): void {
  const bytes = Buffer.from(name, "utf8")
  check(libc().calls.sethostname(bytes, bytes.length), `sethostname ${name}`)
}

/** The path of this thread's network namespace. `/proc/self/ns/net` may be another thread's. */
export const OWN_NETWORK = "/proc/thread-self/ns/net"
/** NSFS_MAGIC, include/uapi/linux/magic.h. */
const NSFS_MAGIC = 0x6e736673
/** NS_GET_NSTYPE, include/uapi/linux/nsfs.h. */
const NS_GET_NSTYPE = 0xb703

/** The identity of a namespace, valid while it exists: its nsfs inode. */
export interface NamespaceId {
  readonly dev: number
  readonly ino: number
}

/** Path (`/run/netns/x`, `/proc/123/ns/net`) or open descriptor of a namespace. */
export type NamespaceRef = string | number

/**
 * Opens a network namespace; the caller closes the descriptor. Throws `not_found` if the path does not exist, and
 * `invalid` if it is not a network namespace.
 */
export function openNamespace(path: string): number {
  const fd = open(path, O_RDONLY)
  try {
    if (namespaceType(fd) !== CLONE_NEWNET) throw new LinuxError(`open ${path}`, 22, "not a network namespace")
  } catch (error) {
    close(fd)
    throw error
  }
  return fd
}

/** The errors for a path that leads to no network namespace. ENOTTY and EINVAL mean that it is a plain file. */
export const NO_NAMESPACE: readonly string[] = ["ENOENT", "ENOTDIR", "ESRCH", "EINVAL", "ENOTTY"]

/** Opens a network namespace like `openNamespace`, but returns null if there is no namespace at the path. */
export function tryOpenNamespace(path: string): number | null {
  return nullOnErrno(NO_NAMESPACE, () => openNamespace(path))
}

/** The CLONE_NEW* flag of the namespace behind a descriptor; 0 for other files. */
function namespaceType(fd: number): number {
  return nullOnErrno(["ENOTTY", "EINVAL", "ENOSYS", "EBADF"], () => ioctl(fd, NS_GET_NSTYPE, 0, "NS_GET_NSTYPE")) ?? 0
}

/** Returns true if the path leads to a network namespace, and false for plain files and missing paths. */
export function isNamespace(path: string): boolean {
  try {
    if (statfs(path).type !== NSFS_MAGIC) return false
    close(openNamespace(path))
    return true
  } catch (error) {
    if (isErrno(error, "ENOENT", "ENOTDIR", "EINVAL", "ESRCH")) return false
    throw error
  }
}

/** Returns the identity of a namespace, by default this thread's own. */
export function namespaceId(namespace: NamespaceRef = OWN_NETWORK): NamespaceId {
  const stat = typeof namespace === "number" ? fstatSync(namespace) : statSync(namespace)
  return { dev: stat.dev, ino: stat.ino }
}

/**
 * Returns the identity of the namespace at a path, or null if the path does not exist. That case is common, so it
 * avoids the cost of an exception.
 */
export function namespaceIdAt(path: string): NamespaceId | null {
  return nullOnErrno(["ENOTDIR", "ESRCH"], () => statSync(path, { throwIfNoEntry: false })) ?? null
}

export function namespaceInode(path: string): number | null {
  return namespaceIdAt(path)?.ino ?? null
}

export function sameNamespace(a: NamespaceRef, b: NamespaceRef): boolean {
  const one = namespaceId(a)
  const other = namespaceId(b)
  return one.dev === other.dev && one.ino === other.ino
}

/**
 * Runs `inside` in a namespace, and always returns to the original namespace. Sockets that `inside` opens stay bound to
 * the entered namespace. `inside` must not await: the code after its first `await` would run outside. If returning
 * fails, the process aborts, because it would continue in the wrong namespace.
 */
export function withNamespace<T>(namespace: NamespaceRef, inside: () => T): T {
  return visit(() => enterNetwork(namespace), inside)
}

/** Like `withNamespace`, but the empty path names the present namespace. */
export function within<T>(path: string, inside: () => T): T {
  return path === "" ? inside() : withNamespace(path, inside)
}

/** The `namespace` option of a socket, for a path that is empty for the present namespace. */
export function otherThanOwn(path: string): string | undefined {
  return path === "" ? undefined : path
}

/** Enters a network namespace permanently. */
export function enterNetwork(namespace: NamespaceRef): void {
  const enter = (fd: number) => setns(fd, CLONE_NEWNET, String(namespace))
  if (typeof namespace === "number") enter(namespace)
  else closeAfter(openNamespace(namespace), enter)
}

/** Runs `inside` in a new network namespace, which ends afterwards; see `withNamespace`. */
export function withNewNamespace<T>(inside: () => T): T {
  return visit(() => unshare(CLONE_NEWNET), inside)
}

function visit<T>(enter: () => void, inside: () => T): T {
  return closeAfter(open(OWN_NETWORK, O_RDONLY), (home) => {
    enter()
    try {
      return inside()
    } finally {
      returnHome(home)
    }
  })
}

function returnHome(home: number): void {
  try {
    setns(home, CLONE_NEWNET, "back home")
  } catch (error) {
    process.stderr.write(`ovl: cannot return from a network namespace: ${String(error)}\n`)
    process.abort()
  }
}

/**
 * Makes a directory a shared mount point for pinned namespaces, so that a namespace deleted in one mount namespace does
 * not stay pinned in another. Does the same as `ip netns add` (iproute2 ip/ipnetns.c), so either may come first.
 * Returns true if the mount is new; the caller then removes it with `releaseNamespaceDirectory`.
 */
export function ensureNamespaceDirectory(directory: string): boolean {
  mkdirSync(directory, { recursive: true, mode: 0o755 })
  try {
    // MS_REC is left out, because it would visit every pinned namespace. New mounts are shared if their parent is.
    mount("", directory, "none", MS_SHARED)
    return false
  } catch (error) {
    if (!isErrno(error, "EINVAL")) throw error // EINVAL means that the directory is not a mount point yet.
  }
  mount(directory, directory, "none", MS_BIND | MS_REC)
  mount("", directory, "none", MS_SHARED | MS_REC)
  return true
}

/** Unmounts and removes the directory if no namespace is pinned there. Returns whether it was unmounted. */
export function releaseNamespaceDirectory(directory: string): boolean {
  if (!existsSync(directory) || readdirSync(directory).length > 0) return false
  try {
    umount2(directory, UMOUNT_NOFOLLOW)
  } catch (error) {
    if (isErrno(error, "EINVAL", "EBUSY")) return false
    throw error
  }
  try {
    rmdirSync(directory)
  } catch {
    // The directory is in use again, or another program has mounted on it.
  }
  return true
}

/**
 * Creates a network namespace and pins it to `path`, a new file. This thread stays in its namespace. Loopback is down.
 * `prepare` runs inside it first. Throws `conflict` (EEXIST) if the file exists. A failure leaves nothing behind.
 */
export function createPinnedNamespace(path: string, prepare?: () => void): void {
  pinTo(path, () =>
    withNewNamespace(() => {
      prepare?.()
      mount(OWN_NETWORK, path, "none", MS_BIND)
    }),
  )
}

/** Pins the network namespace of a process to `path`, a new file, as `ip netns attach` does. */
export function pinNamespaceOf(pid: number, path: string): void {
  pinTo(path, () => mount(`/proc/${pid}/ns/net`, path, "none", MS_BIND))
}

/** Creates the file that `bind` mounts a namespace on, and removes it if that fails. */
function pinTo(path: string, bind: () => void): void {
  close(open(path, O_RDONLY | O_CREAT | O_EXCL, 0o444))
  try {
    bind()
  } catch (error) {
    unlinkSync(path)
    throw error
  }
}

/**
 * Unpins a namespace and removes its file; false if there was none. The namespace lives on while a process or
 * descriptor holds it, and the kernel destroys it asynchronously: delete links first if their names or VNIs are needed
 * again.
 */
export function deleteNamespace(path: string): boolean {
  try {
    umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW)
  } catch (error) {
    if (isErrno(error, "ENOENT")) return false
    if (!isErrno(error, "EINVAL")) throw error // EINVAL means a plain file, left by an interrupted creation.
  }
  nullOnErrno(["ENOENT"], () => unlinkSync(path))
  return true
}

/** A file in a directory of namespaces; `id` is null if no namespace is pinned to it (an interrupted creation). */
export interface PinnedNamespace {
  readonly name: string
  readonly path: string
  readonly id: NamespaceId | null
}

/** The pinned namespaces whose names match, sorted by name; empty if the directory does not exist. */
export function listNamespaces(directory: string, matches: (name: string) => boolean = () => true): PinnedNamespace[] {
  if (!existsSync(directory)) return []
  return readdirSync(directory)
    .filter(matches)
    .sort()
    .map((name) => {
      const path = join(directory, name)
      return { name, path, id: isNamespace(path) ? namespaceId(path) : null }
    })
}

// The functions below find the processes in a network namespace.

/** The processes in the network namespace that is mounted at `netns`. */
export function processesIn(netns: string): number[] {
  const wanted = namespaceLink(netns)
  if (wanted === null) return []
  return listPids().filter((pid) => isInNamespace(pid, wanted))
}

/** The number of processes examined in one turn of the event loop. Each takes some ten microseconds. */
const PROCESSES_PER_SLICE = 128

/**
 * Yields the processes in a network namespace in slices, with other work in between. Act on each slice at once, since
 * its processes may fork.
 */
export async function* processesInSlices(netns: string): AsyncGenerator<number[]> {
  const wanted = namespaceLink(netns)
  if (wanted === null) return
  const seen = new Set<number>()
  // The second pass has the processes that were started during the first.
  for (let pass = 0; pass < 2; pass++) {
    const pids = listPids().filter((pid) => !seen.has(pid))
    for (let start = 0; start < pids.length; start += PROCESSES_PER_SLICE) {
      if (start > 0) await new Promise(setImmediate)
      yield pids.slice(start, start + PROCESSES_PER_SLICE).filter((pid) => seen.add(pid) && isInNamespace(pid, wanted))
    }
    if (pids.length <= PROCESSES_PER_SLICE) return
  }
}

/** True if the process is in the network namespace that is mounted at `netns`. */
export function isProcessIn(pid: number, netns: string): boolean {
  const wanted = namespaceLink(netns)
  return wanted !== null && isIn(pid, wanted)
}

/**
 * Returns the text that the link /proc/<pid>/ns/net has for the namespace at `path` (namespaces(7)), or null if the
 * file is missing.
 */
function namespaceLink(path: string): string | null {
  return tryOr(null, () => `net:[${statSync(path).ino}]`)
}

/**
 * Returns true if the process is in the namespace `wanted`, and does not merely visit it with its main thread, as
 * `withNamespace` does.
 */
function isInNamespace(pid: number, wanted: string): boolean {
  if (!isIn(pid, wanted)) return false
  const other = threadsOf(pid).find((tid) => tid !== pid)
  return other === undefined || tryOr(true, () => readlinkSync(`/proc/${pid}/task/${other}/ns/net`) === wanted)
}

/** Returns true if the process's main thread is in the namespace `wanted`, and false if the process has ended. */
function isIn(pid: number, wanted: string): boolean {
  return tryOr(false, () => readlinkSync(`/proc/${pid}/ns/net`) === wanted)
}

// Keeps an empty network namespace ready. Creating a namespace is the slowest part of starting a workload, so the next
// one is created in advance. The spare namespace is only an open descriptor, and ends with this process.

export class SpareNamespace {
  #fd: number | null = null
  #closed = false

  /** `setUp` runs inside each new namespace. */
  constructor(private readonly setUp: () => void) {}

  /** Creates a namespace unless one is ready. Errors: `not_permitted` without root. */
  prepare(): void {
    if (!this.#closed) this.#ready()
  }

  /** Pins the spare network namespace to `path`, a new file. Throws `conflict` (EEXIST) if the file exists. */
  pin(path: string): void {
    pinTo(path, () => mount(`/proc/self/fd/${this.#ready()}`, path, "none", MS_BIND))
    this.#drop()
  }

  #ready(): number {
    this.#fd ??= withNewNamespace(() => {
      this.setUp()
      return open(OWN_NETWORK, O_RDONLY)
    })
    return this.#fd
  }

  /** Releases the spare namespace, after which `prepare` does nothing. It may be called twice. */
  close(): void {
    this.#closed = true
    this.#drop()
  }

  #drop(): void {
    if (this.#fd !== null) close(this.#fd)
    this.#fd = null
  }
}
