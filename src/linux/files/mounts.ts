/** Bind mounts, tmpfs, mount propagation, and the list of mounts (mount(2)). */
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  symlinkSync,
  writeFileSync,
} from "node:fs"
import { dirname, join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { isErrno, nullOnErrno } from "../errno.ts"
import { closeAfter, O_CLOEXEC, O_PATH, open, poll, POLLERR, POLLPRI, statfs } from "../libc.ts"
import { addressOf, check, cstring, libc } from "../ffi.ts"

export const MS_NOSUID = 2
export const MS_NODEV = 4
export const MS_BIND = 4096
export const MS_MOVE = 8192
export const MS_REC = 16384
const MS_PRIVATE = 1 << 18
const MS_SLAVE = 1 << 19
export const MS_SHARED = 1 << 20
export const MNT_DETACH = 2
export const UMOUNT_NOFOLLOW = 8

export function mount(source: string, target: string, type: string, flags: number, data = ""): void {
  const dataText = data === "" ? null : cstring(data)
  const result = libc().calls.mount(cstring(source), cstring(target), cstring(type), flags, dataText)
  check(result, `mount ${target}`)
}

export function umount2(target: string, flags: number): void {
  check(libc().calls.umount2(cstring(target), flags), `umount ${target}`)
}

/** The system call numbers of open_tree(2) and move_mount(2), for which older C libraries have no wrapper. */
const SYS_OPEN_TREE = 428
const SYS_MOVE_MOUNT = 429
const AT_FDCWD = -100
const OPEN_TREE_CLONE = 1
const MOVE_MOUNT_F_EMPTY_PATH = 0x4
const MOVE_MOUNT_T_EMPTY_PATH = 0x40

/**
 * Returns a descriptor of a detached bind mount of `path`. Unlike a path, the descriptor can be carried into another
 * mount namespace and attached there with `moveMount` (open_tree(2)).
 */
export function openTree(path: string): number {
  const flags = OPEN_TREE_CLONE | O_CLOEXEC
  const at = addressOf(cstring(path))
  return check(Number(libc().calls.syscall(SYS_OPEN_TREE, AT_FDCWD, at, flags, 0, 0)), `open_tree ${path}`)
}

/** Attaches a detached mount at the file or directory that `target` refers to (move_mount(2)). */
export function moveMount(tree: number, target: number): void {
  const empty = addressOf(cstring(""))
  const flags = MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH
  check(Number(libc().calls.syscall(SYS_MOVE_MOUNT, tree, empty, target, empty, flags)), "move_mount")
}

/**
 * Makes a mount point the root directory of this process, and of the processes that enter its mount namespace later.
 */
export function replaceRoot(mountPoint: string): void {
  process.chdir(mountPoint)
  mount(".", "/", "none", MS_MOVE)
  check(libc().calls.chroot(cstring(".")), "chroot")
  process.chdir("/")
}

export interface TmpfsOptions {
  /** Permissions of the root directory; default 0o755. */
  mode?: number
  /** The size limit, by default half of the memory. */
  sizeBytes?: number
}

/** Mounts an empty tmpfs on a directory; set-user-id bits and devices have no effect in it. */
export function mountTmpfs(target: string, options: TmpfsOptions = {}): void {
  const size = options.sizeBytes === undefined ? "" : `,size=${options.sizeBytes}`
  mount("tmpfs", target, "tmpfs", MS_NOSUID | MS_NODEV, `mode=${(options.mode ?? 0o755).toString(8)}${size}`)
}

export function createMountPoint(path: string, isDirectory: boolean): void {
  mkdirSync(isDirectory ? path : dirname(path), { recursive: true })
  if (!isDirectory) writeFileSync(path, "")
}

/**
 * Fills the empty directory `to` with a bind mount of each entry of `from`, other than `except`. Entries that the caller
 * cannot see, or that are deleted meanwhile, are left out.
 */
export function bindEntries(from: string, to: string, except?: string): void {
  for (const entry of nullOnErrno(["EACCES"], () => readdirSync(from, { withFileTypes: true })) ?? []) {
    if (entry.name === except) continue
    const original = join(from, entry.name)
    const mirror = join(to, entry.name)
    nullOnErrno(["ENOENT", "EACCES"], () => {
      if (entry.isSymbolicLink()) symlinkSync(readlinkSync(original), mirror)
      else if (existsSync(original)) {
        createMountPoint(mirror, entry.isDirectory())
        mount(original, mirror, "none", MS_BIND | MS_REC)
      }
    })
  }
}

/** `private`: mounts do not propagate. `slave`: they propagate in only. `shared`: both ways. */
export type Propagation = "private" | "slave" | "shared"

const PROPAGATION: Record<Propagation, number> = { private: MS_PRIVATE, slave: MS_SLAVE, shared: MS_SHARED }

/** Sets the propagation of a mount point and of the mounts below it. */
export function setPropagation(target: string, propagation: Propagation): void {
  mount("none", target, "none", PROPAGATION[propagation] | MS_REC)
}

/** Returns false if nothing was mounted there. `detach` unmounts even while in use. */
export function unmount(target: string, options: { detach?: boolean } = {}): boolean {
  try {
    umount2(target, UMOUNT_NOFOLLOW | (options.detach === true ? MNT_DETACH : 0))
    return true
  } catch (error) {
    if (isErrno(error, "EINVAL", "ENOENT")) return false
    throw error
  }
}

/** One line of /proc/<pid>/mountinfo, proc_pid_mountinfo(5). */
export interface Mount {
  id: number
  parent: number
  /** The mounted part of the file system, from its root; for a namespace `net:[4026531840]`. */
  root: string
  /** The mount point. */
  target: string
  options: string[]
  /** The optional fields about propagation, such as `shared:12` or `master:3`. */
  tags: string[]
  type: string
  source: string
}

/** Decodes octal escapes, such as `\040` for a space. */
function unescapeField(field: string): string {
  return field.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)))
}

