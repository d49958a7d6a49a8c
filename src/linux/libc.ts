/**
 * The system calls for files and descriptors of any kind. A failed call throws a `LinuxError` that names the call and
 * its object. Constants have their x86-64 and arm64 values. A new function must also be declared in `ffi.ts`.
 */
import { errnoName, LinuxError } from "./errno.ts"
import { check, cstring, lastErrno, libc, ptr } from "./ffi.ts"

/** The event bits of poll(2) (include/uapi/asm-generic/poll.h). */
export const POLLIN = 0x1
export const POLLOUT = 0x4
export const POLLPRI = 0x2
export const POLLERR = 0x8

/**
 * Waits up to `timeoutMs` (-1: without a limit; fractions count) until one of the descriptors can be read or has ended.
 * Returns the events of each.
 */
export function pollReadable(fds: readonly number[], timeoutMs: number): number[] {
  const pollFds = new Int32Array(fds.flatMap((fd) => [fd, POLLIN]))
  // The timeout is a `struct timespec`: seconds and nanoseconds.
  const timeout = BigInt64Array.from([timeoutMs / 1_000, (timeoutMs % 1_000) * 1e6], (part) => BigInt(Math.floor(part)))
  const count = libc().calls.ppoll(pollFds, fds.length, timeoutMs < 0 ? null : timeout, null)
  // An interruption by a signal (EINTR, 4) counts as a timeout.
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

/** Creates an epoll instance. The caller closes the descriptor. */
export function epollCreate(): number {
  return check(libc().calls.epoll_create1(O_CLOEXEC), "epoll_create1")
}

/** Makes `epoll` readable while `fd` has one of the events of `poll`, or an error (epoll(7)). */
export function epollWatch(epoll: number, fd: number, events = POLLIN): void {
  // `struct epoll_event`: the events, then data that is not used here. EPOLLIN equals POLLIN.
  const event = new Uint32Array([events, 0, 0, 0])
  check(libc().calls.epoll_ctl(epoll, EPOLL_CTL_ADD, fd, event), `epoll_ctl descriptor ${fd}`)
}

export const O_RDONLY = 0
export const O_RDWR = 2
export const O_CREAT = 0o100
export const O_EXCL = 0o200
export const O_NONBLOCK = 0o4000
export const O_CLOEXEC = 0o2000000
export const O_PATH = 0o10000000

export function open(path: string, flags: number, mode = 0): number {
  return check(libc().calls.open(cstring(path), flags | O_CLOEXEC, mode), `open ${path}`)
}

/** Reads from a descriptor. Returns the number of bytes, or a negative number if the kernel refuses, as with EAGAIN. */
export function tryRead(fd: number, into: Uint8Array): number {
  return libc().calls.read(fd, into, into.length)
}

/** Writes to a descriptor. Returns the number of bytes, or a negative number if the kernel refuses, as with EAGAIN. */
export function tryWrite(fd: number, bytes: Uint8Array): number {
  return libc().calls.write(fd, bytes, bytes.length)
}

/**
 * Writes all bytes at `offset`. Unlike Bun's `writeSync` it calls the C library, where the power-cut tests record the
 * write.
 */
export function writeAt(fd: number, bytes: Uint8Array, offset: number): void {
  for (let done = 0; done < bytes.length;) {
    const rest = done === 0 ? bytes : bytes.subarray(done)
    done += check(libc().calls.pwrite(fd, rest, rest.length, offset + done), `write descriptor ${fd}`)
  }
}

const FALLOC_FL_KEEP_SIZE = 1

/** Allocates disk space for a range of a file, also after its end. The size and the content stay as they are. */
export function preallocate(fd: number, offset: number, length: number): void {
  check(libc().calls.fallocate(fd, FALLOC_FL_KEEP_SIZE, offset, length), `fallocate descriptor ${fd}`)
}

/** Creates a pipe. Both ends are close-on-exec. */
export function pipe(): { reader: number; writer: number } {
  const ends = new Int32Array(2)
  check(libc().calls.pipe2(ends, O_CLOEXEC), "pipe2")
  return { reader: ends[0]!, writer: ends[1]! }
}

/** Makes `target` refer to the file of `fd`. */
export function dup2(fd: number, target: number): void {
  check(libc().calls.dup2(fd, target), `dup2 descriptor ${fd}`)
}

/** Closes a descriptor. Throws for an invalid descriptor, which is a bug in this program. */
export function close(fd: number): void {
  check(libc().calls.close(fd), `close descriptor ${fd}`)
}

/** Passes `fd` to `use`, and closes it afterwards. */
export function closeAfter<T>(fd: number, use: (fd: number) => T): T {
  try {
    return use(fd)
  } finally {
    close(fd)
  }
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

/** Creates an inotify instance. The caller closes the descriptor. */
export function inotifyCreate(): number {
  return check(libc().calls.inotify_init1(O_CLOEXEC), "inotify_init1")
}

/** Adds an inotify watch, and returns false if the kernel refuses. Watching a path again changes nothing. */
export function tryInotifyWatch(fd: number, path: string, events: number): boolean {
  return libc().calls.inotify_add_watch(fd, cstring(path), events) >= 0
}

/** LOCK_SH and LOCK_EX of flock(2). */
const LOCKS = { shared: 1, exclusive: 2 } as const
const LOCK_NB = 4
const LOCK_UN = 8

/** Locks an open file without waiting; false if another process has a conflicting lock. */
export function tryLock(fd: number, kind: keyof typeof LOCKS = "exclusive"): boolean {
  if (libc().calls.flock(fd, LOCKS[kind] | LOCK_NB) === 0) return true
  const errno = lastErrno()
  if (errnoName(errno) === "EAGAIN") return false
  throw new LinuxError(`flock descriptor ${fd}`, errno)
}

export function unlock(fd: number): void {
  check(libc().calls.flock(fd, LOCK_UN), `unlock descriptor ${fd}`)
}

const AT_FDCWD = -100
const STATX_INO = 0x100

/**
 * Returns a function that reads the current device and inode of a path. Unlike stat(2) it does not ask for the times.
 * After such a query, the file's next write gets a new timestamp (Documentation/filesystems/multigrain-ts.rst), and its
 * flush may have to write the inode too.
 */
export function fileIdentityReader(path: string): () => string {
  // The buffers are reused, because creating them takes longer than the system call.
  const name = cstring(path)
  const fields = new Uint32Array(64)
  const operation = `statx ${path}`
  return () => {
    check(libc().calls.statx(AT_FDCWD, name, 0, STATX_INO, fields), operation)
    // `struct statx`: the halves of stx_ino are at byte 32, stx_dev_major and stx_dev_minor at byte 136.
    return `${fields[34]}:${fields[35]}:${fields[8]}:${fields[9]}`
  }
}

/** The file system's magic number and the ST_* mount flags. */
export function statfs(path: string): { type: number; flags: number } {
  const buffer = new Uint8Array(120)
  check(libc().calls.statfs(cstring(path), buffer), `statfs ${path}`)
  const view = new DataView(buffer.buffer)
  return { type: view.getUint32(0, true), flags: view.getUint32(80, true) }
}
