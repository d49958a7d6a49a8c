import { expect, test } from "bun:test"
import { clientChanges } from "./client-changes.ts"

const phone = (id: string, labels = {}) => ({ name: "phone", labels, owner: { program: "wireguard", id, ifname: "" } })

test("--new-key warns unless a former key has ended", () => {
  expect(clientChanges(null, phone("a"), true).warnings).toEqual([expect.stringContaining("no client phone existed")])
  expect(clientChanges(phone("a"), phone("a"), true).warnings).toEqual([expect.stringContaining("still works")])
  expect(clientChanges(phone("a"), phone("b"), true).warnings).toEqual([])
})

test("removed labels are named with their values", () => {
  const { warnings } = clientChanges(phone("a", { admin: "yes", os: "ios" }), phone("a", { os: "linux" }), false)
  expect(warnings).toEqual(["--label replaces all labels: phone no longer has admin=yes"])
})
