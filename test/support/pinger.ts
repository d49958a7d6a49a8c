/** Sends single pings from a namespace without a process for each, and records the answers. */
import { close } from "../../src/linux/libc.ts"
import {
  MSG_DONTWAIT,
  recv,
  SO_RCVBUFFORCE,
  SOCK_CLOEXEC,
  SOCK_RAW,
  SOL_SOCKET,
  sendto,
  setsockopt,
  socket,
} from "../../src/linux/net/sockets.ts"
import { withNamespace } from "../../src/linux/namespaces.ts"
import { echoRequest } from "./frames.ts"

const AF_INET = 2
const IPPROTO_ICMP = 1
const ICMP_ECHO_REPLY = 0
/** Offset of ICMP in the received packet, after the IPv4 header. */
const ICMP_AT = 20
const BUFFER_BYTES = 4 << 20

export class Pinger {
  readonly #fd: number
  readonly #sent = new Map<number, string>()
  readonly #answered = new Set<number>()
  readonly #into = Buffer.alloc(2_048)

  /** `namespace` is a path for this process. */
  constructor(namespace: string) {
    this.#fd = withNamespace(namespace, () => socket(AF_INET, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_ICMP))
    setsockopt(this.#fd, SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
  }

  /** Sends one echo request. */
  ping(address: string): void {
    const sequence = this.#sent.size
    this.#sent.set(sequence, address)
    const target = Buffer.alloc(16)
    target.writeUInt16LE(AF_INET, 0)
    target.set(address.split(".").map(Number), 4)
    sendto(this.#fd, echoRequest("first", sequence), target)
    this.#drain()
  }

  /** Addresses that have not answered yet. */
  unanswered(): string[] {
    this.#drain()
    return [...this.#sent].filter(([sequence]) => !this.#answered.has(sequence)).map(([, address]) => address)
  }

  #drain(): void {
    for (;;) {
      const length = recv(this.#fd, this.#into, MSG_DONTWAIT)
      if (length < ICMP_AT + 8) return
      if (this.#into[ICMP_AT] === ICMP_ECHO_REPLY) this.#answered.add(this.#into.readUInt16BE(ICMP_AT + 6))
    }
  }

  close(): void {
    close(this.#fd)
  }
}
