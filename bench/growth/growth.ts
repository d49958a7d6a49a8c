/**
 * Costs that grow: the commands and a TCP stream in a cluster of the usual size, and in turn in one that has ten times as much
 * of one thing. Only the command that slows down most gets a row; `--profile` prints all, with the daemon's processor time.
 */
import { TestCluster, type TestNode } from "../../test/support/cluster.ts"
import { startDockerLab } from "../../test/support/docker-lab.ts"
import { median, timed } from "../../test/support/statistics.ts"
import { addressOf } from "../../test/support/tunnel.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { gigabits, IPERF_PORT, type Path, startReceiver, throughputRow } from "../iperf.ts"
import { mainThreadMs } from "../nodes.ts"
import { type Pair, pairedRow } from "../rows.ts"
import { DIMENSIONS, type Dimension, type Site } from "./dimensions.ts"

const FACTOR = 10
const ROUNDS = 7
const WARM_ROUNDS = 2
const STREAMS = 3

/** In this order, they leave the cluster as it was. Their job does not grow with it. */
const COMMANDS = [
  "ovl run -d --network red --name short",
  "ovl exec short true",
  "ovl network create other",
  "ovl network connect other short",
  "ovl network disconnect other short",
  "ovl network rm other",
  "ovl rm -f short",
  "ovl run -d --network red --name port -p 8080:80",
  "ovl rm -f port",
  "ovl endpoint inspect far",
  "ovl node inspect n2",
  "ovl exec near getent hosts far",
  "ovl ping -c 1 near far",
  "ovl trace near far",
  "ovl wait --for endpoint=far",
  "ovl kv put key value",
  "ovl status",
  "ovl metrics",
]
const DOCKER_COMMANDS = ["docker run -d --name short --network red busybox sleep 600", "docker rm -f short"]
/** They print what grows, and so may take up to FACTOR times as long. */
const LISTINGS = ["ovl ps", "ovl endpoint ls", "ovl network ls", "ovl network inspect red", "ovl node ls", "ovl graph"]

interface Cost {
  ms: number
  daemonMs: number
}

async function startSite(dimension: Dimension, count: number, cleanup: AsyncDisposableStack): Promise<Site> {
  const lab = dimension.hasDocker ? await startDockerLab() : null
  const cluster = lab?.cluster ?? (await TestCluster.start({ nodes: ["n1", "n2"] }))
  cleanup.defer(() => (lab ?? cluster).close())
  const [one, two] = cluster.nodes as [TestNode, TestNode]
  one.ovl(`network create red --subnet 10.64.0.0/16 ${dimension.isSecure ? "--secure" : ""}`)
  one.ovl("run -d --network red --name near")
  two.ovl("run -d --network red --name far")
  await startReceiver(two.machine, "ovl-far").waitForOutput("Server listening")
  const site = { cluster, one, two, engine: lab?.one }
  await dimension.fill(site, count)
  return site
}

async function costOf({ one }: Site, command: string): Promise<Cost> {
  const before = mainThreadMs(one.daemon!.pid!)
  const ms = await timed(() => (command.startsWith("ovl ") ? one.ovl(command.slice(4)) : one.machine.run(command)))
  return { ms, daemonMs: mainThreadMs(one.daemon!.pid!) - before }
}

/** For each command, the costs of each round in the large and in the usual cluster. */
async function costsOf(commands: string[], large: Site, usual: Site): Promise<Map<string, [Cost, Cost][]>> {
  const costs = new Map(commands.map((command) => [command, [] as [Cost, Cost][]]))
  for (let round = -WARM_ROUNDS; round < ROUNDS; round++)
    for (const [command, rounds] of costs) {
      const both: [Cost, Cost] = [await costOf(large, command), await costOf(usual, command)]
      if (round >= 0) rounds.push(both)
    }
  return costs
}

async function measure(dimension: Dimension, context: Context): Promise<Row[]> {
  await using cleanup = new AsyncDisposableStack()
  const large = await startSite(dimension, dimension.usual * FACTOR, cleanup)
  const usual = await startSite(dimension, dimension.usual, cleanup)
  const size = `${grouped(dimension.usual * FACTOR)} ${dimension.what}`
  const reference = `the same with ${dimension.usual}`

  const slowest = async (kind: string, commands: string[]) => {
    const rows = [...(await costsOf(commands, large, usual))].map(([command, rounds]) => {
      const pairs = (figure: keyof Cost) => rounds.map(([a, b]): Pair => [a[figure], b[figure]])
      const medians = (figure: keyof Cost) =>
        [0, 1].map((at) => median(pairs(figure).map((pair) => pair[at]!)).toFixed(1))
      if (context.profile)
        context.say(`${command}: ${medians("ms").join(" / ")} ms, daemon ${medians("daemonMs").join(" / ")}`)
      const what = `\`${command}\` with ${size} (the worst of ${commands.length} ${kind})`
      return pairedRow(what, "ms", reference, pairs("ms"))
    })
    const growth = (row: Row) => row.ovl / row.reference!.value
    return rows.reduce((worst, row) => (growth(row) > growth(worst) ? row : worst))
  }
  const stream = ({ one, two }: Site): Path => {
    return { sender: one.machine, netns: "ovl-near", to: addressOf(two, "far"), port: IPERF_PORT }
  }
  const streams = () => Array.from({ length: STREAMS }, (): Pair => [gigabits(stream(large)), gigabits(stream(usual))])
  return [
    await slowest("commands", [...COMMANDS, ...(dimension.hasDocker ? DOCKER_COMMANDS : [])]),
    await slowest("listings", LISTINGS),
    throughputRow(`TCP between two hosts with ${size}`, reference, streams()),
  ]
}

export const growth: Benchmark[] = Object.entries(DIMENSIONS).map(([name, dimension]) => ({
  name: `growth-${name}`,
  summary: `commands and TCP with ten times the usual ${dimension.what}`,
  run: (context) => measure(dimension, context),
}))
