/**
 * What lies beyond the edge of a test cluster: servers and a resolver of the internet, and a host of the nodes' LAN, in both
 * families. The cluster's outside host has all these addresses.
 */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestCluster, TestNode } from "./cluster.ts"
import { startResolver, type TestResolver, type Zone } from "./dns.ts"
import type { Background, TestHost } from "./host.ts"
import { WAIT_TIMEOUT_MS } from "./wait.ts"

export const RESOLVER = "203.0.113.53"
export const API = "203.0.113.80"
export const API6 = "2001:db8:2::80"
export const OTHER = "203.0.113.81"
export const OTHER6 = "2001:db8:2::81"
// `Outside.arrivals` counts the packets to these two addresses.
export const WATCHED = "203.0.113.82"
export const WATCHED6 = "2001:db8:2::82"
/** The addresses of `n0.eu.files.test` to `n3.eu.files.test`. */
export const MIRRORS = [100, 101, 102, 103].map((last) => `203.0.113.${last}`)
/** A host on the nodes' own link. Its IPv6 address is a global one. */
export const NAS = "192.168.1.20"
export const NAS6 = "2001:db8:1::20"
const ROUTER6 = "2001:db8:1::1"
const SERVERS = [API, API6, OTHER, OTHER6, WATCHED, WATCHED6, ...MIRRORS]

const ZONE: Zone = {
  "api.example.test": [API],
  "other.example.test": [OTHER],
  "dual.example.test": [API, API6],
  "six.example.test": [API6],
  "watched.example.test": [WATCHED],
  "nas.example.test": [NAS],
  "nas6.example.test": [NAS6],
  "www.example.test": "edge.cdn.test",
  "edge.cdn.test": "pop.cdn.test",
  "pop.cdn.test": [API],
  "files.test": [OTHER],
  "myfiles.test": [OTHER],
  ...Object.fromEntries(MIRRORS.map((address, at) => [`n${at}.eu.files.test`, [address]])),
}

/** Answers `hello` to each message and HTTP request, on the TCP ports 80 and 443 and the UDP port 7 of its arguments. */
const SERVER_PROGRAM = `
import socket, sys, threading
def background(run, *args): threading.Thread(target=run, args=args).start()
def talk(stream):
    try:
        while (data := stream.recv(9999)) and not data.startswith(b"GET"): stream.sendall(b"hello\\n")
        if data: stream.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\nhello\\n")
    except OSError: pass
    stream.close()
def accept(listener):
    while True: background(talk, listener.accept()[0])
def reply(listener):
    while True: listener.sendto(b"hello\\n", listener.recvfrom(9999)[1])
for address in sys.argv[1:]:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    for port in (80, 443): background(accept, socket.create_server((address, port), family=family, dualstack_ipv6=address == "::"))
    listener = socket.socket(family, socket.SOCK_DGRAM)
    listener.bind((address, 7))
    background(reply, listener)
print("listening", flush=True)
threading.Event().wait()`

/** Its argument is JSON. It tries all targets at once, waits for the expected ones, and prints those that have answered. */
const CLIENT_PROGRAM = `
import json, os, re, socket, sys, threading, time
task, answered = json.loads(sys.argv[1]), []
def attempt(target):
    source, host, port, udp = re.fullmatch(r"(?:(.+)>)?\\[?(.+?)\\]?:(\\d+)(/udp)?", target).groups()
    try:
        family, kind, _, _, address = socket.getaddrinfo(host.encode(), port, type=socket.SOCK_DGRAM if udp else socket.SOCK_STREAM)[0]
        flow = socket.socket(family, kind)
        if source: flow.bind((source, 0))
        flow.connect(address)
        flow.send(b"?\\n")
        if flow.recv(9999): answered.append(target)
    except OSError: pass
def start(targets):
    threads = [threading.Thread(target=attempt, args=(target,)) for target in targets]
    for thread in threads: thread.start()
    return threads
def wait(threads, ms):
    end = time.monotonic() + ms / 1000
    for thread in threads: thread.join(max(0, end - time.monotonic()))
others = start(task["others"])
wait(start(task["expected"]), task["answerMs"])
wait(others, task["silenceMs"])
print(json.dumps(answered), flush=True)
os._exit(0)`
const SILENCE_MS = 300

