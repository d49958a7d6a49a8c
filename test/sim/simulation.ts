/**
 * One simulation: a phase with faults, then one without, in which all members must converge (invariant I19 in
 * docs/development/simulation.md).
 */
import { TABLE_NAMES } from "../../src/store/tables/tables.ts"
import { judgeStore } from "../linearize/judge.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import type { Situation } from "./coverage.ts"
import { checkIdlePhase } from "./idle-phase.ts"
import { drawPlan, type Plan, switchOff } from "./plan.ts"
import type { SimServer } from "./server.ts"
import type { Bounds } from "./tuning.ts"
import { invariantOf, violated } from "./violation.ts"
import { SimCluster } from "./cluster.ts"

/** Simulated time within which the cluster must recover after the last fault. */
const CALM_MS = 30_000
const TRACE_LINES = 60
const JUDGE_MAX_STATES = 20_000

export interface SimulationOptions {
  readonly seed: number
  /** Events before the faults stop; undefined: as planned from the seed. */
  readonly events: number | undefined
  /** Faults that are switched off. */
  readonly off: readonly string[]
  readonly tune: (bounds: Bounds) => void
}

export interface SimulationResult {
  readonly seed: number
  readonly steps: number
  readonly situations: [Situation, number][]
  readonly failure: Failure | null
}

export interface Failure {
  readonly invariant: string
  readonly text: string
  readonly events: number
  readonly trace: string[]
  readonly plan: Plan
}

export function simulate({ seed, events, off, tune }: SimulationOptions): SimulationResult {
  const plan = drawPlan(new SeededRandom(seed), events)
  switchOff(plan, off)
  tune(plan.bounds)
  const cluster = new SimCluster(seed, plan)
  let eventsRun = 0
  let failure: Failure | null = null
  try {
    cluster.start()
    while (eventsRun < plan.events) {
      // Counted first: a repetition must include the event that fails.
      eventsRun++
      cluster.events.runNext()
    }
    checkConvergence(cluster)
  } catch (error) {
    const text =
      error instanceof Error ? (error.name === "Violation" ? error.message : (error.stack ?? "")) : String(error)
    failure = { invariant: invariantOf(error), text, events: eventsRun, trace: cluster.trace.lines(TRACE_LINES), plan }
  }
  return { seed, steps: cluster.steps, situations: cluster.situations.entries(), failure }
}

/** I19: after the faults there is one leader, writes are acknowledged, and all members have the same state. */
function checkConvergence(cluster: SimCluster): void {
  const { events, clients } = cluster
  cluster.stopFaults()
  const before = clients.acknowledged
  const end = events.now + CALM_MS
  const wanted = before + 20
  while (events.now < end && clients.acknowledged < wanted && events.runNext());
  if (clients.acknowledged < wanted) {
    violated(
      "I19",
      `only ${clients.acknowledged - before} writes were acknowledged in ${CALM_MS} ms without faults: ${describeServers(cluster)}`,
    )
  }
  while (events.now < end && cluster.promotions.pending && events.runNext());
  if (cluster.promotions.pending)
    violated("I23", `a new server has no vote after ${CALM_MS} ms without faults: ${describeServers(cluster)}`)
  clients.stop()
  while (events.now < end && !hasConverged(cluster) && events.runNext());
  if (!hasConverged(cluster))
    violated("I19", `the members differ after ${CALM_MS} ms without faults: ${describeServers(cluster)}`)
  compareTables(cluster)
  clients.settle()
  judge(cluster)
  if (cluster.plan.clients.lullMs > 0) checkIdlePhase(cluster, membersOf(cluster))
}

function membersOf(cluster: SimCluster): SimServer[] {
  const { voters, learners } = cluster.oracle.committedLog.configurations.last
  return cluster.servers.filter(({ id }) => voters.has(id) || learners.has(id))
}

function hasConverged(cluster: SimCluster): boolean {
  const { committedLog } = cluster.oracle
  const members = membersOf(cluster)
  if (members.filter((server) => server.isLeader).length !== 1) return false
  return members.every(({ disk, raft, appliedIndex }) => {
    return (
      raft!.commitIndex === committedLog.index &&
      appliedIndex === committedLog.index &&
      disk.applied.index === committedLog.index
    )
  })
}

/** I14: the tables of every member equal those of the reference state machine, byte for byte. */
function compareTables(cluster: SimCluster): void {
  const { tables: expected } = cluster.oracle.committedLog
  for (const { id, disk } of membersOf(cluster)) {
    for (const name of TABLE_NAMES) {
      const rows = disk.tables[name].page("", null, Number.POSITIVE_INFINITY)
      const wanted = expected[name].page("", null, Number.POSITIVE_INFINITY)
      const same =
        rows.length === wanted.length &&
        rows.every((row, i) => row.key === wanted[i]!.key && row.value.every((byte, k) => byte === wanted[i]!.value[k]))
      if (!same) violated("I14", `table ${name} of ${id} differs from that of the reference state machine`)
    }
  }
}

/** Checks the clients' history for linearizability, with the checker that judges real clusters. */
function judge(cluster: SimCluster): void {
  const { history, hasOtherCommands } = cluster.clients
  if (hasOtherCommands || history.length === 0) return
  const limits = { maxStates: JUDGE_MAX_STATES, stop: () => false }
  const { verdict, reason } = judgeStore(history, { limits, explain: true })
  if (verdict === "not") violated("I17", `the history is not linearizable: ${reason.join("; ")}`)
}

function describeServers(cluster: SimCluster): string {
  return cluster.servers
    .map(({ id, raft, disk, driver, failed }) => {
      if (raft === null || driver === null) return `${id} is down`
      const { log, role, term, leader, commitIndex } = raft
      const { voters, learners } = disk.members
      return `${id} ${failed ? "failed " : ""}${role} term ${term} leader ${leader} log ${log.firstIndex()}..${log.lastIndex()} committed ${commitIndex} applied ${driver.applied.index}/${disk.applied.index} voters ${voters} learners ${learners}`
    })
    .join("; ")
}
