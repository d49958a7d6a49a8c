import { expect, test } from "bun:test"
import { closeSync, fstatSync, openSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OUTPUT_FULL } from "../../../model/diagnostics/capture-handover.ts"
import { PcapngOutput } from "./capture-output.ts"

test("a file ends with the last whole block within its limit", () => {
  const path = join(tmpdir(), `ovl-test-${crypto.randomUUID()}`)
  const fd = openSync(path, "w")
  rmSync(path)
  const output = new PcapngOutput(fd, 200_250)
  for (const size of [100, 200_000, 100]) output.block(new Uint8Array(size))
  expect(() => output.block(new Uint8Array(100))).toThrow(OUTPUT_FULL)
  expect(fstatSync(fd).size).toBe(200_200)
  closeSync(fd)
})
