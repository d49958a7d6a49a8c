/**
 * Sends packets between network namespaces and records where they arrive. The sockets belong to this process, so a round
 * of some hundred probes starts no program. None outlives its round, as it would keep its namespace alive.
 */
import { LinuxError } from "../../src/linux/errno.ts"
import { libc as library } from "../../src/linux/ffi.ts"
import { AF_INET6, socketAddress } from "../../src/linux/net/ip-sockets.ts"
import { close } from "../../src/linux/libc.ts"
import * as libc from "../../src/linux/net/sockets.ts"
import { withNamespace } from "../../src/linux/namespaces.ts"
import { address4, address6 } from "../support/frames.ts"
import { SECRET } from "../support/tunnel.ts"
import { SERVICE_PORT } from "./service.ts"
import { backOff, watchForAbsence } from "../support/wait.ts"

export interface Probe {
  /** The name of a place. */
  from: string
  protocol: "udp" | "tcp"
  address: string
  port: number
  /** Whether the round waits for its answer. */
  isAwaited: boolean
  /** Whether its payload is `SECRET`, else `PUBLIC`. */
  isSecret?: boolean
  /** Whether it exceeds the MTU, so that its first fragment has the full size. */
  isLarge?: boolean
}

export interface Outcome {
  /** The place that received it. */
  receiver: string | null
  isAnswered: boolean
}

export const PUBLIC = "marked-as-public"

const ANSWER_TIMEOUT_MS = 1_000
/**
 * The wait after the last awaited answer. Probes that must not arrive are sent first, by the same devices and queues, and
 * the kernel forwards most within the system call.
 */
const GRACE_MS = 5
const LARGE_BYTES = 1_500
const SOCK_STREAM = 1
const SOCK_DGRAM = 2
const SO_LINGER = 13
/** `struct linger` with which a close resets the connection. */
const RESET_AT_CLOSE = new Uint8Array(new Int32Array([1, 0]).buffer)
const AF_PACKET = 17
/** ETH_P_ALL in network byte order. */
const ALL_PROTOCOLS = 0x0300
const TAP_BUFFER_BYTES = 16 << 20
const FLAGS = libc.SOCK_CLOEXEC | libc.SOCK_NONBLOCK

/** `places` has the path of each namespace by its name; all of them listen on `SERVICE_PORT`. */
export async function sendProbes(places: Map<string, string>, probes: readonly Probe[]): Promise<Outcome[]> {
  using round = new Round(places, probes)
  for (const isAwaited of [false, true])
    for (const [id, probe] of probes.entries()) if (probe.isAwaited === isAwaited) round.send(id, probe)
  await awaitAnswers(() => round.receive())
  round.receive()
  return round.outcomes
}

/** Calls `receive` until it returns true or the time is over. Receive once more afterwards. */
export async function awaitAnswers(receive: () => boolean): Promise<void> {
  const end = performance.now() + ANSWER_TIMEOUT_MS
  for (let pauseMs = 1; !receive() && performance.now() < end; pauseMs *= 2) await backOff(pauseMs)
  await watchForAbsence(GRACE_MS)
}

class Round {
  readonly outcomes: Outcome[]
  readonly #sockets = new Map<string, { listener: number; sender: number }>()
  /** By the probe's id. */
  readonly #connections = new Map<number, number>()
  readonly #resources = new DisposableStack()
  /** Tells this round's packets from late ones of an earlier round. */
  readonly #id = crypto.randomUUID()

  constructor(
    private readonly places: Map<string, string>,
    private readonly probes: readonly Probe[],
  ) {
    this.outcomes = probes.map(() => ({ receiver: null, isAnswered: false }))
    try {
      for (const [place, path] of places) withNamespace(path, () => this.#listen(place))
    } catch (error) {
      this.#resources.dispose()
      throw error
    }
  }

  #listen(place: string): void {
    const open = () => this.#resources.adopt(libc.socket(AF_INET6, SOCK_DGRAM | FLAGS, 0), close)
    const listener = open()
    const sender = open()
    libc.bind(listener, socketAddress(address6("::"), SERVICE_PORT))
    this.#sockets.set(place, { listener, sender })
    const greeter = { open: (socket: Bun.Socket) => void socket.write(place), data() {}, error() {} }
    const server = Bun.listen({ hostname: "0.0.0.0", port: SERVICE_PORT, socket: greeter })
    this.#resources.defer(() => server.stop(true))
  }

