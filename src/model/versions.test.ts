import { expect, test } from "bun:test"
import { checkUpgradePath, isAtLeast, isUpgraded, raisedVersion, requireUpgraded, versionRefusal } from "./versions.ts"

const node = (name: string, version: string, state = "alive") => ({ name, version, state })

test.each([
  ["0.6.0", true],
  ["0.10.0", true],
  ["0.6.0-rc.1", true],
  ["0.0.0-source", true],
  ["0.5.9", false],
  ["", false],
  ["newest", false],
])("%p is at least 0.6.0: %p", (version, expected) => {
  expect(isAtLeast(version, "0.6.0")).toBe(expected)
})

test("the gate waits for a failed member, and not for a node that has left", () => {
  const beside = (state: string) => isUpgraded([node("a", "0.7.0"), node("b", "0.6.0", state)])
  expect({ failed: beside("failed"), left: beside("left") }).toEqual({ failed: false, left: true })
})

test("a request that waits names the older nodes", () => {
  expect(() => requireUpgraded([node("a", "0.7.0"), node("c", "0.6.0"), node("b", "0.6.0")], "--new")).toThrow(
    "--new: needs version 0.7.0 on every node; older: b (0.6.0), c (0.6.0)",
  )
})

test("the raised version is the highest that a record names", () => {
  const nodes = [undefined, "0.10.0", "0.7.0"].map((clusterVersion) => ({ ...node("a", "0.10.0"), clusterVersion }))
  expect(raisedVersion(nodes)).toBe("0.10.0")
})

test.each([
  ["0.6.0", undefined, undefined],
  ["0.8.0", "0.7.0", undefined],
  ["0.5.0", undefined, "node pi runs version 0.5.0, and nodes of 0.7.0 work only with 0.6.0 or later"],
  [undefined, undefined, "node pi runs a version before 0.3.0, and nodes of 0.7.0 work only with 0.6.0 or later"],
  ["0.6.0", "0.7.0", "node pi runs version 0.6.0, but the cluster uses features of 0.7.0"],
])("a node of %p in a cluster raised to %p is refused with: %p", (version, raised, message) => {
  expect(versionRefusal("node pi", version, raised)?.message).toBe(message)
})

test("an upgrade beside a failed member before 0.6.0 is refused with both ways out", () => {
  expect(() => checkUpgradePath([node("a", "0.6.0"), node("pi", "0.5.0", "failed")], "a")).toThrow(
    expect.objectContaining({
      code: "nodes_too_old",
      message: expect.stringContaining("pi (0.5.0)"),
      hint: expect.stringMatching(/to 0\.6\.0 first; or upgrade all at once/),
    }),
  )
})
