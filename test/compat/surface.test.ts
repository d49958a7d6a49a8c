/** Programs written for the last release find everything that they use in this one. */
import { expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { ovlCommand } from "../support/cluster.ts"
import { ROOT } from "../support/environment.ts"
import { describeAsRoot } from "../support/needs.ts"
import { runSources } from "./command-line.ts"
import { brokenPromises, REQUIRED } from "./facts.ts"
import { routeFacts } from "./http-api.ts"
import { surfaceOf } from "./surface.ts"
import { SURFACE_FILE } from "./fixtures.ts"
import { LAST_RELEASE } from "./released.ts"

const CONFIG_KEY = "config key "
/** The error codes and fields that this build has removed on purpose. Empty the lists when the next surface is recorded. */
const REMOVED_CODES = [
  "address_family",
  "docker_user_bypassed",
  "image_label_allowed",
  "node_cannot_encrypt",
  "path_unencrypted",
  "route_opens_lan",
]
const REMOVED_FIELDS = ["POST /api/v1/probe: response 200 [].unencrypted", "ovl doctor: check kernel: iptables bpf"]

function isRemoved(fact: string): boolean {
  const isOfCode = REMOVED_CODES.some((code) => fact.split(":")[0] === `code ${code}`)
  return isOfCode || REMOVED_FIELDS.some((field) => fact.startsWith(field))
}

describeAsRoot("commands, options, configuration, codes, events, metrics, routes and JSON fields", () => {
  test(`of ${LAST_RELEASE} are all there, except for those removed on purpose`, async () => {
    const released = readFileSync(SURFACE_FILE, "utf8").trim().split("\n")
    const configKeys = released
      .filter((fact) => fact.startsWith(CONFIG_KEY))
      .map((fact) => fact.slice(CONFIG_KEY.length))
    const current = await surfaceOf(ovlCommand()[0]!, configKeys, runSources)
    expect(brokenPromises(released, current)).toEqual(released.filter(isRemoved).map((fact) => `missing: ${fact}`))
  }, 300_000)
})

test("the changelog names each removed code", () => {
  const unreleased = readFileSync(join(ROOT, "CHANGELOG.md"), "utf8").split(`\n## ${LAST_RELEASE}`)[0]
  for (const code of REMOVED_CODES) expect(unreleased).toContain(`\`${code}\``)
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

test("a renamed operation id is reported", () => {
  const facts = (operationId: string) =>
    routeFacts({ paths: { "/a": { get: { operationId } } }, components: { schemas: {} } })
  expect(brokenPromises(facts("getA"), facts("readA"))).toEqual(["missing: GET /a: operation id getA"])
})
