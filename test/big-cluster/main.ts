/** Simulates large clusters and prints what they cost: `make big-cluster`. See docs/operate/big-cluster.md. */
import { parseArgs } from "node:util"
import { messageOf } from "../../src/base/errors.ts"
import { type Results, resultTable, type Size } from "./results.ts"
import { runSimulation } from "./run.ts"

const OPTIONS = {
  nodes: { type: "string", default: "1000,10000" },
  agents: { type: "string", default: "20" },
  networks: { type: "string", default: "100" },
  "networks-per-node": { type: "string", default: "5" },
  endpoints: { type: "string", default: "100000" },
  "attaches-per-second": { type: "string", default: "10" },
} as const

function readSizes(): Size[] {
  const { values } = parseArgs({ options: OPTIONS })
  const count = (name: keyof typeof OPTIONS, least = 1, text = values[name]): number => {
    if (/^\d+$/.test(text) && Number(text) >= least) return Number(text)
    throw new Error(`--${name} ${text}: a whole number of at least ${least} is required`)
  }
  return values.nodes.split(",").map((nodes) => ({
    nodes: count("nodes", count("agents") + 1, nodes),
    agents: count("agents"),
    networks: count("networks"),
    networksPerNode: count("networks-per-node"),
    endpoints: count("endpoints"),
    attachesPerSecond: count("attaches-per-second"),
    isTimed: true,
  }))
}

function exit(status: number, ...lines: string[]): never {
  console.error(`big-cluster: ${lines.join("\n")}`)
  process.exit(status)
}

const usage = Object.entries(OPTIONS).map(([name, option]) => `[--${name} ${option.default}]`)
const sizes = await Promise.try(readSizes).catch((error) => exit(2, messageOf(error), `options: ${usage.join(" ")}`))
const runs = new Map<number, Results>()
for (const size of sizes) runs.set(size.nodes, await runSimulation(size).catch((error) => exit(1, messageOf(error))))
console.log(resultTable(runs))
