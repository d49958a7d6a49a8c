/** Sequential writes of one client to three servers, beside three members of etcd. */
import { consulApi } from "../../test/chaos/consul-api.ts"
import { etcdApi } from "../../test/chaos/etcd-api.ts"
import { HttpConnection } from "../../test/support/http-connection.ts"
import type { StoreApi } from "../../test/chaos/store-api.ts"
import type { Context, Row } from "../benchmark.ts"
import { etcdName, VALUE_BYTES } from "../kv/wrk.ts"
import { type Pair, pairedRow } from "../rows.ts"
import { timed } from "../../test/support/statistics.ts"
import { type Leaders, SERVERS } from "./cluster.ts"

const ROUNDS = { short: 6, long: 20 }
const WARM_UP_ROUNDS = { ovl: 10, etcd: 1 }
const WRITES_PER_ROUND = 100
const KEYS = 1_000
const TIMEOUT_MS = 5_000

/** The servers must have had many writes before, so that their code is compiled. */
export async function oneClientRow({ long }: Context, leaders: Leaders): Promise<Row> {
  const { ovl, etcd } = await measure(leaders, long ? ROUNDS.long : ROUNDS.short)
  const pairs = ovl.map((ms, at): Pair => [ms, etcd[at]!])
  const what = `one client's durable PUT to the leader of ${SERVERS} servers, ${VALUE_BYTES} bytes`
  return pairedRow(what, "ms", etcdName("etcd-v3"), pairs)
}

/** Durations of all writes in ms. */
interface Taken {
  ovl: number[]
  etcd: number[]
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
    for (const one of order) taken[one].push(...(await writers[one].block()))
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
