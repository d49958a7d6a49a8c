/** Time without writes after the leader was killed (-9), for a client of another server. */
import { HttpConnection, NoResponse } from "../../test/support/http-connection.ts"
import type { OvlCluster } from "../../test/chaos/ovl-cluster.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { headline, medianRow, slowestRow } from "../rows.ts"
import { leaderOf, SERVERS, withServers } from "./cluster.ts"

const TRIES = 50
const SHORT_TRIES = 5
const RETRY_MS = 5
const TRY_TIMEOUT_MS = 30_000
const REQUEST_TIMEOUT_MS = 5_000
const CALM_MS = 500

function run(context: Context): Promise<Row[]> {
  return withServers(context, { clients: 0 }, async (ovl) => {
    const tries = context.long ? TRIES : SHORT_TRIES
    const taken: number[] = []
    for (let number = 0; number < tries; number++) taken.push(await failover(ovl, number))
    context.say(`bench:   ${taken.map((ms) => Math.round(ms)).join(" ")} ms`)
    const what = `the leader of ${SERVERS} servers is killed (SIGKILL), until the next acknowledged write`
    return [headline(medianRow(what, "ms", taken)), slowestRow(what, "ms", taken)]
  })
}

/** Milliseconds from the kill to the next acknowledged write. */
async function failover(ovl: OvlCluster, number: number): Promise<number> {
  await ovl.settled()
  await Bun.sleep(CALM_MS)
  const leader = await leaderOf(ovl)
  const survivors = ovl.members.filter((member) => member !== leader)
  const client = new HttpConnection(survivors[number % survivors.length]!.http)
  await write(client, `${number} before`)
  const start = performance.now()
  await leader.kill()
  while (!(await write(client, `${number} after`))) {
    if (performance.now() - start > TRY_TIMEOUT_MS) throw new Error("no write was acknowledged after the failover")
    await Bun.sleep(RETRY_MS)
  }
  const taken = performance.now() - start
  client.close()
  await leader.start()
  return taken
}

async function write(client: HttpConnection, value: string): Promise<boolean> {
  try {
    const request = { method: "PUT", target: "/v1/kv/failover", body: value }
    return (await client.request(request, REQUEST_TIMEOUT_MS)).status === 200
  } catch (error) {
    if (error instanceof NoResponse) return false
    throw error
  }
}

export const replicatedFailover: Benchmark = {
  name: "replicated-failover",
  summary: "the leader killed, until the next acknowledged write",
  run,
}
