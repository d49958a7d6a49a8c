/** Lock clients: each creates a session, acquires a key, holds it for a moment, and releases it or destroys the session. */
import { Recorder } from "../linearize/history.ts"
import { REQUEST_TIMEOUT_MS } from "./kv-clients.ts"
import { type HttpResponse, HttpConnection, NoResponse } from "../support/http-connection.ts"
import type { LockAnswer, LockCall, LockOperation } from "./lock-model.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { Lull } from "./lull.ts"
import type { HttpNode } from "./cluster-under-test.ts"
import { backOff, pace } from "../support/wait.ts"

const LOCKS = 2
const KEY_LIFETIME_MS = 4_000
const TURNS_PER_SESSION = 8
const PAUSE_MAX_MS = 40
const FAILURE_PAUSE_MS = 60
/** No TTL, checks or lock-delay: the session ends only when it is destroyed. */
const SESSION = JSON.stringify({ LockDelay: "0s", Checks: [], NodeChecks: [] })

export interface LockClientsOptions {
  nodes: readonly HttpNode[]
  random: SeededRandom
  count: number
  lull?: Lull
}

export class LockClients {
  readonly #options: LockClientsOptions
  readonly #recorder = new Recorder<LockCall, LockAnswer>()
  readonly #running: Promise<void>[]
  readonly #started = performance.now()
  #line = 0
  #stopped = false
  /** Answers that no correct store gives. */
  readonly violations: string[] = []

  constructor(options: LockClientsOptions) {
    this.#options = options
    this.#running = Array.from({ length: options.count }, (_, number) => this.#run(`locker-${number}`))
  }

  async stop(): Promise<LockOperation[]> {
    this.#stopped = true
    await Promise.all(this.#running)
    return this.#recorder.history()
  }

  async #run(name: string): Promise<void> {
    const random = this.#options.random.fork(name)
    const connections = this.#options.nodes.map((node) => new HttpConnection(node.http))
    while (!this.#stopped) {
      await this.#options.lull?.over
      const session = await this.#makeSession(random.pick(connections))
      if (session === null) await backOff(FAILURE_PAUSE_MS)
      else await this.#useSession(name, session, random, connections)
    }
    for (const connection of connections) connection.close()
  }

  async #makeSession(connection: HttpConnection): Promise<string | null> {
    try {
      const request = { method: "PUT", target: "/v1/session/create", body: SESSION }
      const { status, body } = await connection.request(request, REQUEST_TIMEOUT_MS)
      return status === 200 ? (JSON.parse(body) as { ID: string }).ID : null
    } catch (error) {
      if (error instanceof NoResponse) return null
      throw error
    }
  }

  async #useSession(
    name: string,
    session: string,
    random: SeededRandom,
    connections: readonly HttpConnection[],
  ): Promise<void> {
    const generation = Math.floor((performance.now() - this.#started) / KEY_LIFETIME_MS)
    const key = `lock/${generation}/${random.whole(1, LOCKS)}`
    const ask = (call: LockCall) => this.#ask(name, call, random.pick(connections))
    const pause = () => pace(random.whole(0, PAUSE_MAX_MS))
    for (let turn = 0; turn < TURNS_PER_SESSION && !this.#stopped; turn++) {
      const acquired = await ask({ op: "acquire", key, session })
      if (acquired === null) break
      await pause()
      if (random.next() < 0.3) await ask({ op: "read", key })
      // Destroying the session below releases the lock too.
      if (random.next() < 0.15) break
      if ("done" in acquired && acquired.done && (await ask({ op: "release", key, session })) === null) break
      await pause()
    }
    while ((await ask({ op: "destroy", key, session })) === null && !this.#stopped) await backOff(FAILURE_PAUSE_MS)
  }

  /** Null where the outcome is unknown. */
  async #ask(name: string, call: LockCall, connection: HttpConnection): Promise<LockAnswer | null> {
    this.#recorder.invoke(++this.#line, name, call)
    const answer = await this.#send(call, connection)
    if (answer !== null) this.#recorder.answer(++this.#line, name, answer)
    else if (call.op === "read") this.#recorder.fail(++this.#line, name)
    else this.#recorder.unknown(++this.#line, name)
    return answer
  }

  async #send(call: LockCall, connection: HttpConnection): Promise<LockAnswer | null> {
    try {
      return this.#decode(call, await connection.request(encode(call), REQUEST_TIMEOUT_MS))
    } catch (error) {
      if (error instanceof NoResponse) return null
      throw error
    }
  }

  #decode(call: LockCall, { status, body }: HttpResponse): LockAnswer | null {
    if (call.op === "read" && status === 404) return { holder: null }
    if (status === 200 && call.op === "read")
      return { holder: (JSON.parse(body) as { Session?: string }[])[0]!.Session ?? null }
    if (status === 200) return { done: body === "true" }
    if (body.includes("invalid session"))
      this.violations.push(`a session ended that its client did not destroy: ${JSON.stringify(call)}: ${body}`)
    return null
  }
}

function encode(call: LockCall): { method: string; target: string; body: string } {
  const path = `/v1/kv/${call.key}`
  if (call.op === "read") return { method: "GET", target: `${path}?consistent`, body: "" }
  if (call.op === "destroy") return { method: "PUT", target: `/v1/session/destroy/${call.session}`, body: "" }
  return { method: "PUT", target: `${path}?${call.op}=${call.session}`, body: call.session }
}
