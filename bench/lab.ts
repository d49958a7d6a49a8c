/** `ovl lab up`, `ovl lab verify` and `ovl lab run` on a machine of its own. */
import { ovlCommand } from "../test/support/cluster.ts"
import { TestHost, scratchDirectory } from "../test/support/host.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { medianRow } from "./rows.ts"
import { timed } from "../test/support/statistics.ts"

const ROUNDS = 3
const TIMEOUT_MS = 60_000

/** Takes the median of `measure`, which returns milliseconds, on a new machine. */
async function rowsOf(what: string, measure: (machine: TestHost) => Promise<number>): Promise<Row[]> {
  const scratch = scratchDirectory()
  const machine = await TestHost.start("bench")
  try {
    // The lab keeps its data below /var/lib: a private directory on the real disk.
    machine.run(`mount --bind ${scratch.path} /var/lib`)
    const seconds: number[] = []
    for (let round = 0; round < ROUNDS; round++) seconds.push((await measure(machine)) / 1000)
    return [medianRow(what, "s", seconds)]
  } finally {
    await machine.close()
    scratch.remove()
  }
}

async function upAndVerify(machine: TestHost): Promise<number> {
  const ms = await timed(() => {
    ovl(machine, "lab up")
    ovl(machine, "lab verify")
  })
  ovl(machine, "lab down")
  return ms
}

/** Throws unless the exit status is 0. */
function ovl(machine: TestHost, line: string): void {
  machine.run([...ovlCommand(), ...line.split(" ")], { timeoutMs: TIMEOUT_MS })
}

export const lab: Benchmark = {
  name: "lab",
  summary: "`ovl lab up` from nothing to verified",
  run: () => rowsOf("`ovl lab up` and `ovl lab verify`", upAndVerify),
}

export const labRun: Benchmark = {
  name: "lab-run",
  summary: "`ovl lab run` from nothing to removed",
  run: () => rowsOf("`ovl lab run -- true`", (machine) => timed(() => ovl(machine, "lab run -- true"))),
}
