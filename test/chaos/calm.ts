/** A time without faults, in which a cluster must keep its leader and the leases of its nodes. */
import type { OvlCluster, OvlMember } from "./ovl-cluster.ts"

const TIMEOUT_MS = 30_000

async function get(node: OvlMember, target: string): Promise<string> {
  return (await node.control.request({ method: "GET", target, body: "" }, TIMEOUT_MS)).body
}

async function highestTerm({ members }: OvlCluster): Promise<number> {
  const answers = await Promise.all(members.map((server) => get(server, "/api/v1/status")))
  return Math.max(...answers.map((answer) => JSON.parse(answer).cluster.term))
}

/** The violations. */
export async function watchCalm(cluster: OvlCluster, seconds: number, say: (line: string) => void): Promise<string[]> {
  const before = await highestTerm(cluster)
  await Bun.sleep(seconds * 1_000)
  const elections = (await highestTerm(cluster)) - before
  const violations = elections > 0 ? [`the term rose by ${elections} without a fault`] : []
  for (const node of cluster.httpNodes) {
    // From the log: under load, the history of events holds only the last moments.
    if (node.log.includes("event=node_failed")) violations.push(`${node.name} saw a node fail without a fault`)
    const longest = /^ovl_event_loop_delay_max_seconds (\S+)/m.exec(await get(node, "/metrics"))?.[1]
    say(`${node.name}: longest delay of the event loop: ${Math.round(Number(longest) * 1_000)} ms`)
  }
  say(`${seconds} s without faults: ${elections} elections`)
  return violations
}
