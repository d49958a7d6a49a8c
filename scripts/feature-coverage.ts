/** Finds the features of test/features.ts that `.ci/run` does not test, and the commands and pages of no feature. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { COMMAND_TABLE } from "../src/cli/command-table.ts"
import { FEATURES, type Feature } from "../test/features.ts"
import { SUITES } from "../test/suites.ts"
import { MANUAL } from "./doc-contents.ts"
import { allTestFiles, filesOf } from "./suite-files.ts"

export interface Project {
  commands: readonly string[]
  /** The pages of the manual, in the form of `Feature.pages`. */
  pages: readonly string[]
  /** The text of a test file that `.ci/run` runs, or null for any other path. */
  readTestOfCi: (path: string) => string | null
}

const END_TO_END = /^test\/(e2e|netns|compat|chores)\//

/** A line for each gap. */
export function coverageProblems(features: readonly Feature[], project: Project): string[] {
  const commands = project.commands.filter((command) => !features.some((feature) => hasCommand(feature, command)))
  const pages = project.pages.filter((page) => !features.some((feature) => feature.pages.includes(page)))
  return [
    ...commands.map((command) => `ovl ${command}: in no feature: add it to test/features.ts`),
    ...pages.map((page) => `docs/${page}.md: in no feature: add it to test/features.ts`),
    ...features.flatMap((feature) => gapsOf(feature, project).map((gap) => `feature ${feature.name}: ${gap}`)),
  ]
}

function gapsOf(feature: Feature, { commands, pages, readTestOfCi }: Project): string[] {
  const texts = new Map(feature.tests.map((test) => [test, readTestOfCi(`${test}.test.ts`)]))
  const outside = feature.tests.filter((test) => texts.get(test) === null)
  const code = [...texts.values()].join("\n")
  const notRun = commands.filter((command) => hasCommand(feature, command) && !runsCommand(code, command))
  const unknown = [
    ...feature.commands.filter((name) => !commands.some((command) => isOrBelongsTo(command, name))),
    ...feature.pages.filter((page) => !pages.includes(page)),
  ]
  return [
    ...(END_TO_END.test(feature.tests[0] ?? "") ? [] : ["its first test is not an end-to-end test"]),
    ...outside.map((test) => `.ci/run does not run ${test}.test.ts`),
    ...notRun.map((command) => `none of its tests in .ci/run runs ovl ${command}`),
    ...unknown.map((name) => `${name} does not exist`),
  ]
}

function hasCommand({ commands }: Feature, command: string): boolean {
  return commands.some((name) => isOrBelongsTo(command, name))
}

function isOrBelongsTo(command: string, commandOrGroup: string): boolean {
  return `${command} `.startsWith(`${commandOrGroup} `)
}

/** Tests write a command at the start of a string or after `ovl`, with spaces or as the words of an array. */
function runsCommand(code: string, command: string): boolean {
  const withoutTitlesAndComments = code.replaceAll(/^\s*(\/\/|\/?\*|(test|describe)\w*\(["`]).*$/gm, "")
  const words = command.split(" ").join('(?: |", ")')
  return new RegExp(`(?:["\`]|ovl )${words}(?![\\w-])`).test(withoutTitlesAndComments)
}

export function featureProblems(root: string): string[] {
  const files = allTestFiles(root)
  const ofCi = new Set(SUITES.filter(({ level }) => level !== "long").flatMap((suite) => filesOf(suite, files)))
  return coverageProblems(FEATURES, {
    commands: Object.keys(COMMAND_TABLE),
    pages: [...new Bun.Glob(MANUAL).scanSync({ cwd: root })].map((path) => path.slice("docs/".length, -".md".length)),
    readTestOfCi: (path) => (ofCi.has(path) ? readFileSync(join(root, path), "utf8") : null),
  })
}
