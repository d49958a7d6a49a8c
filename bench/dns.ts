/**
 * DNS queries per second of processor time, on a node with many endpoints. Only the time of the daemon counts, as the load
 * program runs on the same machine.
 */
import { join } from "node:path"
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { clientOf, processorMs, workloadNamespace } from "./nodes.ts"
import { withNamespace } from "../src/linux/namespaces.ts"

const LOAD_PROGRAM = join(import.meta.dir, "dns-load.ts")
const GATEWAY = "10.65.0.1"
const WORKLOADS = 50
const WARM_MS = 1_000
const MEASURED_MS = 4_000

interface LoadResult {
  answered: number
  sent: number
  seconds: number
}

async function run(context: Context): Promise<Row[]> {
  return withCluster({ nodes: ["names"] }, async (cluster) => {
    const node = cluster.node("names")
    const client = clientOf(node)
    await client.create("networks", { name: "red", subnets: [{ subnet: "10.65.0.0/16" }] })
    for (let n = 0; n < WORKLOADS; n++) await client.run({ networks: ["red"], name: `w${n}`, detach: true })
    await runLoad(node, WARM_MS)
    const before = processorMs(node)
    const asked = await runLoad(node, MEASURED_MS)
    const used = (processorMs(node) - before) / 1_000
    if (context.profile) context.say(`dns: ${JSON.stringify({ ...asked, used })}`)
    const what = `DNS answers by UDP per second of the daemon's processor time, ${WORKLOADS} workloads, one run of ${MEASURED_MS / 1_000} s`
    return [{ what, unit: "/s", ovl: asked.answered / used }]
  })
}

/** Runs the load program inside a workload. */
async function runLoad(node: TestNode, ms: number): Promise<LoadResult> {
  const argv = [process.execPath, LOAD_PROGRAM, GATEWAY, String(WORKLOADS), String(ms)]
  const child = withNamespace(workloadNamespace(node, "w0"), () =>
    Bun.spawn(argv, { stdin: "ignore", stdout: "pipe", stderr: "inherit" }),
  )
  const said = await new Response(child.stdout).text()
  if ((await child.exited) !== 0) throw new Error("the DNS load program failed")
  return JSON.parse(said) as LoadResult
}

export const dns: Benchmark = { name: "dns", summary: "DNS answers per second of processor time", run }
