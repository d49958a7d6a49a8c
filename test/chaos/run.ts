/** One chaos run: clients of all kinds, the faults of a plan, and then the verdict. */
import { KvClients, readAll } from "./kv-clients.ts"
import { judgeRecorded, compareMembers } from "./judge-run.ts"
import { SessionRenewals } from "./session-renewals.ts"
import type { LockOperation } from "./lock-model.ts"
import { LockClients } from "./lock-clients.ts"
import { Lull } from "./lull.ts"
import { type NemesisCounts, runNemesis } from "./nemesis.ts"
import type { Round } from "./fault-plan.ts"
import { HistoryRecorder } from "./recorder.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { delayFault, until, watchForAbsence } from "../support/wait.ts"
import type { StreamFollowers } from "./stream-followers.ts"
import type { ClusterUnderTest } from "./cluster-under-test.ts"
import { BlockingQueries } from "./blocking-queries.ts"

/** Without faults, at the beginning and at the end. */
const CALM_MS = 1_000
/** For each client, on average. */
const ANSWERS_AFTER_FAULTS = 10
const LOCKERS = 4
const LEASES = 2

export interface RunOptions {
  cluster: ClusterUnderTest
  seed: number
  rounds: readonly Round[]
  /** Clients of the keys. */
  clients: number
  /** Also sessions, locks and blocking queries, which only Consul's API has. */
  consul: boolean
  /** Followers of the change stream; null for etcd. */
  streams: StreamFollowers | null
  /** Runs before the first fault, while the clients work, and returns violations. */
  beforeFaults?: (() => Promise<string[]>) | undefined
  say: (line: string) => void
}

export interface RunResult {
  violations: string[]
  recorder: HistoryRecorder
  locks: LockOperation[]
  nemesis: NemesisCounts
  /** One line. */
  summary: string
}

export async function runChaos(options: RunOptions): Promise<RunResult> {
  const { cluster, say } = options
  const random = new SeededRandom(options.seed)
  const recorder = new HistoryRecorder()
  const { api, httpNodes: nodes } = cluster
  const lull = new Lull()
  const clients = new KvClients({ api, nodes, recorder, random, count: options.clients, lull })
  const locks = options.consul ? new LockClients({ nodes, random, count: LOCKERS, lull }) : null
  const leases = options.consul ? new SessionRenewals({ nodes, random, count: LEASES }) : null
  const watchers = options.consul ? new BlockingQueries({ nodes, random, lull }) : null
  await options.streams?.start(lull)
  await delayFault(CALM_MS)
  const withoutFaults = (await options.beforeFaults?.()) ?? []
  if (options.beforeFaults && leases?.ended) withoutFaults.push(`${leases.ended} sessions ended without a fault`)
  const nemesis = await runNemesis({ cluster, rounds: options.rounds, lull, say })
  const violations = await settle(cluster, recorder, options.clients)
  if (violations.length === 0) await watchForAbsence(CALM_MS)
  await clients.stop()
  const held = (await locks?.stop()) ?? []
  await leases?.stop()
  await watchers?.stop()
  violations.push(...((await options.streams?.stop()) ?? []))
  if (violations.length === 0) violations.push(...(await readAndCompare(cluster, recorder)))
  say("judging")
  violations.push(...(locks?.violations ?? []), ...(leases?.violations ?? []), ...(watchers?.violations ?? []))
  violations.push(...withoutFaults, ...nemesis.harm, ...judgeRecorded(recorder, held))
  violations.push(...nemesis.neverLed.map((version) => `no server of ${version} led during a fault`))
  return {
    violations,
    recorder,
    locks: held,
    nemesis,
    summary: summaryOf(recorder, held, nemesis, { watchers, leases, streams: options.streams }),
  }
}

/** The cluster must recover by itself after the last fault, and answer the clients again. */
async function settle(cluster: ClusterUnderTest, recorder: HistoryRecorder, clients: number): Promise<string[]> {
  try {
    await cluster.settled()
    const wanted = recorder.counts.ok + clients * ANSWERS_AFTER_FAULTS
    await until(() => recorder.counts.ok >= wanted, "the clients are answered again")
    return []
  } catch (error) {
    return [`after the faults: ${(error as Error).message}`]
  }
}

async function readAndCompare(cluster: ClusterUnderTest, recorder: HistoryRecorder): Promise<string[]> {
  try {
    await readAll({ api: cluster.api, nodes: cluster.httpNodes, recorder })
    return await compareMembers(cluster)
  } catch (error) {
    return [`after the faults: ${(error as Error).message}`]
  }
}

function summaryOf(
  { counts, stale, keys, pairs }: HistoryRecorder,
  held: readonly LockOperation[],
  nemesis: NemesisCounts,
  others: { watchers: BlockingQueries | null; leases: SessionRenewals | null; streams: StreamFollowers | null },
): string {
  const operationsText = `${counts.ok} operations on ${keys.size + pairs.size} keys answered, ${counts.info} of unknown outcome, ${counts.fail} failed`
  const details = [
    `${stale.length} stale reads`,
    `${held.length} of locks`,
    `${others.leases?.renewals ?? 0} renewals of sessions`,
    `${others.watchers?.answers ?? 0} changes seen by blocking queries`,
    ...(others.streams === null ? [] : [others.streams.summary]),
  ]
  const faults = `${nemesis.rounds} faults (${nemesis.refused} not done), ${nemesis.leaderChanges} changes of leader`
  return `${operationsText}; ${details.join(", ")}; ${faults}`
}