/** Parses the text of a mountinfo file, and skips malformed lines. */
export function parseMountinfo(text: string): Mount[] {
  return text.split("\n").flatMap((line) => {
    const fields = line.split(" ")
    const dash = fields.indexOf("-", 6)
    if (dash < 0 || fields.length < dash + 3) return []
    return {
      id: Number(fields[0]),
      parent: Number(fields[1]),
      root: unescapeField(fields[3]!),
      target: unescapeField(fields[4]!),
      options: fields[5]!.split(","),
      tags: fields.slice(6, dash),
      type: fields[dash + 1]!,
      source: unescapeField(fields[dash + 2]!),
    }
  })
}

/** The mounts that a process sees; default: this thread's. */
export function listMounts(pid?: number): Mount[] {
  return parseMountinfo(readFileSync(`/proc/${pid ?? "thread-self"}/mountinfo`, "utf8"))
}

/**
 * Returns true if a mount at exactly this absolute path is visible there. The list of mounts also contains covered
 * mounts, so the mount id of the opened path decides (proc_pid_fdinfo(5)).
 */
export function isMountPoint(path: string): boolean {
  const fd = nullOnErrno(["ENOENT", "ENOTDIR"], () => open(path, O_PATH))
  if (fd === null) return false
  return closeAfter(fd, () => {
    const id = /^mnt_id:\s*(\d+)$/m.exec(readFileSync(`/proc/thread-self/fdinfo/${fd}`, "utf8"))?.[1]
    return listMounts().some((one) => one.id === Number(id) && one.target === path)
  })
}

// Detects mounts and unmounts in this mount namespace with one system call: an open mountinfo reports them to poll(2)
// (proc_pid_mounts(5)). Any poll of that descriptor consumes the event.

export class MountChanges {
  #fd: number | null

  constructor() {
    this.#fd = tryOr(null, () => openSync("/proc/thread-self/mountinfo", "r"))
  }

  /** True if something was mounted or unmounted since the last call, or if that is unknown. */
  hasChanged(): boolean {
    if (this.#fd === null) return true
    return (poll(this.#fd, POLLPRI, 0) & (POLLERR | POLLPRI)) !== 0
  }

  /** Closes the descriptor. It may be called twice. */
  close(): void {
    if (this.#fd !== null) closeSync(this.#fd)
    this.#fd = null
  }
}

// The code below recognises network file systems, on which memory maps and file locks are not reliable.

/** Names by `f_type` of statfs(2), include/uapi/linux/magic.h and the file systems' own headers. */
const NETWORK_FILE_SYSTEMS: Readonly<Record<number, string>> = {
  26985: "NFS",
  20859: "SMB",
  4283649346: "CIFS",
  4266872130: "SMB",
  16914839: "9p",
  1702057286: "FUSE",
  12805120: "Ceph",
  1397113167: "AFS",
}

/** Returns the name of the network file system with this `f_type`, or null for any other type. Exported for tests. */
export function networkFileSystemOf(type: number): string | null {
  return NETWORK_FILE_SYSTEMS[type] ?? null
}

/**
 * Returns the name of the network file system that holds the directory, or would hold it once it is created. Returns
 * null for a local file system.
 */
export function networkFileSystem(directory: string): string | null {
  return networkFileSystemOf(statfs(nearestExisting(directory)).type)
}

/** The path itself, or its nearest parent that exists. */
export function nearestExisting(path: string): string {
  return existsSync(path) || dirname(path) === path ? path : nearestExisting(dirname(path))
}
