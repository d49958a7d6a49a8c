/**
 * test/pains.md matches the tests: it has each of the fifty problems once; the tests that it names exist and are marked
 * with the problem's number; and every marked test's file is named in the row of its number.
 */
import { describe, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join, resolve } from "node:path"

const ROOT = resolve(import.meta.dir, "..")
const PAGE = "test/pains.md"
const PAINS = 50

interface Row {
  number: number
  tests: { file: string; title: string }[]
}

/** `| 7 | pain | what ovl does | proof |`; a proof names tests as `` `file`: "title" ``, title without numbers. */
function rowsOf(page: string): Row[] {
  return page.split("\n").flatMap((line) => {
    const [, number, , , proof = ""] = line.split(" | ").length === 4 ? ["", ...cells(line)] : []
    if (!/^\d+$/.test(number ?? "")) return []
    const tests = [...proof.matchAll(/`([^`]+)`: "([^"]+)"/g)].map(([, file, title]) => ({
      file: file!,
      title: title!,
    }))
    return [{ number: Number(number), tests }]
  })
}

function cells(line: string): string[] {
  return line.replace(/^\| | \|$/g, "").split(" | ")
}

/** Titles that end in marks, each with its numbers, in a file of tests. */
function markedTitles(source: string): { title: string; numbers: number[] }[] {
  return [...source.matchAll(/(["'`])((?:(?!\1)[^\n])*?)((?: \(pain \d+\))+)\1/g)].map(([, , title, marks]) => ({
    title: title!,
    numbers: [...marks!.matchAll(/\d+/g)].map(Number),
  }))
}

function filesWithMarks(): Map<string, ReturnType<typeof markedTitles>> {
  const paths = [...new Bun.Glob("{src,test,scripts,bench}/**/*.{ts,tsx}").scanSync({ cwd: ROOT })]
  const sources = paths.sort().map((path) => [path, readFileSync(join(ROOT, path), "utf8")] as const)
  return new Map(sources.flatMap(([path, text]) => (text.includes("(pain ") ? [[path, markedTitles(text)]] : [])))
}

describe("test/pains.md", () => {
  const rows = rowsOf(readFileSync(join(ROOT, PAGE), "utf8"))
  const marked = filesWithMarks()

  test("has each of the fifty problems once, in order", () => {
    expect(rows.map(({ number }) => number)).toEqual(Array.from({ length: PAINS }, (_, i) => i + 1))
  })

  test("names a test for each", () => {
    const undecided = rows.filter(({ tests }) => tests.length === 0)
    expect(undecided.map(({ number }) => number)).toEqual([])
  })

  test("names existing tests that are marked with the number", () => {
    const missing = rows.flatMap(({ number, tests }) =>
      tests
        .filter(({ file, title }) =>
          (marked.get(file) ?? []).every((one) => one.title !== title || !one.numbers.includes(number)),
        )
        .map(({ file, title }) => `${number}: ${file}: ${title}`),
    )
    expect(missing).toEqual([])
  })

  test("contains the number of every marked test, with the test's file", () => {
    const unnamed = [...marked].flatMap(([file, titles]) =>
      titles.flatMap(({ title, numbers }) =>
        numbers
          .filter((number) => !rows[number - 1]?.tests.some((one) => one.file === file))
          .map((number) => `${number}: \`${file}\`: "${title}"`),
      ),
    )
    expect(unnamed).toEqual([])
  })
})
