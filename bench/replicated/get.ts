/** Consistent reads per second on three servers, beside three members of etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { etcdGets, ovlGets } from "../kv/clients.ts"
import { rateRow } from "../kv/load.ts"
import { SERVERS, withBoth } from "./cluster.ts"

function run(context: Context): Promise<Row[]> {
  return withBoth(context, async ({ ovl, etcd }) => {
    const stores = { ovl: await ovlGets(ovl.machine), etcd: await etcdGets(etcd.machine) }
    return [await rateRow(context, `consistent GETs of one key from the leader of ${SERVERS} servers`, stores)]
  })
}

export const replicatedGet: Benchmark = {
  name: "replicated-get",
  summary: "consistent GET/s on three servers, beside three members of etcd",
  run,
}
