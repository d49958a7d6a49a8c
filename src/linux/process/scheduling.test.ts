/** Each case runs in its own process, whose priority it changes. */
import { expect } from "bun:test"
import { existsSync } from "node:fs"
import { getPriority } from "node:os"
import { testUnless, isRoot, NOT_ROOT } from "../../../test/support/needs.ts"

const PROGRAM = `
import { readFileSync } from "node:fs"
import { getPriority } from "node:os"
import { raiseThreadPriority } from "${import.meta.dir}/scheduling.ts"
const session = () => readFileSync("/proc/self/autogroup", "utf8").trim().split(" ").at(-1)
raiseThreadPriority(-7)
const child = Number(Bun.spawnSync(["nice"]).stdout)
console.log(process.argv.includes("session") ? session() : JSON.stringify({ own: getPriority(), child }))`

function run(launcher: string[], ...words: string[]): string {
  return Bun.spawnSync([...launcher, process.execPath, "-e", PROGRAM, ...words])
    .stdout.toString()
    .trim()
}

/** Starts a program with this nice value, whatever that of the tests is. */
const withNice = (nice: number) => ["nice", "-n", String(nice - getPriority())]

const testAsRoot = testUnless(isRoot ? null : NOT_ROOT)

testAsRoot("the thread gets the priority, and its children do not", () => {
  expect(JSON.parse(run(withNice(0)))).toEqual({ own: -7, child: 0 })
})

testAsRoot("a nice value or a policy that the process was started with stays", () => {
  expect(JSON.parse(run(withNice(3)))).toEqual({ own: 3, child: 3 })
  expect(JSON.parse(run([...withNice(0), "chrt", "--batch", "0"]))).toEqual({ own: 0, child: 0 })
})

const noAutogroups = existsSync("/proc/self/autogroup") ? null : "the kernel has no autogroups"

testUnless(isRoot ? noAutogroups : NOT_ROOT)("only the leader of a session raises the session's priority", () => {
  const inNewSession = ["setsid", "--wait", ...withNice(0)]
  expect(run(inNewSession, "session")).toBe("-7")
  expect(run([...inNewSession, "sh", "-c", '"$@"; true', "sh"], "session")).toBe("0")
})
