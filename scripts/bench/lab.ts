/** `ovl lab up` and `ovl lab verify` on a machine of its own. */
import { ovlCommand } from "../../test/support/cluster.ts"
import { Machine, scratchDirectory } from "../../test/support/machine.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { median, timed } from "./statistics.ts"

const ROUNDS = 3
const GOAL_SECONDS = 1
const TIMEOUT_MS = 60_000

async function run(): Promise<Row[]> {
  const scratch = scratchDirectory()
  const machine = await Machine.start("bench")
  try {
    // The lab keeps its data below /var/lib: a private directory on the real disk.
    machine.run(`mount --bind ${scratch.path} /var/lib`)
    const ups: number[] = []
    const verifies: number[] = []
    for (let round = 0; round < ROUNDS; round++) {
      ups.push((await timed(() => ovl(machine, "lab up"))) / 1000)
      verifies.push((await timed(() => ovl(machine, "lab verify"))) / 1000)
      ovl(machine, "lab down")
    }
    return [row(ups, verifies)]
  } finally {
    await machine.close()
    scratch.remove()
  }
}

/** Throws unless the exit status is 0. */
function ovl(machine: Machine, line: string): void {
  machine.run([...ovlCommand(), ...line.split(" ")], { timeoutMs: TIMEOUT_MS })
}

function row(ups: number[], verifies: number[]): Row {
  const [up, verify] = [median(ups), median(verifies)]
  const both = median(ups.map((one, i) => one + verifies[i]!))
  return {
    what: "`ovl lab up` from nothing to verified",
    ovl: `${both.toFixed(2)} s (up ${up.toFixed(2)}, verify ${verify.toFixed(2)})`,
    reference: "-",
    comparison: "-",
    goal: `under ${GOAL_SECONDS} s`,
    reached: both < GOAL_SECONDS,
    figures: { ovlSeconds: both, upSeconds: up, verifySeconds: verify },
    tracked: [{ what: "`ovl lab up`, verified", value: both, unit: "s", better: "lower" }],
  }
}

export const lab: Benchmark = { name: "lab", summary: "`ovl lab up` from nothing to verified", run }
