/** What a port, a command and a removal cost, each beside the same daemon without it; and an attach beside the last release. */
import { LAST_RELEASE } from "../test/compat/released.ts"
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { requireRelease } from "../test/support/harness.ts"
import { HttpConnection } from "../test/support/http-connection.ts"
import { timed } from "../test/support/statistics.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { clientOf } from "./nodes.ts"
import { medianRow, pairedRow } from "./rows.ts"
import { Shell } from "./shell.ts"
import { inTurn, type Side } from "./turns.ts"

const ROUNDS = { rounds: 25, warmUp: 5 }
/** Two equal builds differ by several per cent, so this comparison needs more. */
const RELEASE_ROUNDS = { rounds: 101, warmUp: 5 }
/** The daemon and the kernel defer work, which must not count for the next operation. */
const SETTLE_MS = 150
const FIRST_PORT = 10_000

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl", "released"], start: false }, async (cluster) => {
    const node = cluster.node("ovl")
    const released = cluster.node("released")
    released.program = [requireRelease(LAST_RELEASE)]
    for (const each of [node, released]) {
      await each.serve()
      each.ovl("network create red --subnet 10.65.0.0/16")
      // Keeps the network and the egress bridge in the kernel.
      each.ovl("run -d --network red --name keeper")
    }
    const attaches = await inTurn(RELEASE_ROUNDS, attaching(node, "a"), attaching(released, "a"))
    await released.stop()
    const withPort = attaching(node, "p", (round) => [`${FIRST_PORT + round}:80`])
    const published = await inTurn(ROUNDS, withPort, attaching(node, "q"))
    return [
      pairedRow("one attach through the API", "ms", `ovl ${LAST_RELEASE}`, attaches),
      pairedRow("an attach that publishes a port", "ms", "ovl without a port", published),
      await removalRow(node),
      ...(await commandRows(node)),
    ]
  })
}

async function timedAfterPause(work: () => unknown): Promise<number> {
  await Bun.sleep(SETTLE_MS)
  return timed(work)
}

/** The workloads stay; their names are the prefix and the round. */
function attaching(node: TestNode, prefix: string, ports?: (round: number) => string[]): Side {
  const client = clientOf(node)
  return (round) =>
    timedAfterPause(() =>
      client.run({ networks: ["red"], name: prefix + round, publish: ports?.(round), detach: true }),
    )
}

async function removalRow(node: TestNode): Promise<Row> {
  const attach = attaching(node, "r")
  const other = new HttpConnection({ unix: node.machine.file("/run/ovl/ovl.sock") })
  const waits: number[] = []
  for (let round = 0; round < ROUNDS.warmUp + ROUNDS.rounds; round++) {
    await attach(round)
    await Bun.sleep(SETTLE_MS)
    const removal = clientOf(node).removeWorkload(`r${round}`, { force: true })
    waits.push(await longestWait(other, removal))
  }
  other.close()
  const what = `the longest wait of other requests during a removal and ${SETTLE_MS} ms after it`
  return medianRow(what, "ms", waits.slice(ROUNDS.warmUp))
}

/** Sends a trivial request every millisecond, until `work` has ended and settled. */
async function longestWait(connection: HttpConnection, work: Promise<void>): Promise<number> {
  let longest = 0
  let isOver = false
  const probe = async () => {
    for (; !isOver; await Bun.sleep(1))
      longest = Math.max(longest, await timed(() => connection.ask("GET", "/v1/status/leader")))
  }
  const settled = work
    .then(() => Bun.sleep(SETTLE_MS))
    .finally(() => {
      isOver = true
    })
  await Promise.all([probe(), settled])
  return longest
}

async function commandRows(node: TestNode): Promise<Row[]> {
  const shell = new Shell(node.machine)
  const ovl =
    (line: (round: number) => string): Side =>
    (round) =>
      timedAfterPause(() => shell.run(`${node.program.join(" ")} ${line(round)} >/dev/null`))
  const running = (prefix: string, command = "") =>
    ovl((round) => `run -d --network red --name ${prefix}${round} ${command}`)
  const removing = (prefix: string) => ovl((round) => `rm -f ${prefix}${round}`)
  try {
    const runs = await inTurn(ROUNDS, running("c", "-- sleep 600"), running("n"))
    const removals = await inTurn(ROUNDS, removing("c"), removing("n"))
    const without = "ovl without a command"
    return [
      pairedRow("`ovl run -d` with a command, within a minute of the previous one", "ms", without, runs),
      pairedRow("`ovl rm -f` of a workload with a command", "ms", without, removals),
    ]
  } finally {
    await shell.close()
  }
}

export const workloads: Benchmark = {
  name: "workloads",
  summary: "an attach beside the last release; what a port, a command and a removal cost",
  run,
}
