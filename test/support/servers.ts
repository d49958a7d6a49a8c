/** Clusters of several servers: starting them, and reading their state. */
import { join } from "node:path"
import { becomesTrue, eventually, until } from "./wait.ts"
import type { RaftView } from "../../src/model/store/raft.ts"
import { TestCluster, type TestNode } from "./cluster.ts"
import type { CommandResult } from "./host.ts"

/** Timeout for an election, a start or a snapshot on a busy machine. */
const SETTLE_TIMEOUT_MS = 30_000
/** Longer than the time that any node waits for a leader. */
const REQUEST_TIMEOUT_MS = 5_000
const LOAD_PAUSE_MS = { full: 5, trickle: 200 }
const LOAD_PROGRAM = join(import.meta.dir, "load-program.ts")

/** The first server starts a cluster, the others join it. Resolves when all of them vote. */
export async function startServers(names: string[], more: string[] = []): Promise<TestCluster> {
  const cluster = await TestCluster.start({ nodes: [...names, ...more], start: false })
  try {
    const servers = names.map((name) => cluster.node(name))
    const [first, ...others] = servers
    await first!.serve()
    for (const each of others) await joinServer(each, first!)
    await allVote(servers)
    return cluster
  } catch (error) {
    const logs = cluster.nodes.map((node) => `${node.name}: ${node.daemon?.stderr.slice(-2_000)}`).join("\n")
    await cluster.close()
    throw new Error(`${(error as Error).message}\n${logs}`)
  }
}

/** Adds a server with a new token of `via`; it may not vote yet when this resolves. */
export function joinServer(node: TestNode, via: TestNode): Promise<void> {
  const token = via.ovl("token create --role server")
  const self = ["--name", node.name, "--advertise", node.address]
  return node.launch(["join", via.address, "--server", "--token", token, ...self])
}

export function raftOf(node: TestNode): RaftView {
  return node.get<RaftView>("raft")
}

/** Resolves when every server reports exactly these voters as alive, and a leader. */
export async function allVote(servers: readonly TestNode[], timeoutMs = SETTLE_TIMEOUT_MS): Promise<void> {
  const wanted = servers.map(({ name }) => `${name} voter alive`).sort()
  const seen = (node: TestNode) => {
    try {
      return describeServers(raftOf(node))
    } catch (error) {
      return (error as Error).message
    }
  }
  const said = () => servers.map((node) => `${node.name}: ${seen(node)}; ${lastLine(node.try("status"))}`).join("\n")
  for (const node of servers) {
    const expected = wanted.join(", ")
    await until(
      () => seen(node) === expected,
      () => `all of ${expected} vote:\n${said()}`,
      timeoutMs,
    )
    // The node records follow a moment later.
    await until(
      () => node.nodes().filter((row) => row.voter).length === servers.length,
      () => `their records say so: ${node.ovl("node ls")}`,
      timeoutMs,
    )
  }
}

function describeServers({ leader, servers }: RaftView): string {
  if (leader === null) return "no leader"
  return servers.map(({ name, role, state }) => `${name} ${role === "leader" ? "voter" : role} ${state}`).join(", ")
}

function failureOf(done: CommandResult): string {
  return `exit ${done.status}: ${done.stderr.trim()}`
}

function lastLine({ stdout }: CommandResult): string {
  return stdout.trim().split("\n").at(-1) ?? ""
}

function leaderSeenBy(node: TestNode): string | null {
  try {
    return raftOf(node).leader
  } catch {
    return null
  }
}

/** Waits for a leader, and returns it. */
export async function leaderOf(servers: readonly TestNode[]): Promise<TestNode> {
  let found: TestNode | undefined
  await until(
    () => {
      for (const node of servers) {
        if (!node.daemon?.running) continue
        const name = leaderSeenBy(node)
        found = servers.find((each) => each.name === name && each.daemon?.running)
        if (found) return true
      }
      return false
    },
    "there is a leader",
    SETTLE_TIMEOUT_MS,
  )
  return found!
}

/** Repeats a command until it succeeds. Throws with the last error after the timeout. */
export async function succeeds(node: TestNode, line: string | readonly string[]): Promise<CommandResult> {
  let done: CommandResult = { status: -1, stdout: "", stderr: "" }
  await until(
    () => {
      done = node.try(line)
      return done.status === 0
    },
    () => `${node.name}: ovl ${line} succeeds: ${failureOf(done)}`,
    SETTLE_TIMEOUT_MS,
  )
  return done
}

