/** One node with a thousand endpoints on twenty networks: attach, reconcile, restart, detach. */
import type { Client } from "../../../src/client/client.ts"
import { ovlCommand, type TestCluster, type TestNode } from "../../../test/support/cluster.ts"
import type { Background } from "../../../test/support/machine.ts"
import { withTrace, tracedWrites } from "../../../test/support/netlink-writes.ts"
import { inParallel } from "../../in-parallel.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { clientOf, withCluster } from "../nodes.ts"
import { median, milliseconds, quantile, timed } from "../statistics.ts"
import { idleRows } from "./idle.ts"
import { ENDPOINTS, makeNetworks, names, NETWORKS, networkOf } from "./load.ts"

const FIRST = 100
const AT_ONCE = 240
const WIDTH = 8
const REMOVED_AT_A_TIME = 250
/** Removals leave work for later, which would slow the first attaches and so flatter the later ones. */
const REMOVALS_SETTLE_MS = 2_500
const GOAL_PER_SECOND = 250
const GOAL_P99_FACTOR = 1.5
const READY_TIMEOUT_MS = 30_000
const TRACED_TIMEOUT_MS = 90_000
/** Output file of strace. */
const TRACE = "/run/netlink-trace"
const PING_INTERVAL_MS = 10

async function run(context: Context): Promise<Row[]> {
  return withCluster({ nodes: ["scale"] }, async (cluster) => {
    const node = cluster.node("scale")
    const client = clientOf(node)
    await makeNetworks(client)
    for (let n = 0; n < NETWORKS; n++) await client.run({ networks: [networkOf(n)], name: `keeper${n}`, detach: true })
    const concurrent = await attachedTogether(client)
    context.say(`scale: ${AT_ONCE} attached together`)
    await Bun.sleep(REMOVALS_SETTLE_MS)
    const attached = await attachedInTurn(client)
    context.say(`scale: ${ENDPOINTS} attached`)
    const idle = await idleRows(node, client, context.trackedOnly ? 1 : 3)
    if (context.trackedOnly) return [attached, concurrent, ...idle]
    const restart = await restarted(cluster, client)
    context.say("scale: restarted")
    return [attached, concurrent, ...idle, restart, await removed(client)]
  })
}

async function attachedTogether(client: Client): Promise<Row> {
  const all = names("c", AT_ONCE)
  const make = async (name: string, place: number): Promise<void> => {
    await client.run({ networks: [networkOf(place)], name, detach: true })
  }
  const one = median(await eachTimed(client, 20))
  const ms = await timed(() =>
    inParallel(
      all.map((name, place) => () => make(name, place)),
      WIDTH,
    ),
  )
  const states = new Map((await client.endpoints()).map((each) => [each.name, each.state]))
  const lost = all.filter((name) => states.get(name) !== "up").length
  await inParallel(
    all.map((name) => () => remove(client, name)),
    REMOVED_AT_A_TIME,
  )
  const rate = ((AT_ONCE - lost) / ms) * 1_000
  return {
    what: `${AT_ONCE} attaches, ${WIDTH} at a time`,
    ovl: `${Math.round(rate)}/s, ${lost} lost`,
    reference: `${Math.round(1_000 / one)}/s, one at a time`,
    comparison: `${((rate * one) / 1_000).toFixed(1)} x`,
    goal: `at least ${GOAL_PER_SECOND}/s, 0 lost`,
    reached: rate >= GOAL_PER_SECOND && lost === 0,
    tracked: [{ what: `attaches, ${WIDTH} at a time`, value: rate, unit: "/s", better: "higher" }],
    figures: { ovlPerSecond: rate, lost, alonePerSecond: 1_000 / one },
  }
}

async function eachTimed(client: Client, count: number): Promise<number[]> {
  const spent: number[] = []
  for (const [place, name] of names("x", count).entries())
    spent.push(await timed(() => client.run({ networks: [networkOf(place)], name, detach: true })))
  await Promise.all(names("x", count).map((name) => remove(client, name)))
  return spent
}

