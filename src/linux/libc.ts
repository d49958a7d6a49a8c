/**
 * Typed wrappers of C library calls. A failed call throws a `LinuxError` that names the call and its object. Constants
 * have their x86-64 and arm64 values. A new function must also be declared in `ffi.ts`.
 */
import { errnoName, LinuxError } from "./errno.ts"
import { addressOf, check, cstring, lastErrno, libc, ptr, toArrayBuffer } from "./ffi.ts"

// Sockets ------------------------------------------------------------------------------------------------------------

export const AF_UNIX = 1
export const AF_NETLINK = 16
export const AF_PACKET = 17
export const SOCK_DGRAM = 2
export const SOCK_RAW = 3
export const SOCK_CLOEXEC = 0o2000000
export const SOCK_NONBLOCK = 0o4000
export const SOL_SOCKET = 1
export const SO_RCVBUF = 8
export const SO_SNDBUFFORCE = 32
export const SO_RCVBUFFORCE = 33
export const MSG_DONTWAIT = 0x40
export const MSG_TRUNC = 0x20

export function socket(family: number, type: number, protocol: number): number {
  return check(libc().calls.socket(family, type, protocol), `socket family ${family}`)
}

export function bind(fd: number, address: Uint8Array): void {
  check(libc().calls.bind(fd, address, address.length), `bind descriptor ${fd}`)
}

/** Sends the first `length` bytes of `bytes`; returns how many the kernel took. */
export function send(fd: number, bytes: Uint8Array, length: number, flags = 0): number {
  return check(libc().calls.send(fd, bytes, length, flags), `send descriptor ${fd}`)
}

/**
 * Receives one datagram, or available stream data. Returns a negative error number instead of throwing, since EAGAIN is
 * common.
 */
export function recv(fd: number, into: Uint8Array, flags = 0): number {
  const count = libc().calls.recv(fd, into, into.length, flags)
  return count < 0 ? -lastErrno() : count
}

export function sendto(fd: number, bytes: Uint8Array, address: Uint8Array, flags = 0): number {
  const count = libc().calls.sendto(fd, bytes, bytes.length, flags, address, address.length)
  return check(count, `sendto descriptor ${fd}`)
}

/** As `recv`; writes the sender's address into `address`. */
export function recvfrom(fd: number, into: Uint8Array, address: Uint8Array, flags = 0): number {
  const addressLength = new Uint32Array([address.length])
  const count = libc().calls.recvfrom(fd, into, into.length, flags, address, addressLength)
  return count < 0 ? -lastErrno() : count
}

/** Sets an `int` option; returns false if the kernel refused. */
export function trySetsockopt(fd: number, level: number, option: number, value: number): boolean {
  return libc().calls.setsockopt(fd, level, option, new Int32Array([value]), 4) === 0
}

export function setsockopt(fd: number, level: number, option: number, value: number | Uint8Array): void {
  const bytes = typeof value === "number" ? new Int32Array([value]) : value
  check(libc().calls.setsockopt(fd, level, option, bytes, bytes.byteLength), `setsockopt ${level}/${option}`)
}

/**
 * SO_ATTACH_FILTER: receives only packets that pass a classic BPF program (socket(7)), eight bytes for each
 * instruction.
 */
const SO_ATTACH_FILTER = 26

export function setSocketFilter(fd: number, program: Uint8Array): void {
  // `struct sock_fprog`: the number of instructions, padding, the pointer to them.
  const described = new BigUint64Array([BigInt(program.length / 8), BigInt(ptr(program))])
  check(libc().calls.setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, described, 16), "attach a filter to a socket")
}

/** `struct ucred` and its length; reused, as a caller may try a thousand descriptors. */
const credentials = new Int32Array(3)
const credentialsBytes = new Uint32Array([credentials.byteLength])

