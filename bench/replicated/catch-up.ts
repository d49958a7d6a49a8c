/** A fourth server joins a cluster with many keys: time until it has them all, and latency of writes meanwhile. */
import { HttpConnection } from "../../test/support/http-connection.ts"
import type { OvlMember } from "../../test/chaos/ovl-cluster.ts"
import { eventually } from "../../test/support/wait.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { OVL_PORT, runProgramWithin } from "../kv/store.ts"
import { quantile } from "../../test/support/statistics.ts"
import { leaderOf, SERVERS, withServers } from "./cluster.ts"

const WRITERS = 8
/** A moderate load, so that latency is measured and not queueing. */
const WRITE_PAUSE_MS = 10
const SHORT = { keys: 150_000, warmUpMs: 1_500, beforeMs: 2_500 }
const LONG = { keys: 1_000_000, warmUpMs: 3_000, beforeMs: 10_000 }
const FILL_TIMEOUT_MS = 600_000
const CATCH_UP_TIMEOUT_MS = 120_000
const REQUEST_TIMEOUT_MS = 10_000

function run(context: Context): Promise<Row[]> {
  return withServers(context, { clients: 0 }, async (ovl) => {
    const { keys, warmUpMs, beforeMs } = context.long ? LONG : SHORT
    // Creating a machine blocks this process, and with it the writers.
    const newNode = await ovl.machines.addNode("server-new")
    const leader = await leaderOf(ovl)
    const node = { node: leader.node, scratch: ovl.machines.scratch }
    const fillMs = await runProgramWithin<number>(FILL_TIMEOUT_MS, node, "fill", OVL_PORT, keys)
    context.say(`bench:   filled in ${(fillMs / 1000).toFixed(1)} s`)
    const writers = new Writers(leader)
    await Bun.sleep(warmUpMs)
    writers.taken.length = 0
    await Bun.sleep(beforeMs)
    const before = writers.taken.splice(0)
    const start = performance.now()
    await catchUp(await ovl.addServer(newNode), leader, keys)
    const seconds = (performance.now() - start) / 1000
    const meanwhile = writers.taken.splice(0)
    await writers.stop()
    const what = `a new server joins ${SERVERS} others and catches up with ${grouped(keys)} keys, once`
    return [{ what, unit: "s", ovl: seconds }, writersRow(before, meanwhile)]
  })
}

/** Resolves when the new server has all keys, one written after its start included. */
async function catchUp(member: OvlMember, leader: OvlMember, keys: number): Promise<void> {
  const own = new HttpConnection(leader.http)
  const place = new HttpConnection(member.http)
  const write = { method: "PUT", target: "/v1/kv/caught-up", body: "yes" }
  if ((await own.request(write, REQUEST_TIMEOUT_MS)).status !== 200) throw new Error("the mark could not be written")
  const has = async (key: string) => {
    const answer = await place.request({ method: "GET", target: `/v1/kv/${key}?stale`, body: "" }, REQUEST_TIMEOUT_MS)
    return answer.status === 200
  }
  const all = async () => (await has(`folder9/${String(keys - 1).padStart(7, "0")}`)) && (await has("caught-up"))
  await eventually("the new server has all keys", all, CATCH_UP_TIMEOUT_MS)
  own.close()
  place.close()
}

/** Clients that write to the leader continuously; `taken` has the durations in ms. */
class Writers {
  readonly taken: number[] = []
  readonly #running: Promise<void>[]
  #stopped = false

  constructor(server: OvlMember) {
    this.#running = Array.from({ length: WRITERS }, (_, number) => this.#run(server, number))
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#running)
  }

  async #run(server: OvlMember, number: number): Promise<void> {
    const connection = new HttpConnection(server.http)
    for (let write = 0; !this.#stopped; write++) {
      const start = performance.now()
      const request = {
        method: "PUT",
        target: `/v1/kv/load/${number}/${write % 100}`,
        body: String(write).padEnd(128, "x"),
      }
      const { status, body } = await connection.request(request, REQUEST_TIMEOUT_MS)
      if (status !== 200) throw new Error(`a write meanwhile: status ${status}: ${body}`)
      this.taken.push(performance.now() - start)
      await Bun.sleep(WRITE_PAUSE_MS)
    }
    connection.close()
  }
}

function writersRow(before: number[], meanwhile: number[]): Row {
  return {
    what: `a PUT of ${WRITERS} writers meanwhile, 99th percentile of ${grouped(meanwhile.length)}`,
    unit: "ms",
    ovl: quantile(meanwhile, 0.99),
    reference: { name: `ovl in ${grouped(before.length)} PUTs before`, value: quantile(before, 0.99) },
  }
}

export const replicatedCatchUp: Benchmark = {
  name: "replicated-catch-up",
  summary: "a new server and many keys, and the writers meanwhile",
  run,
}
