/**
 * Creates and removes networks while programs follow the cluster's change stream, each changing servers when a connection
 * breaks. `judge-streams.ts` checks what they received.
 */
import { resolve } from "node:path"
import type { Background } from "../support/host.ts"
import { REQUEST_TIMEOUT_MS } from "./kv-clients.ts"
import { becomesTrue, pace, RECOVERY_TIMEOUT_MS } from "../support/wait.ts"
import { type HttpResponse, HttpConnection, NoResponse } from "../support/http-connection.ts"
import type { Lull } from "./lull.ts"
import type { OvlCluster } from "./ovl-cluster.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import { type FollowedBatch, judgeStreams } from "./judge-streams.ts"

const FOLLOWERS = 3
const PROGRAM = resolve(import.meta.dir, "programs/follower.ts")
const PAUSE_MS = 120
/** Network created after the last fault: followers that have it are up to date. */
const LAST_NAME = "the-last-one"

export class StreamFollowers {
  readonly #cluster: OvlCluster
  readonly #random: SeededRandom
  readonly #followers: Background[] = []
  readonly #created: string[] = []
  #stopped = false
  #creating = Promise.resolve()

  constructor(cluster: OvlCluster, random: SeededRandom) {
    this.#cluster = cluster
    this.#random = random.fork("streams")
  }

  get summary(): string {
    const batches = this.#followers.reduce((sum, follower) => sum + linesOf(follower).length, 0)
    return `${this.#created.length} networks created, ${batches} batches received`
  }

  /** Requires a client node: the followers use its certificate and run on its machine. */
  async start(lull?: Lull): Promise<void> {
    const [client] = this.#cluster.clients
    for (let number = 0; number < FOLLOWERS; number++) {
      const words = [process.execPath, PROGRAM, client!.node.dataDir, String(number)]
      this.#followers.push(client!.machine.start(words))
    }
    await Promise.all(this.#followers.map((follower) => follower.waitForOutput("revision")))
    this.#creating = this.#make(lull)
  }

  /** To be called when the cluster has recovered. Returns the violations. */
  async stop(): Promise<string[]> {
    this.#stopped = true
    await this.#creating
    const connection = new HttpConnection(this.#controls()[0]!)
    try {
      let last: HttpResponse | null = null
      const make = async () => {
        last = await send(connection, "POST", "/api/v1/networks", { name: LAST_NAME })
        // 409: created by an earlier request that was not answered.
        return last?.status === 201 || last?.status === 409
      }
      if (!(await becomesTrue(make, RECOVERY_TIMEOUT_MS)))
        return [`no network could be created: ${JSON.stringify(last)}`]
      const violations = await this.#waitForLast()
      const listed = JSON.parse((await send(connection, "GET", "/api/v1/networks"))!.body) as { id: string }[]
      const ids = listed.map(({ id }) => id)
      return [...violations, ...judgeStreams(this.#followers.map(linesOf), this.#created, ids)]
    } finally {
      connection.close()
      for (const follower of this.#followers) follower.signal("SIGKILL")
    }
  }

  async #waitForLast(): Promise<string[]> {
    const allCaughtUp = async () => this.#followers.every((follower) => follower.stdout.includes(LAST_NAME))
    return (await becomesTrue(allCaughtUp, RECOVERY_TIMEOUT_MS)) ? [] : ["not every follower received the last network"]
  }

  #controls() {
    return this.#cluster.httpNodes.map(({ machine }) => ({ unix: machine.file("/run/ovl/ovl.sock") }))
  }

  async #make(lull?: Lull): Promise<void> {
    const connections = this.#controls().map((address) => new HttpConnection(address))
    for (let number = 1; !this.#stopped; number++) {
      await lull?.over
      const created = await send(this.#random.pick(connections), "POST", "/api/v1/networks", {
        name: `chaos-${number}`,
      })
      if (created?.status === 201) {
        const { id } = JSON.parse(created.body) as { id: string }
        this.#created.push(id)
        if (this.#random.next() < 0.7) await send(this.#random.pick(connections), "DELETE", `/api/v1/networks/${id}`)
      }
      await pace(PAUSE_MS)
    }
    for (const connection of connections) connection.close()
  }
}

/** Without a last line that is not complete yet. */
function linesOf({ stdout }: Background): FollowedBatch[] {
  return stdout
    .split("\n")
    .slice(0, -1)
    .map((line) => JSON.parse(line) as FollowedBatch)
}

async function send(
  connection: HttpConnection,
  method: string,
  target: string,
  body?: object,
): Promise<HttpResponse | null> {
  try {
    const text = body === undefined ? "" : JSON.stringify(body)
    return await connection.request({ method, target, body: text }, REQUEST_TIMEOUT_MS)
  } catch (error) {
    if (error instanceof NoResponse) return null
    throw error
  }
}
