/** Reads of one key per second on one server, beside etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { etcdGets, ovlGets } from "./clients.ts"
import { rateRow } from "./load.ts"
import { withStore } from "./store.ts"

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: true }, async ({ node: { machine } }) => {
    const stores = { ovl: await ovlGets(machine), etcd: await etcdGets(machine) }
    return [await rateRow(context, "consistent GETs of one key on one server", stores)]
  })
}

export const kvGet: Benchmark = { name: "kv-get", summary: "GET/s of one key, beside etcd", run }
