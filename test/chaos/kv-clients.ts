/**
 * Clients of the key-value store. Each sends one request at a time to a random node. Every value is written once, and a key is
 * used by a few clients for a few seconds, which keeps the search of the linearizability checker short.
 */
import type { KvCall } from "../linearize/kv.ts"
import { eventually, pace, RECOVERY_TIMEOUT_MS } from "../support/wait.ts"
import { HttpConnection, NoResponse } from "../support/http-connection.ts"
import type { HistoryRecorder } from "./recorder.ts"
import type { Consistency, StoreApi, Form, Outcome, StoreRequest } from "./store-api.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { Lull } from "./lull.ts"
import type { HttpNode } from "./cluster-under-test.ts"

/** Longer than any running node needs. */
export const REQUEST_TIMEOUT_MS = 5_000
const CLIENTS_PER_GROUP = 3
const KEYS_PER_GROUP = 4
const KEY_LIFETIME_MS = 5_000
const PAUSE_MAX_MS = 25
/** After a failure, so that a stopped node does not get a thousand requests a second. */
const FAILURE_PAUSE_MS = 50
/** Share of requests that go to the same node as the one before. */
const STAY_SHARE = 0.6

export interface KvClientsOptions {
  api: StoreApi
  nodes: readonly HttpNode[]
  recorder: HistoryRecorder
  random: SeededRandom
  count: number
  lull?: Lull
}

export class KvClients {
  readonly #clients: Client[]
  readonly #running: Promise<void>[]
  #stopped = false

  constructor(options: KvClientsOptions) {
    const started = performance.now()
    const generation = () => Math.floor((performance.now() - started) / KEY_LIFETIME_MS)
    this.#clients = Array.from({ length: options.count }, (_, number) => new Client(options, number, generation))
    this.#running = this.#clients.map((client) => client.run(() => this.#stopped))
  }

  /** Sends no further requests; resolves when those in progress have ended. */
  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#running)
  }
}

class Client {
  readonly #options: KvClientsOptions
  readonly #name: string
  readonly #group: number
  readonly #random: SeededRandom
  readonly #generation: () => number
  readonly #connections = new Map<HttpNode, HttpConnection>()
  /** Last known revision of each key. */
  readonly #revisions = new Map<string, number>()
  #node: HttpNode
  #values = 0

  constructor(options: KvClientsOptions, number: number, generation: () => number) {
    this.#options = options
    this.#name = `client-${number}`
    this.#group = Math.floor(number / CLIENTS_PER_GROUP)
    this.#random = options.random.fork(this.#name)
    this.#generation = generation
    this.#node = options.nodes[number % options.nodes.length]!
  }

