/** Everything that a build offers to people and programs, taken from its own outputs. */
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { codeFacts, commandFacts, configFacts, choiceFacts, type Run } from "./command-line.ts"
import { labFacts, outputFacts } from "./command-output.ts"
import { type Ask, consulFacts, metricFacts, type OpenApi, routeFacts } from "./http-api.ts"

/**
 * Sorted, each once. `configKeys` are tried in a configuration file beside those that the build lists itself.
 * `runOffline` gives help and completions, and tries those keys. Without it, the program does.
 */
export async function surfaceOf(program: string, configKeys: readonly string[], runOffline?: Run): Promise<string[]> {
  const cluster = await TestCluster.start({ nodes: ["n1", "laptop"], start: false })
  try {
    for (const node of cluster.nodes) node.program = [program]
    const lab = labFacts(cluster.node("laptop"))
    const node = cluster.node("n1")
    await node.serve()
    const run: Run = async (...args) => node.try(args).stdout
    const facts = [
      ...(await commandFacts(runOffline ?? run)),
      ...(await configFacts(runOffline ?? run, configKeys, join(cluster.scratch, "config.yaml"))),
      ...(await codeFacts(run)),
      ...(await choiceFacts(runOffline ?? run)),
      ...outputFacts(node),
      ...(await apiFacts(node)),
      ...(await lab),
    ]
    return [...new Set(facts)].sort()
  } finally {
    await cluster.close()
  }
}

async function apiFacts(node: TestNode): Promise<string[]> {
  const ask: Ask = async (method, target, body) => {
    const answer = await fetch(`http://ovl${target}`, { method, body, unix: node.machine.file("/run/ovl/ovl.sock") })
    if (!answer.ok) throw new Error(`${method} ${target}: ${answer.status} ${await answer.text()}`)
    return await answer.text()
  }
  const consul = await consulFacts(ask, node.name)
  const routes = routeFacts(JSON.parse(await ask("GET", "/openapi.json")) as OpenApi)
  return [...routes, ...consul, ...metricFacts(await ask("GET", "/metrics"))]
}
