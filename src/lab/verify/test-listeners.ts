/**
 * TCP and UDP listeners that `ovl lab verify` opens in workloads for the expectations about ports. They reply with the
 * workload's name.
 */
import { OvlError } from "../../base/errors.ts"
import { REPLY_TIMEOUT_MS } from "../limits.ts"
import { isErrno } from "../../linux/errno.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { announceProbe } from "./probe-file.ts"

export interface TestListener {
  netns: string
  /** The name of the workload, which the listener sends as its reply. */
  name: string
  protocol: "tcp" | "udp"
  /** The address that is tested, so that replies come from it. */
  address: string
  port: number
}

export interface TestListeners extends Disposable {
  /** The listeners that were not opened, because a program of the workload has their address and port. */
  leftToOwner: TestListener[]
}

/**
 * Opens the listeners, except on a port that a program uses at any address: a server that listens only on 127.0.0.1
 * must not appear reachable. If one listener fails, all are closed. Errors: probe_failed.
 */
export async function openTestListeners(listeners: readonly TestListener[]): Promise<TestListeners> {
  const inUse = new Set<TestListener>()
  for (const listener of listeners) {
    const wildcard = await openTestListener({ ...listener, address: wildcardOf(listener.address) })
    if (wildcard === "in use") inUse.add(listener)
    else wildcard?.[Symbol.dispose]()
  }
  using opened = new DisposableStack()
  const leftToOwner: TestListener[] = []
  for (const listener of listeners) {
    const socket = await openTestListener(listener)
    if (socket === "in use") leftToOwner.push(listener)
    else if (inUse.has(listener)) socket?.[Symbol.dispose]()
    else opened.use(socket)
  }
  return Object.assign(opened.move(), { leftToOwner })
}

/**
 * Opens one listener. Returns null if the namespace lacks the address or cannot use it, as with an IPv6 address that is
 * tentative or on a link that is down.
 */
async function openTestListener(wanted: TestListener): Promise<Disposable | "in use" | null> {
  const { netns, name, protocol, address, port } = wanted
  try {
    if (protocol === "udp") return await startResponder(netns, name, address, port)
    const socket = {
      open: (peer: Bun.Socket) => void peer.end(`${name}\n`),
      data: () => {},
      error: () => {},
    }
    const listener = withNamespace(netns, () => Bun.listen({ hostname: address, port, socket }))
    return { [Symbol.dispose]: () => listener.stop(true) }
  } catch (error) {
    const cause = error instanceof OvlError ? error.cause : error
    if (isErrno(cause, "EADDRINUSE")) return "in use"
    if (isErrno(cause, "EADDRNOTAVAIL")) return null
    if (error instanceof OvlError) throw error
    throw new OvlError("probe_failed", `cannot listen on TCP port ${port} in ${name}: ${String(error)}`)
  }
}

/**
 * The wait for a greeting is split into this many timers, so that a stall of this process, which may also run the
 * listener, uses up only one of them.
 */
const GREETING_TURNS = 5
const GREETING_TURN_MS = REPLY_TIMEOUT_MS / 4 / GREETING_TURNS

/**
 * Connects to a TCP port and returns the first data, "" if the server sends nothing at once, null without a connection.
 * It sends `request` first.
 */
export function readGreeting(
  netns: string,
  address: string,
  port: number,
  timeoutMs: number,
  request = "",
): Promise<string | null> {
  const { promise, resolve } = Promise.withResolvers<string | null>()
  let text = ""
  let isOpen = false
  const finish = () => resolve(isOpen ? text.trim() : null)
  let timer = setTimeout(finish, timeoutMs)
  const awaitGreeting = (turns: number): void => {
    timer = setTimeout(() => (turns > 1 ? awaitGreeting(turns - 1) : finish()), GREETING_TURN_MS)
  }
  const socket = {
    open: (peer: Bun.Socket) => {
      isOpen = true
      if (request) peer.write(request)
      // Many servers wait for a request: an accepted connection is enough.
      clearTimeout(timer)
      awaitGreeting(GREETING_TURNS)
    },
    data: (_: Bun.Socket, chunk: Buffer) => {
      text += chunk.toString()
      finish()
    },
    close: finish,
    error: finish,
    connectError: finish,
  }
  announceProbe(netns, { to: address, protocol: "tcp", port, durationMs: timeoutMs })
  const connection = withNamespace(netns, () => Bun.connect({ hostname: address, port, socket }))
  connection.catch(() => finish())
  return promise.finally(() => {
    clearTimeout(timer)
    connection.then((peer) => peer.end()).catch(() => {})
  })
}

// The rest of this file sends UDP requests and replies between namespaces. Responders reply with the workload's name,
// so that a check knows which workload replied; a ping cannot tell.

/** The UDP port of the responders. It is below the ephemeral port range, and not assigned to a service. */
export const ECHO_PORT = 27_946

/** Number of pending ICMP errors that a send may have to clear first. */
const SEND_ATTEMPTS = 8
const ICMP_ERRORS = ["ECONNREFUSED", "ENETUNREACH", "EHOSTUNREACH", "EACCES"] as const

/**
 * Replies to every datagram with `<name> <source address> <datagram>`. `address` is also the source of the replies: on
 * a host with several addresses, pass the one that is tested. Errors: probe_failed.
 */
