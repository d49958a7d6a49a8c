/** Elections without cause on three servers under full load. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { ovlPuts } from "../kv/clients.ts"
import { CONNECTIONS, requestRate } from "../kv/load.ts"
import { leaderOf, SERVERS, termOf, withServers } from "./cluster.ts"

const SECONDS = 600
const SHORT_SECONDS = 10

function run(context: Context): Promise<Row[]> {
  return withServers(context, { clients: 0 }, async (ovl) => {
    const seconds = context.long ? SECONDS : SHORT_SECONDS
    const leader = await leaderOf(ovl)
    const before = await termOf(leader)
    const rate = grouped(Math.round(await requestRate(ovlPuts(leader.machine), seconds)))
    const after = await termOf(leader)
    const what = `elections among ${SERVERS} servers in ${seconds} s of full load (${CONNECTIONS} connections, ${rate} PUTs a second)`
    return [{ what, unit: "count", ovl: after - before }]
  })
}

export const replicatedCalm: Benchmark = {
  name: "replicated-calm",
  summary: "elections without cause under full load",
  run,
}
