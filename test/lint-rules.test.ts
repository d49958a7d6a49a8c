/** The project's own rules of the linter, in `scripts/lint`, refuse what they name and nothing else. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ROOT } from "../scripts/compile.ts"

const DECLARATION = "Declare each variable in a statement of its own."
const LITERAL = "List these members without the spread, so that the compiler checks their names."
const UNNAMED = "Name each dependency. Only the agent's context may be spread here."
const SLEEP = "Wait for a condition, or name the reason for the pause: see test/support/wait.ts."
const UNAWAITED = "Await this expectation."

let root = ""

beforeAll(() => {
  root = mkdtempSync(join(tmpdir(), "lint-"))
  for (const path of ["biome.json", "scripts/lint"]) cpSync(join(ROOT, path), join(root, path), { recursive: true })
  for (const path of ["src/daemon", "test/support"]) mkdirSync(join(root, path), { recursive: true })
})

afterAll(() => rmSync(root, { recursive: true, force: true }))

/** Returns the messages of the project's own rules about a file with this code. */
function messagesFor(path: string, code: string): string[] {
  writeFileSync(join(root, path), code)
  const biome = [process.execPath, join(ROOT, "node_modules/@biomejs/biome/bin/biome")]
  const { stdout } = Bun.spawnSync([...biome, "lint", "--reporter=github", path], { cwd: root })
  return [...stdout.toString().matchAll(/^::error title=plugin,.*?::(.*)$/gm)].map((match) => match[1]!)
}

test.each([
  ["src/a.ts", "const [a, b] = [x, y]", DECLARATION],
  ["src/a.ts", "let [a, b]: [A, B] = [x, y]", DECLARATION],
  ["src/a.ts", "const [a, b] = [x, y] as const", DECLARATION],
  ["src/a.ts", "const [a, b] = [x, y] satisfies Pair", DECLARATION],
  ["src/a.ts", "const [a, b] = [x, y] as unknown as Pair", DECLARATION],
  ["src/a.ts", "f({ ...({ a, b } satisfies Some), c })", LITERAL],
  ["src/daemon/assemble-a.ts", "f({ ...optionsContext, a })", UNNAMED],
  ["src/a.ts", "for (let [a, b] = [0, 1]; ; ) f(a, b)", DECLARATION],
  ["src/a.ts", "f({ ...{ a, b }, c })", LITERAL],
  ["src/a.ts", "f({ ...({ a, b }), c })", LITERAL],
  ["src/a.tsx", "f(<Row {...{ a, b }} />)", LITERAL],
  ["src/daemon/assemble-a.ts", "f({ ...context, ...options, a })", UNNAMED],
  ["src/a.test.ts", "await Bun.sleep(20)", SLEEP],
  ["test/support/a.ts", "Bun.sleepSync(20)", SLEEP],
  ["test/a.ts", "const pause = Bun.sleep", SLEEP],
  ["test/a.ts", "await new Promise((resolve) => setTimeout(resolve, 20))", SLEEP],
  ["test/a.ts", "const pause = () => new Promise((resolve) => setTimeout(resolve, 20))", SLEEP],
  ["test/a.ts", "await page.waitForTimeout(20)", SLEEP],
  ["test/a.ts", "await sleep(systemClock, 20)", SLEEP],
  ["test/a.ts", "Atomics.wait(cell, 0, 0, 20)", SLEEP],
  ["test/a.ts", 'import { sleep } from "bun"', SLEEP],
  ["test/a.ts", 'import { setTimeout as pause } from "node:timers/promises"', SLEEP],
  ["test/a.ts", 'import { scheduler } from "node:timers/promises"', SLEEP],
  ["src/a.test.ts", "expect(run()).rejects.toThrow()", UNAWAITED],
  ["test/a.ts", 'expect(run(), "why").resolves.not.toEqual(1)', UNAWAITED],
  ["test/a.ts", "void expect(run()).resolves.toBe(1)", UNAWAITED],
  ["test/a.ts", "await f(async () => { expect(run()).rejects.toThrow() })", UNAWAITED],
])("%s may not have `%s`", (path, code, message) => {
  expect(messagesFor(path, code)).toEqual([message])
})

test.each([
  ["src/a.ts", "const [a, b] = await Promise.all([x, y])"],
  ["src/a.ts", "const [first, ...others] = [...x, y]"],
  ["src/a.ts", "f({ ...options, ...(a && { a }) })"],
  ["src/daemon/assemble-a.ts", "f({ ...context, a }, [...b])"],
  ["src/a.ts", "await Bun.sleep(20)"],
  ["test/support/wait.ts", "await Bun.sleep(20)"],
  ["test/a.ts", "await sleep(manualClock, 20)"],
  ["test/a.ts", "const watchdog = setTimeout(kill, 20)"],
  ["test/a.ts", 'import { setImmediate } from "node:timers/promises"'],
  ["test/a.ts", "await expect(run()).rejects.toThrow()"],
  ["test/a.ts", "f(() => expect(run()).resolves.toBe(1))"],
  ["test/a.ts", 'expect(host.resolves("web")).toEqual([])'],
])("%s may have `%s`", (path, code) => {
  expect(messagesFor(path, code)).toEqual([])
})
