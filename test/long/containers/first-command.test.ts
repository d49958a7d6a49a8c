/** `make test SUITE=containers`: a container starts directly after its network's creation, beside a busy core. */
// Runs alone: it keeps one core busy on purpose, and its 200 rounds need the other.
import { expect, setDefaultTimeout } from "bun:test"
import { failuresBesideBusyCore } from "../../support/first-command.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"

setDefaultTimeout(900_000)

testUnless(NOT_ROOT)("with ovl's IPAM, the first command on a new network always starts its container", async () => {
  expect(await failuresBesideBusyCore("--ipam-driver ovl", "{driver: ovl, ipam: {driver: ovl}}")).toEqual([])
})
