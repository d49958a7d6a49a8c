/** `bun worker.ts SIZE DIRECTORY`: one simulation, which has its process to itself. Prints the results as JSON. */
import { installAdapters } from "./adapters/install.ts"
import { simulate } from "./host.ts"
import type { Size } from "./results.ts"

const size: Size = JSON.parse(process.argv[2]!)
installAdapters()
const { Scenario } = await import("./scenario.ts")
const scenario = new Scenario(size, (phase) => console.error(`big-cluster: ${size.nodes} nodes: ${phase}`))
console.log(JSON.stringify(await simulate(() => scenario.run(process.argv[3]!))))
process.exit(0)
