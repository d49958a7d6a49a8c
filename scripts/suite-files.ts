/** Finds the files of the suites in test/suites.ts, and those that are in none or in several. */
import type { Suite } from "../test/suites.ts"

/** Paths relative to `root`, sorted. */
export function allTestFiles(root: string): string[] {
  const below = (folder: string) => [...new Bun.Glob(`${folder}/**/*.test.{ts,tsx}`).scanSync({ cwd: root })]
  return ["src", "scripts", "bench", "test"].flatMap(below).sort()
}

function matching(pattern: string, files: readonly string[]): string[] {
  const glob = new Bun.Glob(`${pattern}.test.{ts,tsx}`)
  return files.filter((file) => glob.match(file))
}

type FileLists = Pick<Suite, "name" | "files" | "except" | "isRepetition">

export function filesOf({ files: patterns, except = [] }: FileLists, files: readonly string[]): string[] {
  const matchingAny = (some: string[]) => new Set(some.flatMap((pattern) => matching(pattern, files)))
  return [...matchingAny(patterns).difference(matchingAny(except))].sort()
}

/** A line for each file that is not in exactly one suite, and for each pattern without a file. */
export function suiteProblems(suites: readonly FileLists[], files: readonly string[]): string[] {
  const owners = suites.filter(({ isRepetition }) => !isRepetition)
  const members = owners.map((suite) => ({ name: suite.name, files: new Set(filesOf(suite, files)) }))
  const misplaced = files.flatMap((file) => {
    const names = members.filter((suite) => suite.files.has(file)).map(({ name }) => name)
    if (names.length === 0) return [`${file}: in no suite: add it to test/suites.ts`]
    return names.length > 1 ? [`${file}: in several suites: ${names.join(", ")}`] : []
  })
  const unused = suites.flatMap(({ name, files: patterns }) =>
    patterns.filter((each) => matching(each, files).length === 0).map((each) => `suite ${name}: no file is ${each}`),
  )
  return [...misplaced, ...unused]
}
