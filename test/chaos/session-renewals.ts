/**
 * Sessions with a TTL that are renewed in time. None may end before its TTL has passed since the last renewal, however often
 * the leader changes.
 */
import { REQUEST_TIMEOUT_MS } from "./kv-clients.ts"
import { HttpConnection, NoResponse } from "../support/http-connection.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { HttpNode } from "./cluster-under-test.ts"
import { pace } from "../support/wait.ts"

const TTL_MS = 10_000
const RENEW_MS = 1_500
const FAILURE_PAUSE_MS = 100
const SESSION = JSON.stringify({ TTL: `${TTL_MS / 1000}s`, Checks: [], NodeChecks: [] })

export class SessionRenewals {
  readonly violations: string[] = []
  renewals = 0
  /** Sessions that have ended, also after their TTL. */
  ended = 0
  readonly #running: Promise<void>[]
  #stopped = false

  constructor(options: { nodes: readonly HttpNode[]; random: SeededRandom; count: number }) {
    this.#running = Array.from({ length: options.count }, (_, number) =>
      this.#run(options.nodes, options.random.fork(`lease-${number}`)),
    )
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#running)
  }

  async #run(nodes: readonly HttpNode[], random: SeededRandom): Promise<void> {
    const connections = nodes.map((node) => new HttpConnection(node.http))
    let session: string | null = null
    let aliveUntil = 0
    while (!this.#stopped) {
      const sentAt = performance.now()
      const target: string = session === null ? "/v1/session/create" : `/v1/session/renew/${session}`
      const answer = await put(random.pick(connections), target, session === null ? SESSION : "")
      if (answer?.status === 200) {
        session ??= (JSON.parse(answer.body) as { ID: string }).ID
        aliveUntil = sentAt + TTL_MS
        this.renewals++
      } else if (answer?.status === 404) {
        const early = aliveUntil - performance.now()
        if (early > 0) this.violations.push(`session ${session} ended ${Math.round(early)} ms before its TTL`)
        session = null
        this.ended++
      }
      await pace(answer?.status === 200 ? RENEW_MS : FAILURE_PAUSE_MS)
    }
    for (const connection of connections) connection.close()
  }
}

async function put(connection: HttpConnection, target: string, body: string) {
  try {
    return await connection.request({ method: "PUT", target, body }, REQUEST_TIMEOUT_MS)
  } catch (error) {
    if (error instanceof NoResponse) return null
    throw error
  }
}
