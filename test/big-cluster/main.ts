/** Simulates large clusters and prints what they cost: `make big-cluster`. Fails unless they carry their load. */
import { failuresOf, type Results, resultTable, type Size } from "./results.ts"
import { runSimulation } from "./run.ts"
import { count, flag, runHarness, text, type Values, wholeNumber } from "../support/harness.ts"

const OPTIONS = {
  nodes: text("N,N", "client nodes of each simulation (1000,10000)"),
  agents: count("how many of them run the whole agent", 20, 1),
  networks: count("networks in all", 100, 1),
  "networks-per-node": count("networks of one node", 5, 1),
  endpoints: count("endpoints in all", 100_000, 1),
  "attaches-per-second": count("rate of attaches", 10, 1),
  "kill-follower": flag("kill a server that does not lead, in place of the leader"),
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
      lost: options["kill-follower"] ? "follower" : "leader",
    }),
  )
  const runs = new Map<number, Results>()
  for (const size of sizes) runs.set(size.nodes, await runSimulation(size))
  console.log(resultTable(runs))
  const failures = [...runs].flatMap(([nodes, results]) => failuresOf(results).map((what) => `${nodes} nodes: ${what}`))
  for (const failure of failures) console.error(`big-cluster: ${failure}`)
  return failures.length === 0
}

await runHarness({ name: "big-cluster", options: OPTIONS, run: main })
