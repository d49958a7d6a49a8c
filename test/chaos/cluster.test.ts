/**
 * The short form of `make chaos`: real processes that are killed, paused and cut off while clients use them. It runs on etcd
 * first: a failure there is one of the harness.
 */
// Runs alone: a busy machine adds faults to those that are planned
import { expect, test } from "bun:test"
import { EtcdCluster } from "./etcd-cluster.ts"
import { OvlCluster } from "./ovl-cluster.ts"
import { FAULTS, type FaultKind, planFaults, type Round } from "./fault-plan.ts"
import { saveRun } from "./saved-runs.ts"
import { runChaos } from "./run.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { StreamFollowers } from "./stream-followers.ts"
import type { ClusterUnderTest } from "./cluster-under-test.ts"
import { describeAsRoot } from "../support/needs.ts"

const MEMBERS = 3
const CLIENTS = 12

interface Short {
  seed: number
  rounds: readonly Round[]
}

function planned(seed: number, faultsMs: number, kinds: readonly FaultKind[]): Short {
  return { seed, rounds: planFaults(new SeededRandom(seed).fork("plan"), MEMBERS, faultsMs, kinds) }
}

/** Throws with the violations, and the path of the history and logs. */
async function runFaults(
  cluster: ClusterUnderTest,
  streams: StreamFollowers | null,
  { seed, rounds }: Short,
): Promise<void> {
  const logged: string[] = []
  const log = (line: string) => void logged.push(line)
  const consul = cluster.api.name === "consul"
  const result = await runChaos({ cluster, seed, rounds, clients: CLIENTS, consul, streams, say: log })
  expect(result.recorder.counts.ok).toBeGreaterThan(100)
  if (result.violations.length === 0) return
  const kept = saveRun({ seed, result, logs: cluster.logs(), plan: logged })
  throw new Error(`${result.violations.join("\n")}\n${logged.join("\n")}\nhistory and logs: ${kept}`)
}

describeAsRoot("three members", () => {
  test("of etcd pass", async () => {
    const cluster = await EtcdCluster.start(MEMBERS)
    try {
      await runFaults(cluster, null, planned(4, 5_000, ["kill", "pause", "cut", "split"]))
    } finally {
      await cluster.close()
    }
  })

  test("of ovl and a client node keep all guarantees", async () => {
    const cluster = await OvlCluster.start({ servers: MEMBERS, clients: 1 })
    const seed = 26
    try {
      await runFaults(cluster, new StreamFollowers(cluster, new SeededRandom(seed)), planned(seed, 12_000, FAULTS))
    } finally {
      await cluster.close()
    }
  })

  test("of etcd under two servers keep all guarantees", async () => {
    const cluster = await OvlCluster.start({ servers: 2, clients: 0, etcd: MEMBERS })
    // Members 0 and 1 are the servers. Random faults would mostly wait for leases to expire.
    const rounds: Round[] = [
      { faults: [{ kind: "transfer", target: 1 }], holdMs: 0, restMs: 100 },
      { faults: [{ kind: "kill", targets: ["leader", 2] }], holdMs: 300, restMs: 0 },
      { faults: [{ kind: "pause", targets: [3] }], holdMs: 500, restMs: 0 },
    ]
    try {
      await runFaults(cluster, null, { seed: 1, rounds })
    } finally {
      await cluster.close()
    }
  })
})
