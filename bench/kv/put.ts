/** Durable writes per second on one server, beside etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { headline } from "../rows.ts"
import { etcdPuts, ovlPuts } from "./clients.ts"
import { rateRow } from "./load.ts"
import { withStore } from "./store.ts"

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: true }, async ({ node: { machine } }) => {
    const stores = { ovl: ovlPuts(machine), etcd: etcdPuts(machine) }
    return [headline(await rateRow(context, "durable writes to the store of one server", stores))]
  })
}

export const kvPut: Benchmark = { name: "kv-put", summary: "durable PUT/s on one server, beside etcd", run }