/** Sends a request to a node's socket. Null without a successful response in time. */
export async function http(node: TestNode, method: string, target: string, body?: string): Promise<string | null> {
  const unix = node.machine.file("/run/ovl/ovl.sock")
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const answer = await fetch(`http://ovl${target}`, { method, body, unix, signal })
    const text = await answer.text()
    return answer.ok ? text : null
  } catch {
    return null
  }
}

export interface LoadResult {
  /** Acknowledged keys with their values. */
  acknowledged: [key: string, value: string][]
  failed: number
}

/** Writes keys through all nodes in turn, in a process of its own. */
export class Load {
  readonly #prefix: string
  readonly #program: Bun.Subprocess<"pipe", "pipe", "inherit">
  result: LoadResult = { acknowledged: [], failed: 0 }

  constructor(nodes: readonly TestNode[], prefix: string) {
    this.#prefix = prefix
    const sockets = nodes.map(({ machine }) => machine.file("/run/ovl/ovl.sock"))
    this.#program = Bun.spawn([process.execPath, LOAD_PROGRAM, prefix, ...sockets], {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "inherit",
    })
    this.setPace("full")
  }

  /** The full pace takes half a processor, so a long test keeps it for the moments in which a write could be lost. */
  setPace(pace: keyof typeof LOAD_PAUSE_MS): void {
    this.#program.stdin.write(`${LOAD_PAUSE_MS[pace]}\n`)
    void this.#program.stdin.flush()
  }

  /** Resolves when the node has `count` more of the keys. */
  async writes(count: number, node: TestNode): Promise<void> {
    const stored = async () =>
      (JSON.parse((await http(node, "GET", `/v1/kv/${this.#prefix}/?keys`)) || "[]") as string[]).length
    const goal = (await stored()) + count
    await eventually(`${count} more writes`, async () => (await stored()) >= goal, SETTLE_TIMEOUT_MS)
  }

  async stop(): Promise<LoadResult> {
    void this.#program.stdin.end()
    this.result = JSON.parse(await new Response(this.#program.stdout).text()) as LoadResult
    await this.#program.exited
    return this.result
  }

  /** Acknowledged keys that the node does not have, or with another value. */
  async missingAt(node: TestNode): Promise<string[]> {
    const text = (await http(node, "GET", `/v1/kv/${this.#prefix}/?recurse`)) ?? "[]"
    const rows = JSON.parse(text) as { Key: string; Value: string }[]
    const stored = new Map(rows.map(({ Key, Value }) => [Key, Buffer.from(Value, "base64").toString()]))
    return this.result.acknowledged.filter(([key, value]) => stored.get(key) !== value).map(([key]) => key)
  }
}

/** Keys, sessions, networks and endpoints according to this node alone. */
async function dump(node: TestNode): Promise<string> {
  const stored = ["/v1/kv/?recurse&stale", "/v1/session/list?stale"].map((target) => http(node, "GET", target))
  const records = ["/api/v1/networks", "/api/v1/endpoints"].map((target) => http(node, "GET", target))
  const sorted = (await Promise.all(records)).map((text) => {
    const rows = JSON.parse(text ?? "[]") as { id: string; name: string }[]
    return rows.map(({ id, name }) => `${id} ${name}`).sort()
  })
  return [...(await Promise.all(stored)), ...sorted.flat()].join("\n")
}

/** Resolves when all nodes have the same content. */
export async function dumpsEqual(nodes: readonly TestNode[]): Promise<void> {
  let dumps: string[] = []
  const areEqual = async () => {
    dumps = await Promise.all(nodes.map(dump))
    return dumps.every((text) => text === dumps[0] && text.length > 0)
  }
  if (!(await becomesTrue(areEqual, SETTLE_TIMEOUT_MS))) throw new Error(`the stores differ: ${firstDifference(dumps)}`)
}

function firstDifference([first = "", ...others]: string[]): string {
  const other = others.find((text) => text !== first) ?? ""
  let at = 0
  while (at < first.length && first[at] === other[at]) at++
  return `at ${at}: ${first.slice(at - 80, at + 80)} // ${other.slice(at - 80, at + 80)}`
}
