/** Durable writes through servers whose store is in etcd, beside writes to that etcd through its JSON gateway. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { etcdJsonPuts, ovlPuts } from "../kv/clients.ts"
import { latencyRow, rateRow } from "../kv/load.ts"
import { leaderOf, withServers } from "./cluster.ts"

const SETUPS = [
  { servers: 1, etcd: 1, what: "one server on one member of etcd" },
  { servers: 2, etcd: 3, what: "the leader of 2 servers on 3 members of etcd" },
]

function measure(context: Context, { what, ...setup }: (typeof SETUPS)[number]): Promise<Row[]> {
  return withServers(context, { ...setup, clients: 0 }, async (ovl) => {
    // The reference always asks etcd's leader, whichever member the servers use.
    const server = await leaderOf(ovl)
    const member = await leaderOf(ovl.etcd!)
    const stores = { ovl: ovlPuts(server.machine), etcd: etcdJsonPuts(member.machine), protocol: "its JSON gateway" }
    return [
      await rateRow(context, `durable PUTs to ${what}`, stores),
      await latencyRow(context, `one client's durable PUT to ${what}`, stores),
    ]
  })
}

export const storeOnEtcd: Benchmark = {
  name: "etcd-store",
  summary: "durable PUTs of 64 clients and of one with the store in etcd, beside that etcd alone",
  run: async (context) => (await Array.fromAsync(SETUPS, (setup) => measure(context, setup))).flat(),
}
