/** TCP clients that send no data after they have connected, and a server that later sends them a word. */
import type { Background, TestHost } from "./host.ts"
import { until } from "./wait.ts"

/** Accepts clients, and sends them a word when its input ends. */
const ANNOUNCER = `
import socket, sys, threading
server = socket.create_server(("::", 80), family=socket.AF_INET6, dualstack_ipv6=True)
clients = []
def accept():
  while True: clients.append(server.accept()[0]); print("accepted")
threading.Thread(target=accept, daemon=True).start()
print("listening")
sys.stdin.read()
for client in clients: client.sendall(b"news")
`
const LISTENER = `
import socket, sys
source, host, port, keeps_alive = sys.argv[1:]
client = socket.create_connection((host, port), source_address=(source, 0))
client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, keeps_alive == "true")
for option, value in (socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, 127):
  client.setsockopt(socket.IPPROTO_TCP, option, value)
print(client.recv(4).decode())
`

export class ListeningClients implements Disposable {
  private constructor(
    private readonly server: Background,
    private readonly clients: Background[],
  ) {}

  /** Starts the server on port 80 in the namespace `netns` of `host`, and connects a client on `outside` by each way. */
  static async connect(
    host: TestHost,
    netns: string,
    outside: TestHost,
    ways: [source: string, address: string, port: number][],
    { keepsAlive } = { keepsAlive: false },
  ): Promise<ListeningClients> {
    const server = host.start(["nsenter", `--net=${netns}`, "python3", "-uSc", ANNOUNCER])
    await server.waitForOutput("listening")
    const clients = ways.map((way) => outside.start(["python3", "-uSc", LISTENER, ...[...way, keepsAlive].map(String)]))
    await server.waitForOutput(new RegExp(`(accepted\n){${ways.length}}`))
    return new ListeningClients(server, clients)
  }

  /** Makes the server send its word and exit, and waits until each client has received the word. */
  async announce(): Promise<void> {
    this.server.closeInput()
    const received = () => this.clients.map(({ stdout }) => stdout.trim())
    await until(
      () => received().every((text) => text === "news"),
      () => `each client receives the news: ${JSON.stringify(received())}`,
    )
  }

  [Symbol.dispose](): void {
    this.server.closeInput()
  }
}
