/** `kill -9` while a received state is loaded and replaces the present one. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../src/base/log.ts"
import { openLmdbBackend } from "../../src/store/tables/lmdb-backend.ts"
import { type ReadTables, TABLE_NAMES } from "../../src/store/tables/tables.ts"
import { delayFault } from "../support/wait.ts"

let dir = ""
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-lmdb-"))
})
afterEach(() => rmSync(dir, { recursive: true }))

/** The values of all rows of the state. */
function valuesIn(tables: ReadTables): string[] {
  return TABLE_NAMES.flatMap((name) =>
    tables[name].page("", null, 1e6).map(({ value }) => `${Buffer.from(value)}`.trim()),
  )
}

test("killed at any moment, it has the old state or the new one, never a mix", async () => {
  let last = 0
  for (let round = 0; round < 12; round++) {
    const script = join(import.meta.dir, "store-stage-kill-child.ts")
    const child = Bun.spawn([process.execPath, script, dir], { stdout: "pipe", stderr: "inherit" })
    let text = ""
    for await (const chunk of child.stdout) {
      const isFirst = text === ""
      text += Buffer.from(chunk)
      if (isFirst) void delayFault(3 + ((round * 37) % 83)).then(() => child.kill("SIGKILL"))
    }
    await child.exited
    expect(child.signalCode).toBe("SIGKILL")
    const lastReported = Number(text.split("\n").at(-2))
    const backend = openLmdbBackend(dir, silentLog)
    const number = Number(Buffer.from(backend.tables.raft.get("number")!))
    expect(number).toBeGreaterThanOrEqual(Math.max(lastReported, last))
    const values = valuesIn(backend.tables)
    expect(values.length).toBe(300 * TABLE_NAMES.length + 1)
    expect(values.filter((value) => value !== `${number}`)).toEqual([])
    while (backend.hasStaleRows) await backend.commit(() => {})
    expect(valuesIn(backend.tables).length).toBe(values.length)
    last = number
    await backend.close()
  }
})
