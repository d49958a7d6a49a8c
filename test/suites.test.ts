/** Every test file runs in one suite, and every feature has its tests in `.ci/run`. */
import { describe, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { coverageProblems } from "../scripts/feature-coverage.ts"
import { findSoftware } from "../scripts/software-versions.ts"
import { suiteProblems } from "../scripts/suite-files.ts"
import type { Feature } from "./features.ts"
import { SOFTWARE, type Software } from "./software.ts"
import { PROOFS, SUITES } from "./suites.ts"
import { ROOT } from "./support/environment.ts"
import { SCENARIOS } from "./vm/scenario-table.ts"

const read = (path: string) => readFileSync(join(ROOT, path), "utf8")

test("a file in no suite or in two, and a pattern without a file, are reported", () => {
  const suites = [
    { name: "a", files: ["test/*", "test/e2e/one"], except: ["test/slow"] },
    { name: "b", files: ["test/e2e/{one,two}", "test/e2e/gone", "test/slow"] },
  ]
  const files = ["test/top", "test/slow", "test/e2e/one", "test/e2e/two", "test/e2e/new"].map(
    (path) => `${path}.test.ts`,
  )
  expect(suiteProblems(suites, files)).toEqual([
    "test/e2e/one.test.ts: in several suites: a, b",
    "test/e2e/new.test.ts: in no suite: add it to test/suites.ts",
    "suite b: no file is test/e2e/gone",
  ])
})

test("every harness is among the proofs, and each name is used once", () => {
  const harnesses = [...read("Makefile").matchAll(/scripts\/([\w-]+)\.ts/g)]
    .map(([, name]) => name!)
    .filter((name) => /^import "\.\.\/test\//m.test(read(`scripts/${name}.ts`)))
  expect(new Set(PROOFS.map(({ make }) => make[0]))).toEqual(new Set([...harnesses, "test"]))
  const names = [...SUITES, ...PROOFS].map(({ name }) => name)
  expect([...new Set(names)]).toEqual(names)
})

test("each scenario of make vm is in one proof", () => {
  const words = PROOFS.flatMap(({ make: [target, args = ""] }) => (target === "vm" ? args.split(/[= ]/).slice(1) : []))
  expect(words.sort()).toEqual(SCENARIOS.map(({ name }) => name).sort())
})

test("the page on tests names every suite, and .ci/run those of its levels", () => {
  for (const { name, level } of SUITES) {
    expect(read("docs/development/tests.md")).toContain(`\`${name}\``)
    expect(read(".ci/run").includes(`make test SUITE=${name} `), name).toBe(level === "ci")
  }
})

test("each tested version is run by a suite or proof that exists", () => {
  const names = [...SUITES, ...PROOFS].map(({ name }) => name)
  for (const { name, runs } of SOFTWARE) {
    expect(runs, name).not.toBeEmpty()
    for (const run of runs) expect(names, name).toContain(run)
  }
})

test("a fetched program of another version than its row's is a problem", () => {
  const problemsOf = (origin: Software["origin"], output: string) =>
    findSoftware([{ name: "Docker", version: "26.10", origin, runs: [], probe: `echo ${output}` }], "/").problems
  expect(problemsOf("Debian 13", "Docker version 26.10.5+dfsg1")).toEqual([])
  expect(problemsOf("Debian 13", "27.0.1")).toEqual(["Docker of Debian 13 is 27.0.1, test/software.ts has 26.10"])
  expect(problemsOf("Debian unstable", "27.0.1")).toEqual([])
  expect(problemsOf("Debian unstable", "26.9.1")).toHaveLength(1)
  expect(problemsOf("conda-forge", "")).toEqual(["Docker of conda-forge is missing, test/software.ts has 26.10"])
  expect(problemsOf("Debian 12", "28.0.1")).toEqual([])
})

describe("the coverage of features", () => {
  const ROUTES: Feature = { name: "routes", tests: ["test/e2e/routes"], commands: ["route"], pages: ["topics/routes"] }
  const RUNS_BOTH = 'one.ovl("route add red")\none.ovl(["route", "ls"])'

  function problemsOf(feature: Partial<Feature>, { inCi = RUNS_BOTH as string | null, more = [] as string[] } = {}) {
    return coverageProblems([{ ...ROUTES, ...feature }], {
      commands: ["route add", "route ls", ...more],
      pages: ["topics/routes"],
      readTestOfCi: () => inCi,
    })
  }

  test("is complete if CI has the file, and the file runs the commands", () => {
    expect(problemsOf({})).toEqual([])
  })

  test("lacks a feature whose file has left CI", () => {
    expect(problemsOf({}, { inCi: null })).toContain("feature routes: .ci/run does not run test/e2e/routes.test.ts")
  })

  test("lacks a feature that has only unit tests", () => {
    expect(problemsOf({ tests: ["src/model/route"] })).toEqual([
      "feature routes: its first test is not an end-to-end test",
    ])
  })

  test("lacks a command that only a title or a comment names", () => {
    const inCi = `${RUNS_BOTH}\n  test("route rm works", () => {\n  // \`ovl route rm\` is next.`
    expect(problemsOf({}, { inCi, more: ["route rm"] })).toEqual([
      "feature routes: none of its tests in .ci/run runs ovl route rm",
    ])
  })

  test("lacks a new command and a page of no feature", () => {
    expect(problemsOf({ pages: ["topics/gone"] }, { more: ["router"] })).toEqual([
      "ovl router: in no feature: add it to test/features.ts",
      "docs/topics/routes.md: in no feature: add it to test/features.ts",
      "feature routes: topics/gone does not exist",
    ])
  })
})
