/** A time without faults, in which a cluster must keep its leader and the leases of its nodes, and raise no alarm. */
import { alarmsText, watchAlarms } from "../support/alarm-watch.ts"
import type { OvlCluster, OvlMember } from "./ovl-cluster.ts"
import { watchForAbsence } from "../support/wait.ts"

const TIMEOUT_MS = 30_000

async function get(node: OvlMember, target: string): Promise<string> {
  return (await node.control.request({ method: "GET", target, body: "" }, TIMEOUT_MS)).body
}

async function highestTerm({ members }: OvlCluster): Promise<number> {
  const answers = await Promise.all(members.map((server) => get(server, "/api/v1/status")))
  return Math.max(...answers.map((answer) => JSON.parse(answer).cluster.term))
}

/** Runs `ovl` on a node without a time limit, because busy loops may slow it down. */
async function run(node: OvlMember, line: string): Promise<void> {
  const { status, stderr } = await node.machine.start([...node.program, ...line.split(" ")]).ended
  if (status !== 0) throw new Error(`${node.name}: ovl ${line}: status ${status}: ${stderr}`)
}

/** Gives each node traffic, names, egress and a published port to observe. The result removes them. */
async function startWorkloads({ httpNodes }: OvlCluster): Promise<() => Promise<void>> {
  await run(httpNodes[0]!, "network create calm")
  for (const node of httpNodes) await run(node, `run -d --network calm --name on-${node.name} -p 8080:80`)
  return async () => {
    for (const node of httpNodes) await run(node, `rm --force on-${node.name}`)
    await run(httpNodes[0]!, "network rm calm")
  }
}

/** Waits for `seconds`, and returns the violations. */
export async function watchCalm(cluster: OvlCluster, seconds: number, say: (line: string) => void): Promise<string[]> {
  const removeWorkloads = await startWorkloads(cluster)
  const before = await highestTerm(cluster)
  const endWatch = watchAlarms(cluster.httpNodes.map(({ node }) => node))
  await watchForAbsence(seconds * 1_000)
  const alarms = await endWatch()
  const elections = (await highestTerm(cluster)) - before
  const violations = elections > 0 ? [`the term rose by ${elections} without a fault`] : []
  violations.push(...alarms.lines.map((line) => `an alarm without a fault: ${line}`))
  for (const node of cluster.httpNodes) {
    // From the log: under load, the history of events holds only the last moments.
    if (node.log.includes("event=node_failed")) violations.push(`${node.name} saw a node fail without a fault`)
    const longest = /^ovl_event_loop_delay_max_seconds (\S+)/m.exec(await get(node, "/metrics"))?.[1]
    say(`${node.name}: longest delay of the event loop: ${Math.round(Number(longest) * 1_000)} ms`)
  }
  say(`${seconds} s without faults: ${elections} elections, ${alarmsText(alarms)}`)
  await removeWorkloads()
  return violations
}
