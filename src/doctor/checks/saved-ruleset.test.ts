import { expect, test } from "bun:test"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { savedRulesetFindings } from "./saved-ruleset.ts"

test.each([
  ["the chains of an earlier release", 1, "table ip filter {\n\tchain OVL-VXLAN {\n\t}\n}"],
  ["the rules of this release", 0, "table ip filter {\n\tchain OVL-INPUT {\n\t}\n}\ntable bridge ovl {\n}"],
  ["a table of ovl that has an owner", 1, "table inet ovl-keep { # progname ovl\n\tflags owner\n\n}"],
  ["another program's table that has an owner", 0, "table inet ovl {\n}\ntable inet other {\n\tflags owner\n}"],
  ["only the administrator's rules", 0, "# table inet ovl {\ntable ip ovl-filter {\n\tchain OVL-USER {\n\t}\n}"],
])("a saved rule set with %s has %d warnings", (_, count, text) => {
  const dir = mkdtempSync(join(tmpdir(), "ovl-ruleset-"))
  const path = join(dir, "nftables.conf")
  writeFileSync(path, text)
  const findings = savedRulesetFindings(path)
  rmSync(dir, { recursive: true })
  expect(findings).toHaveLength(count)
})
