/**
 * Checks that a node keeps serving others while a test makes it work hard: on each node, a workload of a small network asks
 * for a name all the time, and no node may lose its lease.
 */
import { expect } from "bun:test"
import type { TestNode } from "./cluster.ts"
import type { Background } from "./host.ts"
import { until } from "./wait.ts"

const NETWORK = "bystanders"
const GATEWAY = "10.250.0.1"
/** The limit of docs/reference/limits.md. It is printed and not asserted, as it holds only on a machine that is not overloaded. */
const ANSWER_MS = 250
const PATIENCE_MS = 300_000

/**
 * Arguments: the name, the server, the daemon's pid. Each line of its input is answered with the `Lookups` since the last one.
 * It sends no query twice, and waits five seconds, as a resolver does.
 */
const PROGRAM = `
import json, select, socket, sys, time
name, server, pid = sys.argv[1:]
flow = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
flow.connect((server, 53))
flow.settimeout(5)
def loop_ms():
    with open(f"/proc/{pid}/task/{pid}/schedstat") as stat: return int(stat.read().split()[0]) / 1e6
def is_answered(id):
    flow.send(id + bytes([1, 0, 0, 1, 0, 0, 0, 0, 0, 0, len(name)]) + name.encode() + bytes([0, 0, 1, 0, 1]))
    while (answer := flow.recv(512))[:2] != id: pass
    return answer[3] & 15 == 0 and answer[7] > 0
empty = dict(asked=0, unanswered=0, slowestMs=0, busiestMs=0)
seen, count = dict(empty), 0
while True:
    count += 1
    begun, busy = time.monotonic(), loop_ms()
    try: seen["unanswered"] += not is_answered((count % 65536).to_bytes(2, "big"))
    except OSError: seen["unanswered"] += 1
    seen["asked"] += 1
    seen["slowestMs"] = max(seen["slowestMs"], 1000 * (time.monotonic() - begun))
    seen["busiestMs"] = max(seen["busiestMs"], loop_ms() - busy)
    if select.select([0], [], [], 0.02)[0]:
        if not sys.stdin.readline(): break
        print(json.dumps(seen), flush=True)
        seen = dict(empty)`

interface Lookups {
  asked: number
  unanswered: number
  slowestMs: number
  /** The most processor time that the daemon's event loop used while one query waited. Other programs change it little. */
  busiestMs: number
}

class NamesClient {
  readonly #program: Background
  #reports = 0

  constructor(node: TestNode) {
    const name = workloadOf(node)
    const python = ["python3", "-Sc", PROGRAM, name, GATEWAY, String(node.daemon!.innerPid)]
    this.#program = node.machine.start(["nsenter", `--net=/run/netns/ovl-${name}`, ...python])
  }

  /** Those since the last call, with the one that is under way. */
  async lookups(): Promise<Lookups> {
    const at = this.#reports++
    const lines = () => this.#program.stdout.split("\n")
    this.#program.write("\n")
    await until(() => lines().length > at + 1 || !this.#program.running, "the client of names reports")
    if (lines().length <= at + 1) throw new Error(`the client of names has ended: ${this.#program.stderr}`)
    return JSON.parse(lines()[at]!) as Lookups
  }

  async stop(): Promise<void> {
    this.#program.closeInput()
    await this.#program.ended
  }
}

/** They end with the machines of their cluster. */
export class Bystanders {
  readonly #clients = new Map<TestNode, NamesClient>()

  private constructor(private readonly nodes: readonly TestNode[]) {}

  /** Creates the network `bystanders` (10.250.0.0/24), and a workload on each node. The first node must be a server. */
  static start(nodes: readonly TestNode[]): Bystanders {
    const bystanders = new Bystanders(nodes)
    nodes[0]!.ovl(`network create ${NETWORK} --subnet 10.250.0.0/24 --internal`)
    for (const node of nodes) {
      node.ovl(`run -d --network ${NETWORK} --name ${workloadOf(node)}`)
      bystanders.#clients.set(node, new NamesClient(node))
    }
    return bystanders
  }

  /** Runs a step of a test, and prints the slowest answer. Fails if a lookup got no answer, or if a node has ever failed. */
  async during<T>(step: string, work: () => T | Promise<T>): Promise<T> {
    await this.#lookups()
    const begun = performance.now()
    const result = await work()
    const lookups = await this.#lookups()
    const most = (field: keyof Lookups) => Math.round(Math.max(...lookups.map((each) => each[field])))
    const seconds = ((performance.now() - begun) / 1000).toFixed(1)
    const answer = `slowest answer ${most("slowestMs")} ms${most("slowestMs") > ANSWER_MS ? ` (OVER ${ANSWER_MS})` : ""}`
    console.log(`${step}: ${seconds} s; ${answer}; event loop busy for ${most("busiestMs")} ms`)
    expect({ step, unanswered: most("unanswered") }).toEqual({ step, unanswered: 0 })
    expect(this.nodes.flatMap(failuresSeenBy)).toEqual([])
    return result
  }

  /**
   * Stops the daemon, starts it with `start`, and waits until its kernel is in sync. The client on that node asks again from
   * the moment at which the daemon is ready. Call it within `during`.
   */
  async restart(node: TestNode, start: () => Promise<void>): Promise<void> {
    await this.#clients.get(node)!.stop()
    expect(failuresSeenBy(node)).toEqual([])
    await node.stop()
    await start()
    this.#clients.set(node, new NamesClient(node))
    await until(() => node.status().kernel.inSync, `${node.name} is in sync`, PATIENCE_MS)
  }

  /** Waits for the node's next scrub, or reconcile, which must repair nothing. */
  async awaitScrub(node: TestNode): Promise<void> {
    const { lastReconcile, repairs } = node.status().kernel
    await until(() => node.status().kernel.lastReconcile !== lastReconcile, `a scrub of ${node.name}`, PATIENCE_MS)
    expect(node.status().kernel).toMatchObject({ inSync: true, repairs })
  }

  /** For a node that is about to leave. */
  async stopAsking(node: TestNode): Promise<void> {
    await this.#clients.get(node)!.stop()
    this.#clients.delete(node)
  }

  #lookups(): Promise<Lookups[]> {
    return Promise.all(Array.from(this.#clients.values(), (client) => client.lookups()))
  }
}

function workloadOf(node: TestNode): string {
  return `bystander-${node.name}`
}

/** From the log, because the events of a test's thousands of objects displace older ones. */
function failuresSeenBy(node: TestNode): string[] {
  return node.daemon?.stderr.match(/^.*event=node_failed.*$/gm) ?? []
}
