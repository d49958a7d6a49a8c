/** Durable writes per second on one server, beside both APIs of etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { median, times } from "../statistics.ts"
import { readBack, withStore } from "./store.ts"
import { compareRates, inTurns, perSecond, ratesOf, roundsOf, trackedRate } from "./wrk.ts"

const VALUE_BYTES = 128
const GOAL_PER_SECOND = 22_000

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: !context.trackedOnly }, async (measured) => {
    const rates = inTurns(context, () => measured.node.machine, "put", ["ovl", "etcd-v3", "etcd-v2"])
    // wrk only inspects the first request of its script, and does not send it.
    const { length } = readBack(measured, "bench/000002")
    if (length !== VALUE_BYTES) throw new Error(`a value of ${length} bytes came back`)
    return [row(ratesOf(rates, "ovl"), ratesOf(rates, "etcd-v3"), ratesOf(rates, "etcd-v2"))]
  })
}

function row(ovl: number[], v3: number[], v2: number[]): Row {
  const [compared, v2Factor] = [compareRates(ovl, v3), compareRates(ovl, v2).factor]
  return {
    what: "store: durable PUT/s, 64 connections, 128 bytes",
    ovl: perSecond(ovl),
    reference: `${perSecond(v3)}, etcd's v3 JSON API; ${perSecond(v2)}, its v2 API`,
    comparison: `${times(compared.factor)}; ${times(v2Factor)}`,
    goal: `at least ${perSecond([GOAL_PER_SECOND])}`,
    reached: median(ovl) >= GOAL_PER_SECOND,
    tracked: [trackedRate("durable PUT/s, one server, 64 connections", ovl)],
    figures: {
      ovlPerSecond: median(ovl),
      referencePerSecond: median(v3),
      v2PerSecond: median(v2),
      ...compared,
      v2Factor,
      ...roundsOf("ovl", ovl),
      ...roundsOf("reference", v3),
    },
  }
}

export const kvPut: Benchmark = { name: "kv-put", summary: "durable PUT/s on one server, beside etcd's APIs", run }
