import { expect, test } from "bun:test"
import { overcommitFinding } from "./overcommit.ts"

const MEMINFO = "MemTotal:       16777216 kB\nCommitLimit:     8912896 kB\nCommitted_AS:    1048576 kB\n"

test("a host that overcommits passes", () => {
  expect(overcommitFinding(false, MEMINFO).level).toBe("ok")
})

test("strict overcommit is a warning with the host's limit and the variables for commands", () => {
  expect(overcommitFinding(true, MEMINFO)).toMatchObject({
    level: "warning",
    detail: expect.stringContaining("commit limit of 8.5 GiB"),
    hint: expect.stringContaining("export BUN_JSC_structureHeapSizeInKB=1048576 "),
  })
})