/** Attaches one after another, up to ENDPOINTS including the keepers. */
async function attachedInTurn(client: Client): Promise<Row> {
  const spent: number[] = []
  for (const [place, name] of names("w", ENDPOINTS - NETWORKS).entries())
    spent.push(await timed(() => client.run({ networks: [networkOf(place)], name, detach: true })))
  const first = median(spent.slice(0, FIRST))
  const [p50, p99] = [quantile(spent, 0.5), quantile(spent, 0.99)]
  return {
    what: `${ENDPOINTS} endpoints on one host, ${NETWORKS} networks: attach p50 / p99`,
    ovl: `${milliseconds(p50)} / ${milliseconds(p99)}`,
    reference: `${milliseconds(first)}, the first ${FIRST}'s p50`,
    comparison: `${(p50 / first).toFixed(2)} x / ${(p99 / first).toFixed(2)} x`,
    goal: `p99 at most ${GOAL_P99_FACTOR} x`,
    reached: p99 <= GOAL_P99_FACTOR * first,
    tracked: [
      { what: "1,000 endpoints on a host: attach p99", value: p99, unit: "ms", better: "lower" },
      { what: "the same, over the first hundred's p50", value: p99 / first, unit: "x", better: "lower" },
    ],
    figures: { ovlP50Ms: p50, ovlP99Ms: p99, firstP50Ms: first, lastHundredP50Ms: median(spent.slice(-FIRST)) },
  }
}

interface Restart {
  ms: number
  lost: number
}

async function restarted(cluster: TestCluster, client: Client): Promise<Row> {
  const node = cluster.node("scale")
  const to = (await client.endpoint("keeper0")).ip.split("/")[0]!
  const ping = node.machine.start([
    "ip",
    "netns",
    "exec",
    "ovl-w0",
    "ping",
    "-q",
    "-i",
    String(PING_INTERVAL_MS / 1_000),
    to,
  ])
  await node.stop()
  const { ms, lost } = await inSync(node, client, ping)
  const writes = await writesOfRestart(node, client)
  return {
    what: `restart with ${ENDPOINTS} endpoints: until in sync, kernel writes, packets lost`,
    ovl: `${milliseconds(ms)}, ${writes}, ${lost}`,
    reference: "-",
    comparison: "-",
    goal: "under 1,500 ms, 0, 0",
    reached: ms < 1_500 && writes === 0 && lost === 0,
    figures: { ovlMs: ms, writes, packetsLost: lost },
  }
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

async function inSync(node: TestNode, client: Client, ping: Background): Promise<Restart> {
  const start = performance.now()
  const resumed = node.resume()
  await untilInSync(client, READY_TIMEOUT_MS)
  const ms = performance.now() - start
  await resumed
  ping.signal("SIGINT")
  const { stdout } = await ping.ended
  const [, sent, received] = /(\d+) packets transmitted, (\d+) received/.exec(stdout) ?? []
  return { ms, lost: Number(sent) - Number(received) }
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

async function removed(client: Client): Promise<Row> {
  const all = (await client.workloads()).map((workload) => workload.name)
  const alone = await timed(() => remove(client, all[0]!))
  const ms = await timed(() =>
    inParallel(
      all.slice(1).map((name) => () => remove(client, name)),
      REMOVED_AT_A_TIME,
    ),
  )
  const left = (await client.endpoints()).length
  return {
    what: `detach of ${ENDPOINTS} endpoints, ${REMOVED_AT_A_TIME} at a time`,
    ovl: `${milliseconds(ms)}, ${left} left`,
    reference: `${milliseconds(alone * all.length)}, one at a time`,
    comparison: `${((alone * all.length) / ms).toFixed(1)} x`,
    goal: "under 5,000 ms",
    reached: ms < 5_000 && left === 0,
    figures: { ovlMs: ms, aloneMs: alone, left },
  }
}

function remove(client: Client, name: string): Promise<void> {
  return client.removeWorkload(name, { force: true })
}

export const scaleHost: Benchmark = {
  name: "scale-host",
  summary: "one node with 1,000 endpoints: attach, idle, restart, detach",
  run,
}
