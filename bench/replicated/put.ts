/** Durable writes of many clients and of one on three servers, beside three members of etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { etcdPuts, ovlPuts } from "../kv/clients.ts"
import { latencyRow, rateRow } from "../kv/load.ts"
import { SERVERS, withBoth } from "./cluster.ts"

function run(context: Context): Promise<Row[]> {
  return withBoth(context, async ({ ovl, etcd }) => {
    const stores = { ovl: ovlPuts(ovl.machine), etcd: etcdPuts(etcd.machine) }
    return [
      await rateRow(context, `durable PUTs to the leader of ${SERVERS} servers`, stores),
      await latencyRow(context, `one client's durable PUT to the leader of ${SERVERS} servers`, stores),
    ]
  })
}

export const replicatedPut: Benchmark = {
  name: "replicated-put",
  summary: "durable PUTs of 64 clients and of one on three servers, beside three members of etcd",
  run,
}