  async run(isStopped: () => boolean): Promise<void> {
    while (!isStopped()) {
      await this.#options.lull?.over
      if (this.#random.next() > STAY_SHARE) this.#node = this.#random.pick(this.#options.nodes)
      const request = this.#nextRequest()
      const answered = request.consistency === "stale" ? await this.#askStale(request) : await this.#ask(request)
      if (!answered) this.#node = this.#random.pick(this.#options.nodes)
      await pace(answered ? this.#random.whole(0, PAUSE_MAX_MS) : FAILURE_PAUSE_MS)
    }
    for (const connection of this.#connections.values()) connection.close()
  }

  #nextRequest(): StoreRequest {
    const generation = this.#generation()
    const form = this.#random.weighted<Form>({ plain: 6, transaction: 3, pair: 1 })
    const kind = form === "pair" ? "pair" : "key"
    const key = `chaos/${generation}/${this.#group}/${kind}${this.#random.whole(1, KEYS_PER_GROUP)}`
    return { call: this.#nextCall(key, form), form, consistency: this.#nextConsistency(form) }
  }

  #nextCall(key: string, form: Form): KvCall {
    const op = this.#random.weighted({ get: 50, put: 25, cas: 20, delete: 5 })
    // Both halves of a pair must show the same revision; a deleted key shows none.
    if (op === "get" || (op === "delete" && form === "pair")) return { op: "get", key }
    if (op === "delete") return { op, key }
    const value = `${this.#name}.${++this.#values}`
    if (op === "put" || form === "pair") return { op: "put", key, value }
    return { op, key, expected: this.#revisions.get(key) ?? 0, value }
  }

  #nextConsistency(form: Form): Consistency {
    const weights: Partial<Record<Consistency, number>> =
      form === "plain" ? { default: 4, consistent: 3, stale: 3 } : { default: 1, consistent: 1 }
    return this.#random.weighted(weights)
  }

  /** Whether the request was answered. */
  async #ask(request: StoreRequest): Promise<boolean> {
    const { recorder } = this.#options
    const { call } = request
    const node = this.#node
    const outcome = await this.#send(request, () => recorder.invoke(this.#name, call, request.form === "pair"))
    recorder.outcome(this.#name, outcome, node.source)
    if (outcome.type === "ok") this.#remember(call.key, outcome.answer.revision, outcome.answer.value === null)
    return outcome.type === "ok"
  }

  async #askStale(request: StoreRequest): Promise<boolean> {
    if (request.call.op !== "get") return this.#ask({ ...request, consistency: "default" })
    const { recorder } = this.#options
    const { key } = request.call
    const { source } = this.#node
    const invokedAt = recorder.tick()
    const outcome = await this.#send(request, () => {})
    if (outcome.type !== "ok") return false
    // The node restarted meanwhile: the answer cannot be compared with earlier ones.
    if (source !== this.#node.source) return true
    const { value = null, revision = null } = outcome.answer
    recorder.staleRead({ source, key, value, revision, index: outcome.index, invokedAt })
    return true
  }

  async #send(request: StoreRequest, onSend: () => void): Promise<Outcome> {
    const { api: dialect } = this.#options
    onSend()
    try {
      const answer = await this.#connection().request(dialect.encode(request), REQUEST_TIMEOUT_MS)
      return dialect.decode(request, answer)
    } catch (error) {
      if (!(error instanceof NoResponse)) throw error
      // A read without an answer has no effect, so its outcome does not matter.
      const isLost = error.mayHaveHappened && request.call.op !== "get"
      return { type: isLost ? "info" : "fail", note: error.message }
    }
  }

  #connection(): HttpConnection {
    const known = this.#connections.get(this.#node)
    if (known !== undefined) return known
    const connection = new HttpConnection(this.#node.http)
    this.#connections.set(this.#node, connection)
    return connection
  }

  #remember(key: string, revision: number | undefined, isGone: boolean): void {
    if (isGone) this.#revisions.delete(key)
    else if (revision !== undefined) this.#revisions.set(key, revision)
  }
}

/** Reads each key once more after the recovery: a lost acknowledged write contradicts this read. */
export async function readAll(options: Omit<KvClientsOptions, "count" | "random">): Promise<void> {
  const { nodes, recorder } = options
  const connections = nodes.map((node) => new HttpConnection(node.http))
  const keys = [...recorder.keys].map((key) => ({ key, form: "plain" as Form }))
  const pairs = [...recorder.pairs].map((key) => ({ key, form: "pair" as Form }))
  let turn = 0
  for (const { key, form } of [...keys, ...pairs]) {
    const request: StoreRequest = { call: { op: "get", key }, form, consistency: "consistent" }
    const read = () => readLast(options, request, connections, turn++ % nodes.length)
    await eventually(`${key} is read at the end`, read, RECOVERY_TIMEOUT_MS)
  }
  for (const connection of connections) connection.close()
}

/** Whether the read was answered. */
async function readLast(
  { api: dialect, nodes, recorder }: Omit<KvClientsOptions, "count" | "random">,
  request: StoreRequest,
  connections: readonly HttpConnection[],
  at: number,
): Promise<boolean> {
  recorder.invoke("last-reader", request.call, request.form === "pair")
  const outcome = await connections[at]!.request(dialect.encode(request), REQUEST_TIMEOUT_MS).then(
    (answer) => dialect.decode(request, answer),
    (error: Error): Outcome => ({ type: "fail", note: error.message }),
  )
  recorder.outcome("last-reader", outcome, nodes[at]!.source)
  return outcome.type === "ok"
}
