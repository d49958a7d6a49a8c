/** What it costs to ask the kernel for the owner of each request's socket, beside the last release that did not. */
import { type TestNode, withCluster } from "../../test/support/cluster.ts"
import type { Benchmark, Row } from "../benchmark.ts"
import { mainThreadMs } from "../nodes.ts"
import { requireRelease } from "../../test/support/harness.ts"
import { pairedRow } from "../rows.ts"
import { inTurn } from "../turns.ts"
import { ovlGets } from "./clients.ts"
import { CONNECTIONS } from "./load.ts"

const REFERENCE = "0.6.0"
const ROUNDS = { rounds: 21, warmUp: 6 }
const REQUESTS_PER_CONNECTION = 250

/** Returns a function that measures the processor time of the daemon's main thread for 1,000 GETs. */
async function reading(node: TestNode): Promise<() => Promise<number>> {
  await node.serve()
  const connect = await ovlGets(node.machine)
  const pid = node.daemon!.pid!
  return async () => {
    const clients = await Array.fromAsync({ length: CONNECTIONS }, connect)
    const before = mainThreadMs(pid)
    await Promise.all(
      clients.map(async ({ request, close }) => {
        for (let sent = 0; sent < REQUESTS_PER_CONNECTION; sent++) await request()
        close()
      }),
    )
    return ((mainThreadMs(pid) - before) * 1_000) / (CONNECTIONS * REQUESTS_PER_CONNECTION)
  }
}

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl", "released"], start: false }, async (cluster) => {
    const released = cluster.node("released")
    released.program = [requireRelease(REFERENCE)]
    const pairs = await inTurn(ROUNDS, await reading(cluster.node("ovl")), await reading(released))
    const what = `processor time for 1,000 GETs of one key without a token, ${CONNECTIONS} connections`
    return [pairedRow(what, "ms", `ovl ${REFERENCE}, which does not identify the caller`, pairs)]
  })
}

export const kvCaller: Benchmark = { name: "kv-caller", summary: "the cost of identifying a local user", run }
