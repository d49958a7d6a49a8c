/** Passes an open file to another process over a Unix socket (SCM_RIGHTS in unix(7)), which Bun cannot do. */
import { addressOf, check, cstring, libc } from "../ffi.ts"
import { close } from "../libc.ts"
import { AF_UNIX, bind, openSocket, SOCK_CLOEXEC, SOCK_NONBLOCK, SOL_SOCKET, socket } from "./sockets.ts"

const SOCK_STREAM = 1
const SCM_RIGHTS = 1
const BACKLOG_MAX_CONNECTIONS = 128
/** The size of `struct cmsghdr` with one descriptor, without its padding. */
const CONTROL_BYTES = 20
/** The descriptor's index among the control message's 32-bit words. */
const DESCRIPTOR_WORD = 4

// On a 64-bit machine, a message has `struct msghdr`, `struct iovec`, one data byte and the control message at these offsets.
const IOVEC_AT = 56
const DATA_AT = 72
const CONTROL_AT = 80
const MESSAGE_BYTES = 104

/** Connects a blocking Unix socket and returns its descriptor, or null if the connection fails for any reason. */
export function connectUnix(path: string): number | null {
  const fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0)
  const address = unixAddress(path)
  if (libc().calls.connect(fd, address, address.length) === 0) return fd
  close(fd)
  return null
}

/** Returns a `struct sockaddr_un`. A leading `@` stands for the zero byte of an abstract address, as in ss(8). */
function unixAddress(path: string): Uint8Array {
  const name = path.startsWith("@") ? [0, ...Buffer.from(path.slice(1))] : cstring(path)
  return Uint8Array.from([AF_UNIX, 0, ...name])
}

/** Returns a listening socket. An abstract address exists only in the network namespace `namespace`. */
export function listenUnix(path: string, namespace: string): number {
  return openSocket({ family: AF_UNIX, type: SOCK_STREAM | SOCK_NONBLOCK, protocol: 0, namespace }, (fd) => {
    bind(fd, unixAddress(path))
    check(libc().calls.listen(fd, BACKLOG_MAX_CONNECTIONS), `listen ${path}`)
    return fd
  })
}

/** Returns the next connection, which is blocking, or null if none can be accepted now. */
export function acceptUnix(listener: number): number | null {
  const fd = libc().calls.accept4(listener, null, null, SOCK_CLOEXEC)
  return fd < 0 ? null : fd
}

export function sendDescriptor(connection: number, fd: number): void {
  check(libc().calls.sendmsg(connection, messageWith(fd).message, 0), "send a descriptor")
}

/**
 * Blocks until a descriptor arrives. Returns null if the peer closes the connection or sends data without a descriptor.
 */
export function receiveDescriptor(connection: number): number | null {
  const { message, control } = messageWith(-1)
  check(libc().calls.recvmsg(connection, message, 0), "receive a descriptor")
  return control[DESCRIPTOR_WORD]! < 0 ? null : control[DESCRIPTOR_WORD]!
}

function messageWith(fd: number): { message: Uint8Array; control: Int32Array } {
  const message = new Uint8Array(new ArrayBuffer(MESSAGE_BYTES))
  const at = (offset: number) => addressOf(message) + BigInt(offset)
  const control = new Int32Array(message.buffer, CONTROL_AT)
  // The fields are msg_name, msg_namelen, msg_iov, msg_iovlen, msg_control, msg_controllen and msg_flags.
  new BigUint64Array(message.buffer).set([0n, 0n, at(IOVEC_AT), 1n, at(CONTROL_AT), BigInt(control.byteLength), 0n])
  new BigUint64Array(message.buffer, IOVEC_AT).set([at(DATA_AT), 1n])
  control.set([CONTROL_BYTES, 0, SOL_SOCKET, SCM_RIGHTS, fd])
  return { message, control }
}