  send(id: number, { from, protocol, address, port, isSecret, isLarge }: Probe): void {
    const bytes = address.includes(":")
      ? address6(address)
      : Buffer.concat([address6("::ffff:0:0").subarray(0, 12), address4(address)])
    if (protocol === "tcp") return this.#connect(id, from, socketAddress(bytes, port))
    const payload = Buffer.from(`${this.#id} ${id} ${isSecret ? SECRET : PUBLIC}`.padEnd(isLarge ? LARGE_BYTES : 0))
    trySend(this.#sockets.get(from)!.sender, payload, socketAddress(bytes, port))
  }

  /** Not by `Bun.connect`, which cannot give up a handshake. One that fails gets no greeting. */
  #connect(id: number, from: string, address: Uint8Array): void {
    const open = () => libc.socket(AF_INET6, SOCK_STREAM | FLAGS, 0)
    const fd = this.#resources.adopt(withNamespace(this.places.get(from)!, open), close)
    libc.setsockopt(fd, libc.SOL_SOCKET, SO_LINGER, RESET_AT_CLOSE)
    library().calls.connect(fd, address, address.length)
    this.#connections.set(id, fd)
  }

  /** Echoes the datagrams that have arrived. True if all awaited probes are answered. */
  receive(): boolean {
    for (const [place, { listener }] of this.#sockets)
      for (const { outcome, payload, source } of this.#datagrams(listener)) {
        outcome.receiver = place
        trySend(listener, payload, source)
      }
    for (const { sender } of this.#sockets.values())
      for (const { outcome } of this.#datagrams(sender)) outcome.isAnswered = true
    const greeting = Buffer.alloc(128)
    for (const [id, fd] of this.#connections) {
      const length = libc.recv(fd, greeting)
      if (length > 0) this.outcomes[id] = { receiver: greeting.toString("utf8", 0, length), isAnswered: true }
    }
    return this.probes.every((probe, id) => !probe.isAwaited || this.outcomes[id]!.isAnswered)
  }

  *#datagrams(fd: number) {
    const buffer = Buffer.alloc(128)
    const source = new Uint8Array(28)
    for (let length = libc.recvfrom(fd, buffer, source); length >= 0; length = libc.recvfrom(fd, buffer, source)) {
      const [round, id] = buffer.toString("latin1", 0, length).split(" ")
      if (round === this.#id) yield { outcome: this.outcomes[Number(id)]!, payload: buffer.subarray(0, length), source }
    }
  }

  [Symbol.dispose](): void {
    this.#resources.dispose()
  }
}

/** A packet that the kernel refuses, as without a route, counts as lost. */
function trySend(fd: number, payload: Uint8Array, address: Uint8Array): void {
  try {
    libc.sendto(fd, payload, address)
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
  }
}

/** Records the frames of all devices of a namespace. */
export class Tap {
  readonly #fd: number

  constructor(namespace: string) {
    this.#fd = withNamespace(namespace, () => libc.socket(AF_PACKET, libc.SOCK_RAW | FLAGS, ALL_PROTOCOLS))
    libc.setsockopt(this.#fd, libc.SOL_SOCKET, libc.SO_RCVBUFFORCE, TAP_BUFFER_BYTES)
  }

  /** The beginnings of the frames since the last call, as one text. */
  read(): string {
    const frame = Buffer.alloc(256)
    let text = ""
    for (let length = libc.recv(this.#fd, frame); length >= 0; length = libc.recv(this.#fd, frame))
      text += frame.toString("latin1", 0, length)
    return text
  }

  [Symbol.dispose](): void {
    close(this.#fd)
  }
}