/** Where a program runs: a machine, and the start of a command line that enters a namespace there. */
export interface Place {
  machine: TestHost
  prefix?: readonly string[]
}

/** A workload with its name server. Entering it needs the daemon. */
export function inWorkload({ machine, program }: TestNode, name: string): Place {
  return { machine, prefix: [...program, "exec", name, "--"] }
}

/** A network namespace, such as `/run/netns/ovl-web`, for connections by address. */
export function inNamespace({ machine }: TestNode, path: string): Place {
  return { machine, prefix: ["nsenter", `--net=${path}`] }
}

/** The command line of a server like those of the outside, by default on all addresses. */
export function serverCommand(addresses: readonly string[] = ["::"]): string[] {
  return ["python3", "-Sc", SERVER_PROGRAM, ...addresses]
}

export async function startServer({ machine, prefix = [] }: Place, addresses?: readonly string[]): Promise<Background> {
  const server = machine.start([...prefix, ...serverCommand(addresses)])
  await server.waitForOutput("listening")
  return server
}

/**
 * Returns the targets that answer, in the given order, so a test compares the result with `expected`. A target is
 * `[SOURCE>]HOST:PORT[/udp]`, and a datagram is sent only once. The `others` get a short time after the expected answers.
 */
export function answering(place: Place, expected: readonly string[], others: readonly string[] = []): string[] {
  const task = JSON.stringify({ expected, others, answerMs: WAIT_TIMEOUT_MS, silenceMs: SILENCE_MS })
  const answered = place.machine.json<string[]>([...(place.prefix ?? []), "python3", "-Sc", CLIENT_PROGRAM, task])
  return [...expected, ...others].filter((target) => answered.includes(target))
}

/** The IPv6 address that `Outside.connect` gives to a node. */
export function ipv6Of({ address }: TestNode): string {
  return `2001:db8:1::${address.split(".")[3]}`
}

export class Outside implements Place {
  private constructor(
    readonly machine: TestHost,
    readonly resolver: TestResolver,
    private readonly resolvConf: string,
  ) {}

  /** Call it before the daemons start. `names` are added to the resolver's zone. Everything ends with the cluster. */
  static async start(cluster: TestCluster, names: Zone = {}): Promise<Outside> {
    const machine = cluster.outside
    const onLink = [`${NAS}/24`, `${ROUTER6}/64 nodad`, `${NAS6}/64 nodad`].map((each) => `addr add ${each} dev eth0\n`)
    const routed = [RESOLVER, ...SERVERS].map((each) => `addr add ${each} dev lo\n`)
    machine.run("ip -batch -", { input: [...onLink, ...routed].join("") })
    const counters = `ip daddr ${WATCHED} counter; ip6 daddr ${WATCHED6} counter`
    machine.run(["nft", `table inet arrivals { chain watched { type filter hook input priority 0; ${counters}; }; }`])
    const [resolver] = await Promise.all([
      startResolver(machine, cluster.scratch, RESOLVER, { ...ZONE, ...names }),
      startServer({ machine }, [...SERVERS, NAS, NAS6]),
    ])
    const resolvConf = join(cluster.scratch, "outside-resolv.conf")
    writeFileSync(resolvConf, `nameserver ${RESOLVER}\n`)
    const outside = new Outside(machine, resolver, resolvConf)
    for (const node of cluster.nodes) outside.connect(node)
    return outside
  }

  /** Gives a node IPv6 and the resolver. Call it for a node that is added later, and after `TestCluster.powerOn`. */
  connect(node: TestNode): void {
    node.machine.sh(`set -e
      ip addr add ${ipv6Of(node)}/64 dev eth0 nodad
      ip -6 route add default via ${ROUTER6}
      mount --bind ${this.resolvConf} /etc/resolv.conf`)
  }

  /** The distinct names that the resolver was asked for, in lower case. */
  askedNames(): string[] {
    return [...new Set(this.resolver.queries().map((line) => line.split(" ")[0]!.toLowerCase()))]
  }

  /** The number of packets that have arrived for `WATCHED` and `WATCHED6`. */
  arrivals(): number {
    const counters = this.machine.run("nft list table inet arrivals").matchAll(/packets (\d+)/g)
    return counters.reduce((sum, [, packets]) => sum + Number(packets), 0)
  }
}