export function startResponder(
  netns: string,
  name: string,
  address = "0.0.0.0",
  port = ECHO_PORT,
): Promise<Disposable> {
  return answerByUdp({ netns, name, address, port }, (question, source) => `${name} ${source} ${question.toString()}`)
}

/** Replies to every datagram with the result of `answerTo`, unless that is null. Errors: probe_failed. */
export async function answerByUdp(
  { netns, name, address, port }: Omit<TestListener, "protocol">,
  answerTo: (question: Buffer, source: string) => string | Uint8Array | null,
): Promise<Disposable> {
  const data = (socket: Socket, question: Buffer, sourcePort: number, source: string) => {
    const answer = answerTo(question, source)
    if (answer) trySend(socket, answer, source, sourcePort)
  }
  // ICMP errors from closed sockets of earlier requests are ignored.
  const socket = { data, error: () => {} }
  try {
    const responder = await withNamespace(netns, () => Bun.udpSocket({ hostname: address, port, socket }))
    return { [Symbol.dispose]: () => responder.close() }
  } catch (cause) {
    throw new OvlError("probe_failed", `cannot listen on UDP port ${port} in ${name}: ${String(cause)}`, { cause })
  }
}

export interface Answer {
  /** Name of the responder; "" if another program has replied. */
  name: string
  /** Source address that the responder saw. */
  seen: string
}

/**
 * The timeout is divided into this many ticks. The request is resent after some of them, because a datagram may be
 * lost.
 */
const TIMEOUT_TICKS = 10
const RESEND_TICKS: readonly number[] = [4, 7]

/** Sends `question` and returns the reply, or null after `timeoutMs`. */
export function askByUdp(
  netns: string,
  address: string,
  question: string,
  timeoutMs: number,
  port = ECHO_PORT,
): Promise<Answer | null> {
  return exchangeByUdp(netns, { address, port, data: question }, timeoutMs, (reply) => {
    const [name = "", seen = "", echoed = ""] = reply.toString().split(" ")
    if (echoed === question) return { name, seen }
    return port === ECHO_PORT ? null : { name: "", seen: "" }
  })
}

interface Datagram {
  address: string
  port: number
  data: string | Uint8Array
}

/**
 * Sends a request and returns the first reply that `read` accepts, or null after `timeoutMs`. Only time in which this
 * process runs counts: on a busy machine, or in a large lab, a reply may be waiting while other checks keep the event
 * loop busy.
 */
export async function exchangeByUdp<T>(
  netns: string,
  { address, port, data: question }: Datagram,
  timeoutMs: number,
  read: (reply: Buffer) => T | null,
): Promise<T | null> {
  const { promise, resolve } = Promise.withResolvers<T | null>()
  const socket = await openUdpSocket(netns, address, (reply) => {
    const answer = read(reply)
    if (answer !== null) resolve(answer)
  })
  announceProbe(netns, { to: address, protocol: "udp", port, durationMs: timeoutMs })
  let ticks = 0
  const tick = () => {
    if (++ticks === TIMEOUT_TICKS) return resolve(null)
    if (RESEND_TICKS.includes(ticks)) trySend(socket, question, address, port)
    timer = setTimeout(tick, timeoutMs / TIMEOUT_TICKS)
  }
  let timer = setTimeout(tick, timeoutMs / TIMEOUT_TICKS)
  try {
    // A send error such as "no route" counts as no reply.
    trySend(socket, question, address, port)
    return await promise
  } finally {
    clearTimeout(timer)
    socket.close()
  }
}

/** Sends datagrams from a namespace without waiting for replies. Their addresses are of one family. */
export async function sendDatagrams(netns: string, datagrams: Datagram[]): Promise<void> {
  const socket = await openUdpSocket(netns, datagrams[0]?.address ?? "", () => {})
  try {
    for (const { address, port, data } of datagrams) {
      announceProbe(netns, { to: address, protocol: "udp", port, durationMs: 0 })
      trySend(socket, data, address, port)
    }
  } finally {
    socket.close()
  }
}

type Socket = Bun.udp.Socket<"buffer">

/** Opens a socket of the address family of `address`. */
function openUdpSocket(netns: string, address: string, onData: (data: Buffer) => void): Promise<Socket> {
  const socket = { data: (_: Socket, data: Buffer) => onData(data), error: () => {} }
  return withNamespace(netns, () => Bun.udpSocket({ hostname: wildcardOf(address), socket }))
}

/** Returns the wildcard address of the address's family. A socket bound to `::` takes the IPv4 port too. */
function wildcardOf(address: string): string {
  return address.includes(":") ? "::" : "0.0.0.0"
}

/**
 * Sends a datagram and ignores errors. After an ICMP error for an earlier datagram, the next send fails with that error
 * without sending anything: so it is repeated.
 */
function trySend(socket: Socket, data: string | Uint8Array, address: string, port: number): void {
  for (let attempt = 0; attempt < SEND_ATTEMPTS; attempt++) {
    try {
      socket.send(data, port, address)
      return
    } catch (error) {
      if (!ICMP_ERRORS.some((name) => isErrno(error, name))) return
    }
  }
}
