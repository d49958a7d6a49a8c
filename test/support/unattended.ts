/** Starts the daemons of test hosts with one command line and one preshared token. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestCluster, TestNode } from "./cluster.ts"
import { until } from "./wait.ts"

/** A founder first watches for an existing cluster, and the other hosts pause between their attempts. */
const READY_TIMEOUT_MS = 90_000

/** Returns a new token, and a function that runs `ovl join` with it. The node n1 is the founder, whatever its domain. */
export function unattendedHosts(cluster: TestCluster, servers: readonly string[], extra: readonly string[] = []) {
  const token = cluster.nodes[0]!.ovl("token generate")
  const file = join(cluster.scratch, "token")
  writeFileSync(file, token)
  const words = ["join", servers.join(), "--founder", "n1.example.org", "--token-file", file, ...extra]
  return { token, start: (node: TestNode, name = node.name) => node.start([...words, "--name", name]) }
}

export async function untilReady(...nodes: TestNode[]): Promise<void> {
  for (const { daemon } of nodes) await daemon!.waitForOutput("is ready", READY_TIMEOUT_MS)
}

export function untilWaits({ name, daemon }: TestNode, why: string): Promise<void> {
  const describe = () => `${name} waits because of "${why}": ${daemon!.stderr}`
  return until(() => daemon!.stderr.includes(why), describe, READY_TIMEOUT_MS)
}
