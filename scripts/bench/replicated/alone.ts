/** Sequential writes of one client to three servers, beside three members of etcd. */
import { consulApi } from "../../chaos/consul-api.ts"
import { etcdApi } from "../../chaos/etcd-api.ts"
import { HttpConnection } from "../../http-connection.ts"
import type { StoreApi } from "../../chaos/store-api.ts"
import type { Context, Row } from "../benchmark.ts"
import { median, medianRatio, milliseconds, quantile, timed } from "../statistics.ts"
import type { Leaders } from "./cluster.ts"

const ROUNDS = { short: 6, long: 20 }
const WARM_UP_ROUNDS = { ovl: 10, etcd: 1 }
const WRITES_PER_ROUND = 100
const GOAL_FACTOR = 0.8
const KEYS = 1_000
const VALUE_BYTES = 128
const TIMEOUT_MS = 5_000

/** The servers must have had many writes before, so that their code is compiled. */
export async function oneClientRow({ long }: Context, leaders: Leaders): Promise<Row> {
  return row(await measure(leaders, long ? ROUNDS.long : ROUNDS.short))
}

/** Durations of all writes in ms. */
interface Taken {
  ovl: number[][]
  etcd: number[][]
}

async function measure(leaders: Leaders, rounds: number): Promise<Taken> {
  const taken: Taken = { ovl: [], etcd: [] }
  const writers = {
    ovl: new Writer(leaders.ovl, consulApi),
    etcd: new Writer(leaders.etcd, etcdApi),
  }
  for (const one of ["etcd", "ovl"] as const)
    for (let round = 0; round < WARM_UP_ROUNDS[one]; round++) await writers[one].block()
  for (let round = 0; round < rounds; round++) {
    const order = round % 2 === 0 ? (["ovl", "etcd"] as const) : (["etcd", "ovl"] as const)
    for (const one of order) taken[one].push(await writers[one].block())
  }
  writers.ovl.connection.close()
  writers.etcd.connection.close()
  return taken
}

class Writer {
  readonly connection: HttpConnection
  readonly #dialect: StoreApi
  #writes = 0

  constructor(server: Leaders["ovl"], dialect: StoreApi) {
    this.connection = new HttpConnection(server.http)
    this.#dialect = dialect
  }

  async block(): Promise<number[]> {
    const taken: number[] = []
    for (let write = 0; write < WRITES_PER_ROUND; write++) taken.push(await timed(() => this.#write()))
    return taken
  }

  async #write(): Promise<void> {
    const key = `alone/${this.#writes++ % KEYS}`
    const value = String(this.#writes).padEnd(VALUE_BYTES, "x")
    const request = { call: { op: "put", key, value }, form: "plain", consistency: "default" } as const
    const answer = await this.connection.request(this.#dialect.encode(request), TIMEOUT_MS)
    const outcome = this.#dialect.decode(request, answer)
    if (outcome.type !== "ok") throw new Error(`${this.#dialect.name}: ${outcome.note}`)
  }
}

function row({ ovl, etcd }: Taken): Row {
  const [ours, theirs] = [median(ovl.flat()), median(etcd.flat())]
  const byRounds = medianRatio(ovl.map((block, round) => [median(block), median(etcd[round]!)] as const))
  const factor = Math.max(ours / theirs, byRounds)
  const perSecond = (ms: number) => `${Math.round(1000 / ms)}/s`
  return {
    what: "three servers: one client, PUT after PUT, median, warm",
    ovl: `${milliseconds(ours)} (${perSecond(ours)})`,
    reference: `${milliseconds(theirs)} (${perSecond(theirs)}), three members of etcd, v3 JSON API`,
    comparison: `${factor.toFixed(2)} x`,
    goal: `at most ${GOAL_FACTOR} x etcd's time`,
    reached: factor <= GOAL_FACTOR,
    tracked: [{ what: "one client, PUT after PUT, three servers", value: ours, unit: "ms", better: "lower" }],
    figures: {
      ovlMs: ours,
      ovlP95Ms: quantile(ovl.flat(), 0.95),
      referenceMs: theirs,
      referenceP95Ms: quantile(etcd.flat(), 0.95),
      factor,
      byRounds,
    },
  }
}
