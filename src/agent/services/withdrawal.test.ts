import { expect, test } from "bun:test"
import type { Log } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState } from "../../model/cluster-state.ts"
import { serviceRecord } from "../../model/services/fixture.ts"
import { NODE_1, RED } from "../../overlay/fixture.ts"
import { MemberWithdrawals } from "./withdrawal.ts"

/** Withdraws a workload on a manual clock. `report` stands for the leader. */
async function withdraw(report: () => Promise<number>, services = [serviceRecord(1, RED, {})]) {
  const clock = new ManualClock()
  const outcome = { isDone: false, announcedAtMs: [] as number[], waitedMs: 0 }
  const withdrawals = new MemberWithdrawals({
    nodeId: NODE_1,
    clusterState: new ClusterState(),
    clock,
    log: { info() {} } as unknown as Log,
    cluster: { awaitChange: async ({ revision }) => ({ lagging: [], failed: [], revision }) },
    memberChecks: { withdraw: () => ({ services, report, end() {} }), recheck: () => ({ services, report }) },
    isWorkloadPaused: () => false,
    answers: { announce: () => void outcome.announcedAtMs.push(outcome.waitedMs) },
  })
  void withdrawals.withdrawWorkload([]).then(() => Object.assign(outcome, { isDone: true }))
  await new Promise(setImmediate)
  while (!outcome.isDone && outcome.waitedMs < 2_000) {
    clock.advance(50)
    outcome.waitedMs += 50
    await new Promise(setImmediate)
  }
  return outcome
}

test("a workload that gets no connections of a service does not wait", async () => {
  expect(await withdraw(async () => 1, [])).toEqual({ isDone: true, announcedAtMs: [], waitedMs: 0 })
})

test("a confirmed withdrawal waits only for the last requests", async () => {
  expect(await withdraw(async () => 1)).toEqual({ isDone: true, announcedAtMs: [], waitedMs: 250 })
})

test.each([
  ["is missing", () => Promise.reject(new Error("no leader"))],
  ["hangs", () => new Promise<number>(() => {})],
])("if the leader %s, the nodes are informed directly until the wait ends within 2 s", async (_, report) => {
  const informed = expect.arrayContaining([500, 750, 1_000, 1_250])
  expect(await withdraw(report)).toMatchObject({ isDone: true, announcedAtMs: informed })
})
