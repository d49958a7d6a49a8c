/** One node with a thousand endpoints on twenty networks: attach, reconcile, restart, detach. */
import type { Client } from "../../src/client/client.ts"
import { ovlCommand, type TestNode, withCluster } from "../../test/support/cluster.ts"
import { withTrace, tracedWrites } from "../../test/support/netlink-writes.ts"
import { PingStream } from "../../test/support/tunnel.ts"
import { inParallel } from "../../test/support/in-parallel.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { clientOf } from "../nodes.ts"
import { faultRow, type Pair, pairedRow } from "../rows.ts"
import { quantile, timed } from "../../test/support/statistics.ts"
import { idleRows } from "./idle.ts"
import { ENDPOINTS, makeNetworks, names, NETWORKS, networkOf } from "./load.ts"

/** So many of the first attaches are compared with as many of the last. */
const COMPARED = 100
const AT_ONCE = 240
const WIDTH = 8
const REMOVED_AT_A_TIME = 250
/** Removals leave work for later, which would slow the first attaches and so flatter the later ones. */
const REMOVALS_SETTLE_MS = 2_500
const READY_TIMEOUT_MS = 30_000
const TRACED_TIMEOUT_MS = 90_000
/** Output file of strace. */
const TRACE = "/run/netlink-trace"

async function run(context: Context): Promise<Row[]> {
  return withCluster({ nodes: ["scale"] }, async (cluster) => {
    const node = cluster.node("scale")
    const client = clientOf(node)
    await makeNetworks(client)
    for (let n = 0; n < NETWORKS; n++) await client.run({ networks: [networkOf(n)], name: `keeper${n}`, detach: true })
    const concurrent = await concurrentRows(client)
    context.say(`scale: ${AT_ONCE} attached together`)
    const attached = await attachedInTurn(client)
    context.say(`scale: ${ENDPOINTS} attached`)
    const idle = await idleRows(node, client)
    const restart = await restarted(node, client)
    context.say("scale: restarted")
    return [...concurrent, ...attached, ...idle, ...restart, ...(await removed(client))]
  })
}

async function concurrentRows(client: Client): Promise<Row[]> {
  const alone = await attachedTogether(client, names("x", AT_ONCE), 1)
  const { rate, notUp } = await attachedTogether(client, names("c", AT_ONCE), WIDTH)
  const reference = { name: "ovl, one at a time", value: alone.rate }
  return [
    { what: `${AT_ONCE} attaches, ${WIDTH} at a time`, unit: "/s", ovl: rate, reference },
    faultRow("endpoints that are not up after them", notUp, AT_ONCE),
  ]
}

/** Attaches the workloads, `width` at a time, and removes them again. */
async function attachedTogether(client: Client, all: string[], width: number) {
  const attaches = all.map((name, place) => async () => {
    await client.run({ networks: [networkOf(place)], name, detach: true })
  })
  const ms = await timed(() => inParallel(attaches, width))
  const states = new Map((await client.list("endpoints")).map((each) => [each.name, each.state]))
  const notUp = all.filter((name) => states.get(name) !== "up").length
  await removeAll(client, all)
  await Bun.sleep(REMOVALS_SETTLE_MS)
  return { rate: ((all.length - notUp) / ms) * 1_000, notUp }
}

/** Attaches one after another, up to ENDPOINTS including the keepers. */
async function attachedInTurn(client: Client): Promise<Row[]> {
  const spent: number[] = []
  for (const [place, name] of names("w", ENDPOINTS - NETWORKS).entries())
    spent.push(await timed(() => client.run({ networks: [networkOf(place)], name, detach: true })))
  const pairs = spent.slice(-COMPARED).map((ms, at): Pair => [ms, spent[at]!])
  const last = `the last attaches up to ${grouped(ENDPOINTS)} endpoints on one host, in ${NETWORKS} networks`
  return [
    pairedRow(last, "ms", `ovl's first ${COMPARED}`, pairs),
    { what: `all these attaches, 99th percentile of ${spent.length}`, unit: "ms", ovl: quantile(spent, 0.99) },
  ]
}

async function restarted(node: TestNode, client: Client): Promise<Row[]> {
  const stream = new PingStream(node, "w0", "keeper0")
  await stream.flows()
  await node.stop()
  const start = performance.now()
  const resumed = node.resume()
  await untilInSync(client, READY_TIMEOUT_MS)
  const ms = performance.now() - start
  await resumed
  const lost = await stream.stop()
  return [
    {
      what: `restart of a daemon with ${grouped(ENDPOINTS)} endpoints, from its start until in sync, once`,
      unit: "ms",
      ovl: ms,
    },
    faultRow("pings between workloads lost during that restart", lost.length, stream.requests),
    { what: "netlink writes during a second restart", unit: "count", ovl: await writesOfRestart(node, client) },
  ]
}

/** Counts kernel writes in a second restart under strace, which is too slow for timing. */
async function writesOfRestart(node: TestNode, client: Client): Promise<number> {
  await node.stop()
  const words = [...withTrace(TRACE), ...ovlCommand(), "join", "--advertise", node.address]
  node.daemon = node.machine.start(words)
  await untilInSync(client, TRACED_TIMEOUT_MS)
  const writes = tracedWrites(node.machine, TRACE).length
  const pid = Number(node.machine.read("/run/ovl/ovl.pid"))
  node.machine.run(["kill", String(pid)])
  await node.daemon.ended
  await node.resume()
  return writes
}

async function untilInSync(client: Client, timeoutMs: number): Promise<void> {
  const start = performance.now()
  for (;;) {
    const { kernel } = await client.status().catch(() => ({ kernel: null }))
    if (kernel?.inSync && kernel.lastReconcile) return
    if (performance.now() - start > timeoutMs) throw new Error("not in sync after a restart")
    await Bun.sleep(5)
  }
}

async function removed(client: Client): Promise<Row[]> {
  const all = (await client.workloads()).map((workload) => workload.name)
  const ms = await timed(() => removeAll(client, all))
  return [
    {
      what: `removal of ${grouped(all.length)} workloads, ${REMOVED_AT_A_TIME} at a time, once`,
      unit: "s",
      ovl: ms / 1_000,
    },
    faultRow("endpoints left after it", (await client.list("endpoints")).length, all.length),
  ]
}

async function removeAll(client: Client, all: string[]): Promise<void> {
  const removals = all.map((name) => () => client.removeWorkload(name, { force: true }))
  await inParallel(removals, REMOVED_AT_A_TIME)
}

export const scaleHost: Benchmark = {
  name: "scale-host",
  summary: "one node with 1,000 endpoints: attach, idle, restart, detach",
  run,
}
