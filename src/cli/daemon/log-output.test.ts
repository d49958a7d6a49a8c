import { expect, test } from "bun:test"
import { writeSync } from "node:fs"
import { close, pipe } from "../../linux/libc.ts"
import { LogOutput } from "./log-output.ts"

test("lines wait for the end of the turn only while the daemon serves", async () => {
  const { reader, writer } = pipe()
  const output = new LogOutput(writer, () => {})
  const serving = Promise.withResolvers<void>()
  output.write("start ")
  const served = output.deferDuring(serving.promise)
  output.write("deferred ")
  writeSync(writer, "answer ")
  await new Promise(setImmediate)
  writeSync(writer, "next ")
  output.write("last ")
  serving.resolve()
  await served
  writeSync(writer, "error")
  close(writer)
  expect(await Bun.file(reader).text()).toBe("start answer deferred next last error")
  close(reader)
})

test("a pipe that is read late gets the first lines whole and in order; the others are counted", async () => {
  const { reader, writer } = pipe()
  const dropped = Promise.withResolvers<number>()
  const output = new LogOutput(writer, dropped.resolve)
  const lines = Array.from({ length: 300 }, (_, index) => `${index} ${"ä".repeat(3_000)}\n`)
  for (const line of lines) output.write(line)
  const received = new Response(Bun.file(reader).stream()).text()
  const count = await dropped.promise
  close(writer)
  expect(count).toBeLessThan(lines.length / 2)
  expect(await received).toBe(lines.slice(0, -count).join(""))
  close(reader)
})
