import { expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ManualClock } from "../../base/manual-clock.ts"
import { CommandProcesses } from "./command-processes.ts"
import { readExit, WorkloadPaths, type WorkloadRecord } from "./record.ts"

test("the stop of a command that was just killed waits until its supervisor has written the status", async () => {
  const runDir = mkdtempSync(join(tmpdir(), "ovl-stop-"))
  const clock = new ManualClock()
  try {
    const ended = { pid: Bun.spawnSync(["true"]).pid, startTime: 1 }
    const record = { name: "web", process: ended, supervisor: null } as WorkloadRecord
    const paths = new WorkloadPaths(runDir, record)
    mkdirSync(paths.dir, { recursive: true })
    const exit = new CommandProcesses(runDir, clock).stop(record, 0).then(() => readExit(runDir, record))
    await new Promise(setImmediate)
    writeFileSync(paths.exit, JSON.stringify({ exitCode: 137 }))
    clock.advance(10)
    expect(await exit).toMatchObject({ exitCode: 137 })
  } finally {
    rmSync(runDir, { recursive: true })
  }
})
