/** Programs written for the released build find everything that they use in this one. */
import { expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { ovlCommand } from "../support/cluster.ts"
import { describeAsRoot } from "../support/netns.ts"
import { brokenPromises, REQUIRED } from "./facts.ts"
import { surfaceOf } from "./surface.ts"

const released = readFileSync(join(import.meta.dir, "testdata/0.1.0/surface.txt"), "utf8")
  .trim()
  .split("\n")

describeAsRoot("the released surface", () => {
  test("commands, options, configuration, codes, events, metrics, routes and JSON fields are all there", async () => {
    const prefix = "config key "
    const configKeys = released.filter((fact) => fact.startsWith(prefix)).map((fact) => fact.slice(prefix.length))
    expect(brokenPromises(released, await surfaceOf(ovlCommand()[0]!, configKeys))).toEqual([])
  }, 300_000)
})

test("missing, changed and newly required parts are reported, and nothing else", () => {
  const before = ["ovl a", "ovl a: --old FILE", "ovl a: --kept", "ovl a: argument 1 (required)"]
  expect(brokenPromises(before, [...before, "ovl a: --new", "ovl b", `ovl b: argument 1${REQUIRED}`])).toEqual([])
  const now = ["ovl a", "ovl a: --old PATH", "ovl a: --kept", "ovl a: argument 2 (required)"]
  expect(brokenPromises(before, now)).toEqual([
    "missing: ovl a: --old FILE",
    "new demand: ovl a: argument 2 (required)",
  ])
})
