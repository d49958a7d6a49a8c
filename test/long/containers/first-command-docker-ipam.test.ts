/** `make test SUITE=containers`: a container starts while ovl replaces its new network, beside a busy core. */
// Runs alone: it keeps one core busy on purpose, and its 200 rounds need the other.
import { expect, setDefaultTimeout } from "bun:test"
import { failuresBesideBusyCore } from "../../support/first-command.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"

setDefaultTimeout(900_000)

testUnless(NOT_ROOT)("with Docker's IPAM, the first command fails only where it meets the replacement", async () => {
  const failed = await failuresBesideBusyCore("", "{driver: ovl}")
  expect(failed.filter((line) => !/not found|no such network|is being replaced/i.test(line))).toEqual([])
})
