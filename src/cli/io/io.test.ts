import { expect, test } from "bun:test"
import { join } from "node:path"
import { notInstalled, testUnless } from "../../../test/support/needs.ts"
import { textFromBytes } from "../../base/byte-text.ts"

const PROGRAM = `
const { systemIo } = await import(${JSON.stringify(join(import.meta.dir, "io.ts"))})
systemIo.stdout([systemIo.stdinIsTerminal, systemIo.stdoutIsTerminal, systemIo.stderrIsTerminal].join(" ") + "\\n")
`

testUnless(notInstalled("script"))("recognises a terminal, a pipe, a file and /dev/null", async () => {
  const asked = async (command: string[], stdin: "ignore" | "pipe") => {
    const child = Bun.spawn(command, { stdin, stdout: "pipe", stderr: "ignore" })
    return (await new Response(child.stdout).text()).trim()
  }
  expect(await asked([process.execPath, "-e", PROGRAM], "ignore")).toBe("false false false")
  expect(await asked([process.execPath, "-e", PROGRAM], "pipe")).toBe("false false false")
  const line = `'${process.execPath}' -e '${PROGRAM}'`
  expect(await asked(["script", "-qec", line, "/dev/null"], "pipe")).toBe("true true true")
})

test("writes more than a pipe's buffer, and detects a closed pipe", async () => {
  const path = JSON.stringify(join(import.meta.dir, "io.ts"))
  const whole = `const { systemIo } = await import(${path}); systemIo.stdout("x".repeat(3_000_000)); process.exit(0)`
  const child = Bun.spawn([process.execPath, "-e", whole], { stdout: "pipe" })
  expect((await new Response(child.stdout).text()).length).toBe(3_000_000)
  const gone = `const { systemIo, BrokenPipe } = await import(${path})
    try { for (;;) systemIo.stdout("x".repeat(65_536)) } catch (error) { process.exit(error instanceof BrokenPipe ? 42 : 1) }`
  const reader = Bun.spawn(["sh", "-c", '{ "$0" -e "$1"; echo $? >&2; } | head -c1', process.execPath, gone], {
    stdout: "pipe",
    stderr: "pipe",
  })
  expect((await new Response(reader.stderr).text()).trim()).toBe("42")
})

test("a full disk behind standard output is an ovl error", async () => {
  const path = JSON.stringify(join(import.meta.dir, "io.ts"))
  const program = `const { systemIo } = await import(${path})
    try { systemIo.stdout("x") } catch (error) { console.error(error.code + ": " + error.message) }`
  const child = Bun.spawn(["sh", "-c", '"$0" -e "$1" >/dev/full', process.execPath, program], { stderr: "pipe" })
  const stderr = (await new Response(child.stderr).text()).trim()
  expect(stderr).toBe("output_unwritable: cannot write to standard output: no space left on device")
})

test("reads standard input and files as bytes, up to the limit", async () => {
  const path = JSON.stringify(join(import.meta.dir, "io.ts"))
  const program = `const { systemIo } = await import(${path})
    const seen = systemIo.readStdin(200_000)
    console.log(seen.length, seen[0], seen.at(-1), systemIo.readFile("/dev/zero", 70_000).length)`
  const child = Bun.spawn([process.execPath, "-e", program], {
    stdin: new Uint8Array(300_000).fill(255),
    stdout: "pipe",
  })
  expect((await new Response(child.stdout).text()).trim()).toBe("200000 255 255 70000")
})

test("runs a program with input and environment, and returns its exit status", async () => {
  const { systemIo } = await import("./io.ts")
  const run = (script: string, input = "") =>
    systemIo.runProgram(["sh", "-c", script], new TextEncoder().encode(input), { GIVEN: "x" })
  expect(await run('test "$(cat)$GIVEN" = "inputx"', "input")).toBe(0)
  expect(await run("exit 3")).toBe(3)
  expect(await run("exit 0", "y".repeat(1_000_000))).toBe(0)
  expect(await systemIo.runProgram(["/no/such/program"], new Uint8Array(), {})).toBe(127)
})

test("a program gets the bytes of a variable that is not UTF-8", async () => {
  const { systemIo } = await import("./io.ts")
  const bytes = Buffer.concat([Buffer.from("é 💀 '$x' %s \\n "), Buffer.from([0xe9, 0xff, 0x31, 0x80])])
  const run = (...words: string[]) => systemIo.runProgram(words, bytes, { KEY: textFromBytes(bytes) })
  expect(await run("sh", "-c", 'test "$KEY" = "$(cat)" && exit 3')).toBe(3)
})
