/**
 * A synchronous HTTP request over a Unix socket. It costs a fraction of a millisecond, while a start of `ovl` costs some 50 ms of
 * processor time: tests that poll the state of a node would otherwise spend most of their time on that.
 */
import { dlopen, ptr } from "bun:ffi"
import { type HttpResponse, parseResponse } from "./http-connection.ts"
import { close } from "../../src/linux/libc.ts"
import { AF_UNIX, recv, send, setsockopt, SOCK_CLOEXEC, SOL_SOCKET, socket } from "../../src/linux/net/sockets.ts"

const SOCK_STREAM = 1
const SO_RCVTIMEO = 20
const TIMEOUT_S = 20n
const { connect } = dlopen("libc.so.6", { connect: { args: ["i32", "ptr", "u32"], returns: "i32" } }).symbols

/** Throws if the socket has no listener, or no complete response arrives in time. */
export function requestSync(path: string, method: string, target: string): HttpResponse {
  const fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0)
  try {
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, new Uint8Array(BigInt64Array.of(TIMEOUT_S, 0n).buffer))
    // `struct sockaddr_un`: family and path with its final zero.
    const address = Buffer.from(`\x01\0${path}\0`)
    if (connect(fd, ptr(address), address.length) !== 0) throw new Error(`${path}: no daemon listens`)
    const request = Buffer.from(`${method} ${target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n`)
    send(fd, request, request.length)
    return receive(fd, `${method} ${target}`)
  } finally {
    close(fd)
  }
}

function receive(fd: number, what: string): HttpResponse {
  const chunk = Buffer.alloc(65_536)
  let received = Buffer.alloc(0)
  for (;;) {
    const length = recv(fd, chunk)
    if (length <= 0) throw new Error(`${what}: no complete response`)
    received = Buffer.concat([received, chunk.subarray(0, length)])
    const response = parseResponse(received)
    if (response !== null) return response
  }
}
