/** Elections without cause on three servers under full load. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { CONNECTIONS, rateOf, wrkCommand } from "../kv/wrk.ts"
import { leaderOf, SERVERS, termOf, withServers } from "./cluster.ts"

const SECONDS = 600
const SHORT_SECONDS = 10

function run(context: Context): Promise<Row[]> {
  return withServers(context, { clients: 0 }, async (ovl) => {
    const seconds = context.long ? SECONDS : SHORT_SECONDS
    const leader = await leaderOf(ovl)
    const before = await termOf(leader)
    const done = await leader.machine.start(wrkCommand("put", "ovl", 1, seconds)).ended
    const after = await termOf(leader)
    const rate = grouped(Math.round(rateOf("ovl", done.stdout)))
    const what = `elections among ${SERVERS} servers in ${seconds} s of full load (${CONNECTIONS} connections, ${rate} PUTs a second)`
    return [{ what, unit: "count", ovl: after - before }]
  })
}

export const replicatedCalm: Benchmark = {
  name: "replicated-calm",
  summary: "elections without cause under full load",
  run,
}
