/** The judges of chaos runs find the bug of each incorrect store, and none in a correct one. */
import { expect, test } from "bun:test"
import { KvClients, readAll } from "./kv-clients.ts"
import { judgeRecorded } from "./judge-run.ts"
import { LockClients } from "./lock-clients.ts"
import { becomesTrue } from "../support/wait.ts"
import { HistoryRecorder } from "./recorder.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { BlockingQueries } from "./blocking-queries.ts"
import { type Wrong, WrongStore } from "./wrong-store.ts"

const CLIENTS = 12
const LOCKERS = 4
/** Enough for every bug to show, also on a busy machine. */
const OPERATIONS = 1_000
/** This bug shows only about five times in a thousand operations. */
const MORE_OPERATIONS: Partial<Record<Wrong, number>> = { "stale reads that go back": 3_000 }
/** Only ends a run that hangs. */
const RUN_MAX_MS = 90_000

/** The violations found, a line each. */
async function violationsOf(wrong: Wrong): Promise<string> {
  const store = new WrongStore(wrong)
  try {
    const { api, nodes } = store
    const recorder = new HistoryRecorder()
    const random = new SeededRandom(1)
    const clients = new KvClients({ api, nodes, recorder, random, count: CLIENTS })
    const locks = new LockClients({ nodes, random, count: LOCKERS })
    const watchers = new BlockingQueries({ nodes, random })
    await becomesTrue(async () => recorder.counts.ok > (MORE_OPERATIONS[wrong] ?? OPERATIONS), RUN_MAX_MS)
    await clients.stop()
    const held = await locks.stop()
    await watchers.stop()
    await readAll({ api, nodes, recorder })
    expect(recorder.counts.ok).toBeGreaterThan(OPERATIONS)
    expect(held.length).toBeGreaterThan(20)
    return [...watchers.violations, ...judgeRecorded(recorder, held)].join("\n")
  } finally {
    await store.close()
  }
}

test("a correct store passes", async () => {
  expect(await violationsOf("nothing")).toBe("")
})

const VIOLATIONS: [Wrong, RegExp][] = [
  ["stale reads", /history of the keys is not linearizable/],
  ["lost writes", /history of the keys is not linearizable/],
  ["repeated writes", /history of the keys is not linearizable/],
  ["torn transactions", /history of the keys is not linearizable/],
  ["stale reads that go back", /^stale read of .* after stale read of/m],
  ["two holders", /^lock lock\//m],
  ["an index that goes back", /the index went back from/],
  ["stale queries that go back", /stale watcher.*the index went back from/],
]

for (const [wrong, finding] of VIOLATIONS) {
  test(`${wrong} are found`, async () => {
    expect(await violationsOf(wrong)).toMatch(finding)
  })
}
