/** One node with Docker, and TCP connections between its containers, the host and the outside. */
import type { TraceView } from "../../src/model/diagnostics/trace.ts"
import type { ObservationView } from "../../src/model/nodes/observation.ts"
import type { TestNode } from "./cluster.ts"
import { TestCluster } from "./cluster.ts"
import { DockerHost } from "./docker-host.ts"
import type { Background, TestHost } from "./host.ts"
import { until } from "./wait.ts"

export const HOST_IPV6 = "2001:db8:1::51"
export const OUTSIDE_IPV6 = "2001:db8:1::1"

/** Reads all that a client sends, and answers with the client's address and the same data. */
const SERVER = `
import socket, sys, threading
address, port = sys.argv[1], int(sys.argv[2])
family = socket.AF_INET6 if ":" in address else socket.AF_INET
listener = socket.create_server((address, port), family=family, dualstack_ipv6=address == "::")
def serve(peer, client):
    with peer, peer.makefile("rb") as data:
        peer.sendall(client[0].removeprefix("::ffff:").encode() + b" " + data.read())
print("listening", flush=True)
while True:
    threading.Thread(target=serve, args=listener.accept()).start()`

const CLIENT = `
import json, socket, sys
data = b"x" * int(sys.argv[3])
try:
    peer = socket.create_connection((sys.argv[1], int(sys.argv[2])), 2)
    mss = peer.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
    peer.settimeout(5)
    peer.sendall(data)
    peer.shutdown(socket.SHUT_WR)
    seenAs, _, echo = peer.makefile("rb").read().partition(b" ")
    result = "answered" if seenAs and echo == data else "refused"
    print(json.dumps({"result": result, "seenAs": seenAs.decode(), "mss": mss}))
except TimeoutError:
    print(json.dumps({"result": "dropped"}))
except OSError:
    print(json.dumps({"result": "refused"}))`

export interface Exchange {
  result: "answered" | "refused" | "dropped"
  /** The client's address as the server has seen it. */
  seenAs?: string
  /** The payload of the client's full segments. */
  mss?: number
}

/** The name of a container, or a machine. */
type Place = string | TestHost

export class DockerGateway {
  readonly node: TestNode
  readonly docker: DockerHost
  readonly outside: TestHost

  private constructor(readonly cluster: TestCluster) {
    this.node = cluster.node("n1")
    this.docker = new DockerHost(this.node)
    this.outside = cluster.outside
  }

  /** Starts ovl and Docker with these flags. `prepare` runs before either. */
  static async start(flags: string, prepare?: (node: TestNode) => void): Promise<DockerGateway> {
    const lab = new DockerGateway(await TestCluster.start({ nodes: ["n1"], start: false }))
    try {
      lab.node.machine.run(`ip addr add ${HOST_IPV6}/64 dev eth0 nodad`)
      lab.outside.run(`ip addr add ${OUTSIDE_IPV6}/64 dev eth0 nodad`)
      prepare?.(lab.node)
      await Promise.all([lab.node.serve(), lab.docker.start(flags)])
      lab.docker.importImage()
      return lab
    } catch (error) {
      await lab.close()
      throw error
    }
  }

  async createNetwork(name: string, options = ""): Promise<void> {
    this.node.ovl(`network create ${name} ${options}`)
    await this.docker.hasNetwork(name)
  }

  addressOf(container: string, network: string, field: "IPAddress" | "GlobalIPv6Address" = "IPAddress"): string {
    return this.docker.docker(`inspect -f {{.NetworkSettings.Networks.${network}.${field}}} ${container}`)
  }

  /** The source address of the container's default route. */
  gatewayAddressOf(container: string): string {
    return /src (\S+)/.exec(this.docker.inside(container, "ip route get 203.0.113.1").stdout)![1]!
  }

  /** Starts a server. It keeps a container's namespace alive until it is ended. */
  async listen(place: Place, address: string, port: number): Promise<Background> {
    const server = this.#machineOf(place).start([...this.#python(place, SERVER), address, String(port)])
    await server.waitForOutput("listening")
    return server
  }

  /** Sends this many bytes to a server of `listen`, and receives them back. */
  exchange(place: Place, address: string, port: number, bytes = 1): Exchange {
    return JSON.parse(this.#machineOf(place).run([...this.#python(place, CLIENT), address, `${port}`, `${bytes}`]))
  }

  /** Calls a port at the host's address. */
  call(place: Place, port: number): Exchange["result"] {
    return this.exchange(place, this.node.address, port).result
  }

  untilAnswered(place: Place, port: number): Promise<void> {
    return until(() => this.call(place, port) === "answered", `the host's port ${port} answers`)
  }

  /** The lines of the host's or a container's firewall with ovl's objects for `docker_gwbridge`. */
  ownRules(container?: string): string[] {
    const list = container ? `nsenter -n -t ${this.docker.pidOf(container)} nft list ruleset` : "nft list ruleset"
    const all = this.node.machine.sh(`${list} 2>/dev/null; iptables-save; ip6tables-save; true`)
    const isOwn = container ? /ovl-gwbridge/ : /ovl-gwbridge|OVL-HAIRPIN|of a neighbour/
    return all.split("\n").filter((line) => isOwn.test(line))
  }

  /** Restarts the engine, and waits until the container runs again. */
  async restartDocker(container: string): Promise<void> {
    await this.docker.stop()
    await this.docker.start()
    await until(() => this.docker.succeeds(`exec ${container} busybox true`), `${container} runs`)
  }

  trace(from: string, to: string): TraceView {
    return JSON.parse(this.node.try(`trace ${from} ${to} --json`).stdout)
  }

  egressOfContainers(): ObservationView | undefined {
    return this.node.status().observations?.find(({ subject }) => subject === "IPv4 of Docker's containers")
  }

  problems(code: string): string[] {
    return this.node.status().problems.flatMap((each) => (each.code === code ? each.message : []))
  }

  async close(): Promise<void> {
    await this.docker.close()
    await this.cluster.close()
  }

  #machineOf(place: Place): TestHost {
    return typeof place === "string" ? this.node.machine : place
  }

  #python(place: Place, code: string): string[] {
    const enter = typeof place === "string" ? ["nsenter", "-n", "-t", String(this.docker.pidOf(place))] : []
    return [...enter, "python3", "-Sc", code]
  }
}