/** SO_PEERCRED (socket(7)) of a Unix socket; null for other descriptors. The pid is 0 outside this pid namespace. */
export function peerCredentials(fd: number): { pid: number; uid: number } | null {
  const SO_PEERCRED = 17
  if (libc().calls.getsockopt(fd, SOL_SOCKET, SO_PEERCRED, credentials, credentialsBytes) !== 0) return null
  const [pid, uid] = credentials
  return uid === -1 ? null : { pid: pid!, uid: uid! >>> 0 }
}

/** The first `length` bytes of the address that the kernel assigned to the socket. */
export function getsockname(fd: number, length: number): Uint8Array {
  const address = new Uint8Array(length)
  check(libc().calls.getsockname(fd, address, new Uint32Array([length])), `getsockname descriptor ${fd}`)
  return address
}

export function getsockopt(fd: number, level: number, option: number, length: number): Uint8Array {
  const value = new Uint8Array(length)
  const bytes = new Uint32Array([length])
  check(libc().calls.getsockopt(fd, level, option, value, bytes), `getsockopt ${level}/${option}`)
  return value
}

const PROT_READ_WRITE = 3
const MAP_SHARED = 1
/** MAP_FAILED, (void *)-1, as `bun:ffi` returns it. */
const MAP_FAILED = 2 ** 64

/** Memory that is shared with the kernel or a file. The caller unmaps it, and does not use it afterwards. */
export function mapMemory(fd: number, length: number): Uint8Array {
  const at = libc().calls.mmap(null, length, PROT_READ_WRITE, MAP_SHARED, fd, 0)
  if (at === null || Number(at) >= MAP_FAILED || Number(at) < 0)
    throw new LinuxError(`mmap descriptor ${fd}`, lastErrno())
  return new Uint8Array(toArrayBuffer(at, 0, length))
}

export function unmapMemory(memory: Uint8Array): void {
  check(libc().calls.munmap(ptr(memory), memory.byteLength), "munmap")
}

/** poll(2), include/uapi/asm-generic/poll.h. */
export const POLLIN = 0x1
export const POLLOUT = 0x4
export const POLLPRI = 0x2
export const POLLERR = 0x8

/**
 * Waits up to `timeoutMs` (-1: without a limit) until one of the descriptors can be read or has ended. Returns the events
 * of each.
 */
export function pollReadable(fds: readonly number[], timeoutMs: number): number[] {
  const pollFds = new Int32Array(fds.flatMap((fd) => [fd, POLLIN]))
  const count = libc().calls.poll(pollFds, fds.length, timeoutMs)
  // EINTR
  if (count < 0 && lastErrno() === 4) return fds.map(() => 0)
  check(count, "poll")
  return fds.map((_, index) => pollFds[index * 2 + 1]! >>> 16)
}

/** Waits up to `timeoutMs` for `events` on one descriptor; returns the events that occurred. */
export function poll(fd: number, events: number, timeoutMs: number): number {
  // `struct pollfd`: the descriptor, then requested and returned events in 16 bits each.
  const pollFd = new Int32Array([fd, events])
  check(libc().calls.poll(pollFd, 1, timeoutMs), `poll descriptor ${fd}`)
  return pollFd[1]! >>> 16
}

const EPOLL_CTL_ADD = 1

/** The caller closes the descriptor. */
export function epollCreate(): number {
  return check(libc().calls.epoll_create1(O_CLOEXEC), "epoll_create1")
}

/** Makes `epoll` readable while `fd` is (epoll(7)). */
export function epollWatch(epoll: number, fd: number): void {
  // `struct epoll_event`: the events, then data that is not used here. EPOLLIN equals POLLIN.
  const event = new Uint32Array([POLLIN, 0, 0, 0])
  check(libc().calls.epoll_ctl(epoll, EPOLL_CTL_ADD, fd, event), `epoll_ctl descriptor ${fd}`)
}

// Files and descriptors ----------------------------------------------------------------------------------------------

export const O_RDONLY = 0
export const O_RDWR = 2
export const O_CREAT = 0o100
export const O_EXCL = 0o200
export const O_CLOEXEC = 0o2000000
export const O_PATH = 0o10000000

