/** Durable writes of many clients and of one on three servers, beside three members of etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { inTurns, ratesOf, trackedRate } from "../kv/wrk.ts"
import { withBoth } from "./cluster.ts"
import { oneClientRow } from "./alone.ts"
import { rateRow } from "./rate-row.ts"

const GOAL_FACTOR = 2

function run(context: Context): Promise<Row[]> {
  return withBoth(context, async ({ ovl, etcd }) => {
    const machineOf = (target: string) => (target === "ovl" ? ovl : etcd).machine
    const rates = inTurns(context, machineOf, "put", ["ovl", "etcd-v3"])
    const row = rateRow("durable PUT/s", ratesOf(rates, "ovl"), ratesOf(rates, "etcd-v3"), GOAL_FACTOR)
    const tracked = [trackedRate("durable PUT/s, three servers", ratesOf(rates, "ovl"))]
    return [{ ...row, tracked }, await oneClientRow(context, { ovl, etcd })]
  })
}

export const replicatedPut: Benchmark = {
  name: "replicated-put",
  summary: "durable PUTs of 64 clients and of one on three servers, beside three members of etcd",
  run,
}
