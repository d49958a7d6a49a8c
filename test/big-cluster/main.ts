/** Simulates large clusters and prints what they cost: `make big-cluster`. See docs/operate/big-cluster.md. */
import { type Results, resultTable, type Size } from "./results.ts"
import { runSimulation } from "./run.ts"
import { count, runHarness, text, type Values, wholeNumber } from "../support/harness.ts"

const OPTIONS = {
  nodes: text("N,N", "client nodes of each simulation (1000,10000)"),
  agents: count("how many of them run the whole agent", 20, 1),
  networks: count("networks in all", 100, 1),
  "networks-per-node": count("networks of one node", 5, 1),
  endpoints: count("endpoints in all", 100_000, 1),
  "attaches-per-second": count("rate of attaches", 10, 1),
}

async function main({ agents, networks, endpoints, ...options }: Values<typeof OPTIONS>): Promise<boolean> {
  const sizes = (options.nodes ?? "1000,10000").split(",").map(
    (nodes): Size => ({
      nodes: wholeNumber(nodes, "nodes", agents + 1),
      agents,
      networks,
      networksPerNode: options["networks-per-node"],
      endpoints,
      attachesPerSecond: options["attaches-per-second"],
      isTimed: true,
    }),
  )
  const runs = new Map<number, Results>()
  for (const size of sizes) runs.set(size.nodes, await runSimulation(size))
  console.log(resultTable(runs))
  return true
}

await runHarness({ name: "big-cluster", options: OPTIONS, run: main })