export function open(path: string, flags: number, mode = 0): number {
  return check(libc().calls.open(cstring(path), flags | O_CLOEXEC, mode), `open ${path}`)
}

/** Both ends are closed by `execve`. */
export function pipe(): { reader: number; writer: number } {
  const ends = new Int32Array(2)
  check(libc().calls.pipe2(ends, O_CLOEXEC), "pipe2")
  return { reader: ends[0]!, writer: ends[1]! }
}

/** Throws for an invalid descriptor, which is a bug in this program. */
export function close(fd: number): void {
  check(libc().calls.close(fd), `close descriptor ${fd}`)
}

/** An `ioctl` with a structure; returns false if the kernel refuses it. */
export function tryIoctl(fd: number, request: number, argument: Uint8Array): boolean {
  return libc().calls.ioctl(fd, request, ptr(argument)) >= 0
}

/** An `ioctl` whose argument is a number or a structure. */
export function ioctl(fd: number, request: number, argument: number | Uint8Array, what: string): number {
  const value = typeof argument === "number" ? argument : ptr(argument)
  return check(libc().calls.ioctl(fd, request, value), `ioctl ${what}`)
}

/** The caller closes the descriptor. */
export function inotifyCreate(): number {
  return check(libc().calls.inotify_init1(O_CLOEXEC), "inotify_init1")
}

/** Watching a path again changes nothing. Returns false if the kernel refuses. */
export function tryInotifyWatch(fd: number, path: string, events: number): boolean {
  return libc().calls.inotify_add_watch(fd, cstring(path), events) >= 0
}

const LOCK_EX = 2
const LOCK_NB = 4

/** Takes an exclusive lock on an open file without waiting; false if another process has it. */
export function tryLock(fd: number): boolean {
  if (libc().calls.flock(fd, LOCK_EX | LOCK_NB) === 0) return true
  const errno = lastErrno()
  if (errnoName(errno) === "EAGAIN") return false
  throw new LinuxError(`flock descriptor ${fd}`, errno)
}

/** The file system's magic number and the ST_* mount flags. */
export function statfs(path: string): { type: number; flags: number } {
  const buffer = new Uint8Array(120)
  check(libc().calls.statfs(cstring(path), buffer), `statfs ${path}`)
  const view = new DataView(buffer.buffer)
  return { type: view.getUint32(0, true), flags: view.getUint32(80, true) }
}

// Namespaces and mounts ----------------------------------------------------------------------------------------------

const CLONE_FS = 0x200
export const CLONE_NEWNS = 0x20000
export const CLONE_NEWUTS = 0x4000000
export const CLONE_NEWNET = 0x40000000

const MOUNT_SETNS_ATTEMPTS_MAX = 8

/**
 * A thread that shares its root and working directory with others cannot enter a mount namespace (setns(2)), so they are
 * unshared first. The runtime may start a compiler or collector thread between the two calls, which shares them again.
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

export const MS_RDONLY = 1
export const MS_NOSUID = 2
export const MS_NODEV = 4
export const MS_NOEXEC = 8
export const MS_REMOUNT = 32
export const MS_BIND = 4096
export const MS_REC = 16384
export const MS_PRIVATE = 1 << 18
export const MS_SLAVE = 1 << 19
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

/** Older C libraries have no wrapper for these calls. */
const SYS_OPEN_TREE = 428
const SYS_MOVE_MOUNT = 429
const AT_FDCWD = -100
const OPEN_TREE_CLONE = 1
const MOVE_MOUNT_F_EMPTY_PATH = 0x4
const MOVE_MOUNT_T_EMPTY_PATH = 0x40

