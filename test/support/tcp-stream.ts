/** One open TCP connection whose full-size segments carry a marked payload. */
import type { TestNode } from "./cluster.ts"
import type { Background, TestHost } from "./host.ts"
import { SECRET } from "./tunnel.ts"
import { until } from "./wait.ts"

export const ECHO_PORT = 7_100
const FLOW_WAIT_MS = 60_000

const ECHO = `
import socket, threading
def echo(peer, _):
    try:
        while data := peer.recv(65536): peer.sendall(data)
    except OSError: pass
listener = socket.create_server(("", ${ECHO_PORT}), family=socket.AF_INET6, dualstack_ipv6=True)
print("listening", flush=True)
while True: threading.Thread(target=echo, args=listener.accept(), daemon=True).start()`

/** Arguments: address, port and text. Prints the size of a segment after each block that has come back. */
const SEND = `
import socket, sys, time
block = sys.argv[3].encode() * 500
peer = socket.create_connection((sys.argv[1], int(sys.argv[2])))
echo = peer.makefile("rb")
while True:
    peer.sendall(block)
    assert echo.read(len(block)) == block, "the echo differs"
    print(peer.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG), flush=True)
    time.sleep(0.1)`

/** A network namespace of a machine. */
export interface Place {
  machine: TestHost
  netns: string
}

export function placeOf(node: TestNode, endpoint: string): Place {
  return { machine: node.machine, netns: node.endpoint(endpoint).netns! }
}

function python({ machine, netns }: Place, ...words: string[]): Background {
  return machine.start(["nsenter", `--net=${netns}`, "python3", "-Sc", ...words])
}

/** Makes the interface send its segments one by one, as on a wire, so that each must fit every link. */
export function sendSingleSegments({ machine, netns }: Place, device = "eth0"): void {
  machine.run(`nsenter --net=${netns} ip link set ${device} gso_max_segs 1`)
}

export async function serveEcho(place: Place): Promise<void> {
  await python(place, ECHO).waitForOutput("listening")
}

export class TcpStream {
  private constructor(
    private readonly name: string,
    private readonly sender: Background,
  ) {}

  /** Resolves when the connection carries data. */
  static async open(from: Place, address: string, port = ECHO_PORT): Promise<TcpStream> {
    const stream = new TcpStream(
      `from ${from.netns} on ${from.machine.name} to ${address}`,
      python(from, SEND, address, `${port}`, SECRET),
    )
    await stream.flows()
    return stream
  }

  get isOpen(): boolean {
    return this.sender.running
  }

  get #sizes(): string[] {
    return this.sender.stdout.split("\n").slice(0, -1)
  }

  get segmentBytes(): number {
    return Number(this.#sizes.at(-1))
  }

  /** Resolves when further blocks have come back. Rejects if the connection ends or stalls. */
  async flows(): Promise<void> {
    await this.sender.readPendingOutput()
    const wanted = this.#sizes.length + 3
    await until(() => this.#sizes.length >= wanted || !this.isOpen, `the stream ${this.name} flows`, FLOW_WAIT_MS)
    if (!this.isOpen) throw new Error(`the stream ${this.name} has ended: ${this.sender.stderr}`)
  }

  async stop(): Promise<void> {
    if (this.isOpen) this.sender.signal("SIGKILL")
    await this.sender.ended
  }
}

/** Opens a stream between two endpoints, whose segments travel one by one. */
export async function streamBetween(from: Place, to: Place, address: string): Promise<TcpStream> {
  for (const place of [from, to]) sendSingleSegments(place)
  await serveEcho(to)
  return TcpStream.open(from, address)
}
