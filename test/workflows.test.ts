/** The workflows for GitHub Actions hold no logic of their own, so that all of it can be run on any machine. */
import { expect, test } from "bun:test"
import { existsSync, readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { parse } from "yaml"
import { ROOT } from "./support/environment.ts"
import { testUnless } from "./support/needs.ts"

interface Job {
  strategy?: { matrix: { shard: number[] } }
  steps: { run?: string }[]
}

const FOLDER = join(ROOT, ".github/workflows")
const FILES = readdirSync(FOLDER).map((name) => join(FOLDER, name))
const JOBS = FILES.flatMap((file) => Object.values<Job>(parse(readFileSync(file, "utf8")).jobs))
const ACTIONLINT = join(ROOT, ".cache/actionlint/bin/actionlint")

test("each command is one call of make, with a target that exists", () => {
  const makefile = readFileSync(join(ROOT, "Makefile"), "utf8")
  const commands = JOBS.flatMap(({ steps }) => steps.flatMap(({ run }) => run ?? []))
  const targets = commands.map((command) => /^make ([\w-]+)[^\n;&|]*$/.exec(command)?.[1] ?? command)
  expect(targets).toEqual(expect.arrayContaining(["ci", "test-all", "release"]))
  expect(targets.filter((target) => !makefile.includes(`\n${target}:`))).toEqual([])
})

test("the nightly run has every shard", () => {
  const shards = JOBS.flatMap(({ strategy }) => strategy?.matrix.shard ?? [])
  expect(shards).not.toBeEmpty()
  expect(shards).toEqual(shards.map((_, at) => at + 1))
})

testUnless(existsSync(ACTIONLINT) ? null : "actionlint needs micromamba")("actionlint finds nothing", () => {
  const { exitCode, stdout } = Bun.spawnSync([ACTIONLINT, "-no-color", "-shellcheck=", "-pyflakes=", ...FILES])
  expect({ exitCode, findings: stdout.toString() }).toEqual({ exitCode: 0, findings: "" })
})