/**
 * A detached bind mount of `path`. Unlike a path, it can be carried into another mount namespace and
 * attached there with `moveMount` (open_tree(2)).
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

export function sethostname(name: string): void {
  const bytes = Buffer.from(name, "utf8")
  check(libc().calls.sethostname(bytes, bytes.length), `sethostname ${name}`)
}

// Processes ----------------------------------------------------------------------------------------------------------

/** Older C libraries have no wrapper for these calls. */
const SYS_PIDFD_OPEN = 434
const SYS_CLOSE_RANGE = 436
const CLOSE_RANGE_CLOEXEC = 4
const SIG_SETMASK = 2

/** A descriptor that refers to the process itself, so that a reused pid cannot be confused with it. */
export function pidfdOpen(pid: number): number {
  return check(Number(libc().calls.syscall(SYS_PIDFD_OPEN, pid, 0, 0, 0, 0)), `pidfd_open ${pid}`)
}

/** Marks every descriptor from `first` up to be closed by `execve`. */
export function closeOnExecFrom(first: number): void {
  check(Number(libc().calls.syscall(SYS_CLOSE_RANGE, first, 0xffffffff, CLOSE_RANGE_CLOEXEC, 0, 0)), "close_range")
}

/** Drops root permanently: switches all threads of this process to the user and groups. */
export function becomeUser({ uid, gid, groups }: { uid: number; gid: number; groups: readonly number[] }): void {
  const { calls } = libc()
  const list = new Uint32Array(groups.length > 0 ? groups : [gid])
  check(calls.setgroups(list.length, list), "setgroups")
  check(calls.setgid(gid), `setgid ${gid}`)
  check(calls.setuid(uid), `setuid ${uid}`)
}

/** Signal 0 only checks whether a signal could be sent. Returns false if there is no such process. */
export function kill(pid: number, signal: number): boolean {
  if (libc().calls.kill(pid, signal) === 0) return true
  const errno = lastErrno()
  if (errnoName(errno) === "ESRCH") return false
  throw new LinuxError(`kill ${pid}`, errno)
}

const RLIMIT_NOFILE = 7

/** This process's RLIMIT_NOFILE. */
export function openFilesLimit(): { soft: number; hard: number } {
  const limit = new BigUint64Array(2)
  check(libc().calls.prlimit(0, RLIMIT_NOFILE, null, limit), "prlimit RLIMIT_NOFILE")
  return { soft: Number(limit[0]), hard: Number(limit[1]) }
}

/** False if the kernel refuses: `hard` is raised without CAP_SYS_RESOURCE, or beyond fs.nr_open. */
export function trySetOpenFilesLimit({ soft, hard }: { soft: number; hard: number }): boolean {
  const limit = new BigUint64Array([BigInt(soft), BigInt(hard)])
  return libc().calls.prlimit(0, RLIMIT_NOFILE, limit, null) === 0
}

export function prctl(option: number, a = 0, b = 0, c = 0, d = 0): number {
  return check(libc().calls.prctl(option, a, b, c, d), `prctl ${option}`)
}

/** Sets a signal's action to the default one. */
export function signalDefault(signal: number): void {
  libc().calls.signal(signal, null)
}

/** Unblocks all signals, since execve keeps the mask. */
export function unblockSignals(): void {
  const set = new Uint8Array(128)
  libc().calls.sigemptyset(set)
  check(libc().calls.sigprocmask(SIG_SETMASK, set, null), "sigprocmask")
}

export function getpid(): number {
  return libc().calls.getpid()
}

export function gettid(): number {
  return libc().calls.gettid()
}

/** Returns a function that replaces this program without allocating, and returns the error number if that fails. */
export function prepareExecve(file: string, argv: readonly string[], env: readonly string[]): () => number {
  const strings = [file, ...argv, ...env].map(cstring)
  const pointer = (index: number): bigint => BigInt(ptr(strings[index]!))
  const argvPointers = new BigUint64Array([...argv.map((_, i) => pointer(1 + i)), 0n])
  const envPointers = new BigUint64Array([...env.map((_, i) => pointer(1 + argv.length + i)), 0n])
  const { execve } = libc().calls
  return () => {
    execve(strings[0]!, argvPointers, envPointers)
    return lastErrno()
  }
}
