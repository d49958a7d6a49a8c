/** Durable writes of many clients and of one on three servers, beside three members of etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { rateRows } from "../kv/wrk.ts"
import { SERVERS, withBoth } from "./cluster.ts"
import { oneClientRow } from "./alone.ts"

function run(context: Context): Promise<Row[]> {
  return withBoth(context, async ({ ovl, etcd }) => {
    const what = `durable PUTs to the leader of ${SERVERS} servers`
    const machines = { ovl: ovl.machine, etcd: etcd.machine }
    const rates = rateRows(context, { what, script: "put", ovl: "ovl", etcd: ["etcd-v3"], machines })
    return [...rates, await oneClientRow(context, { ovl, etcd })]
  })
}

export const replicatedPut: Benchmark = {
  name: "replicated-put",
  summary: "durable PUTs of 64 clients and of one on three servers, beside three members of etcd",
  run,
}
