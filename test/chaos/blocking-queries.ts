/**
 * Consecutive blocking queries on a few keys that one client changes all the time: one watcher at each node, also across its
 * restarts, and one that changes nodes, each in the default mode and with `stale`. Indexes never regress, one revision has one value, and after the recovery every
 * watcher sees the last change.
 */
import { REQUEST_TIMEOUT_MS } from "./kv-clients.ts"
import { backOff, becomesTrue, pace, RECOVERY_TIMEOUT_MS } from "../support/wait.ts"
import { HttpConnection, NoResponse } from "../support/http-connection.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { Lull } from "./lull.ts"
import type { HttpNode } from "./cluster-under-test.ts"

const FOLDER = "watched/"
const KEYS = 3
const WAIT_MS = 2_000
/** Consul extends a wait by up to a sixteenth; the rest is for a node without a leader. */
const ANSWER_TIMEOUT_MS = WAIT_MS + REQUEST_TIMEOUT_MS
const WRITE_PAUSE_MS = 15
const FAILURE_PAUSE_MS = 60

interface Row {
  Key: string
  Value: string
  ModifyIndex: number
}

export class BlockingQueries {
  readonly violations: string[] = []
  /** Answers with a new index. */
  answers = 0
  readonly #nodes: readonly HttpNode[]
  readonly #random: SeededRandom
  readonly #running: Promise<void>[]
  readonly #connections = new Set<HttpConnection>()
  readonly #valueAt = new Map<string, string>()
  /** For each watcher, the last value of the key that is written last. */
  readonly #seen = new Map<string, string>()
  #stopped = false
  #writing = true

  constructor(options: { nodes: readonly HttpNode[]; random: SeededRandom; lull?: Lull }) {
    this.#nodes = options.nodes
    this.#random = options.random.fork("watchers")
    const watchers = [false, true].flatMap((isStale) => {
      const kind = isStale ? "stale watcher" : "watcher"
      return [
        ...options.nodes.map((node) => this.#watch(`${kind} at ${node.name}`, isStale, () => node)),
        this.#watch(`roaming ${kind}`, isStale, () => this.#random.pick(this.#nodes)),
      ]
    })
    this.#running = [this.#write(options.lull), ...watchers]
  }

  /** To be called when the cluster has recovered. */
  async stop(): Promise<void> {
    this.#writing = false
    await this.#running[0]
    const last = "the last change"
    const connection = this.#connect(this.#nodes[0]!)
    const done = await becomesTrue(() => put(connection, `${FOLDER}1`, last), RECOVERY_TIMEOUT_MS)
    if (!done) this.violations.push("the last change of the watched keys was not acknowledged")
    const behind = () => [...this.#seen].filter(([, value]) => value !== last).map(([name]) => name)
    if (done && !(await becomesTrue(async () => behind().length === 0, RECOVERY_TIMEOUT_MS)))
      for (const name of behind()) this.violations.push(`${name}: never saw the last change`)
    this.#stopped = true
    for (const connection of this.#connections) connection.close()
    await Promise.all(this.#running)
  }

  #connect(node: HttpNode): HttpConnection {
    const connection = new HttpConnection(node.http)
    this.#connections.add(connection)
    return connection
  }

  async #write(lull?: Lull): Promise<void> {
    const random = this.#random.fork("writer")
    const connections = this.#nodes.map((node) => this.#connect(node))
    for (let number = 1; this.#writing; number++) {
      await lull?.over
      const done = await put(random.pick(connections), `${FOLDER}${random.whole(1, KEYS)}`, String(number))
      await pace(done ? WRITE_PAUSE_MS : FAILURE_PAUSE_MS)
    }
  }

  async #watch(name: string, isStale: boolean, next: () => HttpNode): Promise<void> {
    this.#seen.set(name, "")
    const connections = new Map<HttpNode, HttpConnection>()
    const view: View = { isStale, index: 0, revisions: new Map() }
    while (!this.#stopped) {
      const node = next()
      const connection = connections.get(node) ?? this.#connect(node)
      connections.set(node, connection)
      if (!(await this.#query(name, node, connection, view))) await backOff(FAILURE_PAUSE_MS)
    }
  }

  /** Whether the query was answered. */
  async #query(name: string, node: HttpNode, connection: HttpConnection, view: View): Promise<boolean> {
    const target = `/v1/kv/${FOLDER}?recurse&index=${view.index}&wait=${WAIT_MS}ms${view.isStale ? "&stale" : ""}`
    const answer = await connection
      .request({ method: "GET", target, body: "" }, ANSWER_TIMEOUT_MS)
      .catch((error: Error) => {
        if (error instanceof NoResponse) return null
        throw error
      })
    if (answer === null || (answer.status !== 200 && answer.status !== 404)) return false
    const index = Number(answer.headers.get("x-consul-index"))
    const reportViolation = (why: string) => this.violations.push(`${name}, answered by ${node.source}: ${why}`)
    if (!(index > 0)) reportViolation(`invalid index: ${answer.headers.get("x-consul-index")}`)
    if (index < view.index) reportViolation(`the index went back from ${view.index} to ${index}`)
    if (index > view.index) this.answers++
    view.index = index
    const rows = answer.status === 200 ? (JSON.parse(answer.body) as Row[]) : []
    for (const row of rows) this.#take(row, view, reportViolation)
    const first = rows.find((row) => row.Key === `${FOLDER}1`)
    if (first !== undefined) this.#seen.set(name, Buffer.from(first.Value, "base64").toString())
    return true
  }

  #take({ Key, Value, ModifyIndex }: Row, view: View, reportViolation: (why: string) => void): void {
    const before = view.revisions.get(Key) ?? 0
    if (ModifyIndex < before) reportViolation(`${Key} went back from revision ${before} to ${ModifyIndex}`)
    view.revisions.set(Key, ModifyIndex)
    const version = `${Key} ${ModifyIndex}`
    const known = this.#valueAt.get(version)
    if (known !== undefined && known !== Value) reportViolation(`${Key} has two values at revision ${ModifyIndex}`)
    this.#valueAt.set(version, Value)
  }
}

interface View {
  isStale: boolean
  index: number
  revisions: Map<string, number>
}

async function put(connection: HttpConnection, key: string, value: string): Promise<boolean> {
  try {
    const answer = await connection.request({ method: "PUT", target: `/v1/kv/${key}`, body: value }, REQUEST_TIMEOUT_MS)
    return answer.status === 200
  } catch (error) {
    if (error instanceof NoResponse) return false
    throw error
  }
}
