import { expect, test } from "bun:test"
import type { Settings } from "../context.ts"
import type { Io } from "../io/io.ts"
import { progressOf } from "./progress.ts"
import { styleFor } from "./style.ts"

async function shown(settings: Partial<Settings>, terminal: boolean, fails = false): Promise<string> {
  const lines: string[] = []
  const io = { stderrIsTerminal: terminal, stderr: (more: string) => lines.push(more) } as unknown as Io
  const progress = progressOf({ settings: settings as Settings, io, errorStyle: styleFor(false, true, {}) })
  const work = async () => {
    progress.step("cables")
    progress.step("nodes")
    if (fails) throw new Error("no")
  }
  await progress.track(work()).catch(() => {})
  return lines.join("")
}

test("on a terminal, each finished step gets a mark", async () => {
  expect(await shown({}, true)).toBe(".. cables\rok cables\n.. nodes\rok nodes\n")
  expect(await shown({}, true, true)).toBe(".. cables\rok cables\n.. nodes\rno nodes\n")
})

test("a step that is cleared leaves no line", () => {
  const lines: string[] = []
  const io = { stderrIsTerminal: true, stderr: (more: string) => lines.push(more) } as unknown as Io
  const progress = progressOf({ settings: {} as Settings, io, errorStyle: styleFor(false, true, {}) })
  progress.step("isolation")
  progress.clear()
  progress.step("store")
  progress.step("expectations")
  expect(lines.join("")).toBe(".. isolation\r            \r.. store\rok store\n.. expectations")
})

test("no output in a pipe, with --quiet or with --json; plain lines with --verbose", async () => {
  expect(await shown({}, false)).toBe("")
  expect(await shown({ quiet: true }, true)).toBe("")
  expect(await shown({ json: true }, true)).toBe("")
  expect(await shown({ verbose: true }, false)).toBe("cables\nnodes\n")
})
