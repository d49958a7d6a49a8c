/** Passes an open file to another process over a Unix socket (SCM_RIGHTS in unix(7)). */
import { addressOf, check, cstring, libc } from "./ffi.ts"
import { AF_UNIX, close, SOCK_CLOEXEC, SOL_SOCKET, socket } from "./libc.ts"

const SOCK_STREAM = 1
const SCM_RIGHTS = 1
/** `struct cmsghdr` with one descriptor, without its padding. */
const CONTROL_BYTES = 20
const DESCRIPTOR_AT = 4
const F_SETPIPE_SZ = 1_031

/** A blocking socket; null if nothing listens at the path. */
export function connectUnix(path: string): number | null {
  const fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0)
  const address = Uint8Array.from([AF_UNIX, 0, ...cstring(path)])
  if (libc().calls.connect(fd, address, address.length) === 0) return fd
  close(fd)
  return null
}

export function sendDescriptor(connection: number, fd: number): void {
  check(libc().calls.sendmsg(connection, messageWith(fd).header, 0), "send a descriptor")
}

/** Blocks until a descriptor arrives. Null if the peer closes the connection first. */
export function receiveDescriptor(connection: number): number | null {
  const { header, control } = messageWith(-1)
  check(libc().calls.recvmsg(connection, header, 0), "receive a descriptor")
  return control[DESCRIPTOR_AT]! < 0 ? null : control[DESCRIPTOR_AT]!
}

/** Builds a `struct msghdr`, followed in memory by its `struct iovec`, one data byte and the control message. */
function messageWith(fd: number): { header: Uint8Array; control: Int32Array } {
  const header = new Uint8Array(new ArrayBuffer(104))
  const [vector, data, control] = [56, 72, 80]
  const at = (offset: number) => addressOf(header) + BigInt(offset)
  new BigUint64Array(header.buffer).set([0n, 0n, at(vector), 1n, at(control), 24n, 0n, at(data), 1n])
  const words = new Int32Array(header.buffer, control)
  words.set([CONTROL_BYTES, 0, SOL_SOCKET, SCM_RIGHTS, fd])
  return { header, control: words }
}

/** Lets a pipe hold this many bytes, so that its ends wake each other less often. Other files stay as they are. */
export function enlargePipe(fd: number, bytes: number): void {
  libc().calls.fcntl(fd, F_SETPIPE_SZ, bytes)
}
