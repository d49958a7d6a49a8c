import { expect, test } from "bun:test"
import { namespacesRefused } from "./refusals.ts"

test.each([
  ["kernel.apparmor_restrict_unprivileged_userns", "1", "AppArmor restricts user namespaces"],
  ["kernel.unprivileged_userns_clone", "0", "user namespaces are switched off"],
])("the refusal names %s and sudo", (key, value, cause) => {
  const { message } = namespacesRefused("Operation not permitted", (each) => (each === key ? value : null))
  expect(message).toBe(`${cause} on this machine (${key} is ${value}): start the lab with sudo`)
})

test("a limit of namespaces is not reported as a full disk", () => {
  const { message } = namespacesRefused("unshare: unshare failed: No space left on device", () => null)
  expect(message).toContain("(a limit of `sysctl user` is reached)")
})

test("a failure other than a denial is not blamed on AppArmor", () => {
  expect(namespacesRefused("Cannot allocate memory", () => "1").message).toContain("(Cannot allocate memory)")
})
