/** Durable writes per second on one server, beside both APIs of etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { headline } from "../rows.ts"
import { readBack, withStore } from "./store.ts"
import { rateRows, VALUE_BYTES } from "./wrk.ts"

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: true }, async (measured) => {
    const machines = { ovl: measured.node.machine, etcd: measured.node.machine }
    const what = "durable PUTs on one server"
    const [v3, v2] = rateRows(context, { what, script: "put", ovl: "ovl", etcd: ["etcd-v3", "etcd-v2"], machines })
    // wrk only inspects the first request of its script, and does not send it.
    const { length } = readBack(measured, "bench/000002")
    if (length !== VALUE_BYTES) throw new Error(`a value of ${length} bytes came back`)
    return [headline(v3!), v2!]
  })
}

export const kvPut: Benchmark = { name: "kv-put", summary: "durable PUT/s on one server, beside etcd's APIs", run }
