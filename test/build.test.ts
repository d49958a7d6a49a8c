/** The executable is self-contained, and rebuilt only when its inputs change. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import {
  copyFileSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
  symlinkSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import packageJson from "../package.json"
import { checkProgram } from "../scripts/check-program.ts"
import { compile, lmdbAddonPath, ROOT } from "../scripts/compile.ts"
import { commitTime, currentCommit, git } from "../scripts/git.ts"
import type { IGNORED_VARIABLES } from "../scripts/runtime-variables.ts"
import { notInstalled, testUnless } from "./support/needs.ts"

const OVL = join(ROOT, "dist/ovl")
const LMDB = join(ROOT, `node_modules/@lmdb/lmdb-linux-${process.arch}`)

let scratch = ""

beforeAll(() => {
  scratch = mkdtempSync(join(tmpdir(), "build-"))
})

afterAll(() => rmSync(scratch, { recursive: true, force: true }))

function build(): string {
  return Bun.spawnSync([process.execPath, join(ROOT, "scripts/build.ts")]).stdout.toString()
}

interface Outcome {
  status: number | null
  out: string
  err: string
}

/** Runs an executable in `directory` with nothing in its environment but what is given. */
function run(directory: string, program: string[], env: Record<string, string> = {}): Outcome {
  const { exitCode, stdout, stderr } = Bun.spawnSync(program, { cwd: directory, env })
  return { status: exitCode, out: stdout.toString(), err: stderr.toString() }
}

/** A new directory with nothing in it but the named files. */
function directoryWith(files: Record<string, string>): string {
  const directory = mkdtempSync(join(scratch, "d-"))
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
  return directory
}

describe("dist/ovl", () => {
  test("a second build does nothing", () => {
    build()
    const before = statSync(OVL)
    expect(build()).toBe("build: dist/ovl is up to date\n")
    expect(statSync(OVL)).toMatchObject({ ino: before.ino, mtimeMs: before.mtimeMs })
  })

  test("runs alone: an empty directory, an empty environment, no node_modules near", () => {
    const directory = directoryWith({})
    const alone = join(directory, "ovl")
    try {
      linkSync(OVL, alone)
    } catch {
      copyFileSync(OVL, alone)
    }
    const { status, out, err } = run(directory, [alone, "version", "--config", "/dev/null"])
    expect({ status, err }).toEqual({ status: 0, err: "" })
    expect(out).toContain(packageJson.version)
    expect(readdirSync(directory)).toEqual(["ovl"])
  })

  test("ignores the variables that configure Bun", async () => {
    const directory = directoryWith({ "x.ts": `console.log("preloaded")` })
    const socket = join(directory, "daemon")
    const debuggerSocket = join(directory, "debugger")
    let debuggers = 0
    await using _daemon = Bun.serve({ unix: socket, fetch: () => Response.json([]) })
    using _debugger = Bun.listen({ unix: debuggerSocket, socket: { open: () => void debuggers++, data() {} } })
    const variables: Record<keyof typeof IGNORED_VARIABLES, string> = {
      BUN_OPTIONS: "--preload=./x.ts",
      BUN_BE_BUN: "1",
      BUN_INSPECT: `ws+unix://${directory}/inspector?wait=1`,
      BUN_INSPECT_CONNECT_TO: `unix://${debuggerSocket}`,
      BUN_INSPECT_PRELOAD: "./x.ts",
      BUN_CONFIG_VERBOSE_FETCH: "curl",
      BUN_CONFIG_MAX_HTTP_REQUESTS: "none",
      BUN_FEATURE_FLAG_NO_ORPHANS: "1",
    }
    const words = [OVL, "network", "ls", "--json", "--config", "/dev/null", "--socket", socket]
    const child = Bun.spawn(words, { cwd: directory, env: variables, stderr: "pipe" })
    const texts = [child.stdout, child.stderr].map((stream) => new Response(stream).text())
    const [status, out, err] = await Promise.all([child.exited, ...texts])
    expect({ status, out, err, debuggers }).toEqual({ status: 0, out: "[]\n", err: "", debuggers: 0 })
  })

  test("takes the engine's settings, which the tests give it", () => {
    const { err } = run(scratch, [OVL, "__complete", "vers"], { BUN_JSC_dumpOptions: "1", BUN_JSC_useFTLJIT: "0" })
    expect(err).toContain("useFTLJIT=false")
  })
})

/** The beginning of an ELF file whose only segment names `loader`. */
function executableWith(loader: string): Buffer {
  const head = Buffer.alloc(120)
  head.write("\x7fELF\x02\x01", "latin1")
  head.writeBigUInt64LE(64n, 32)
  head.writeUInt16LE(56, 54)
  head.writeUInt16LE(1, 56)
  head.writeUInt32LE(3, 64)
  head.writeBigUInt64LE(120n, 72)
  head.writeBigUInt64LE(BigInt(loader.length + 1), 96)
  return Buffer.concat([head, Buffer.from(`${loader}\0`)])
}

test.each([
  ["/lib64/ld-linux-x86-64.so.2", "glibc"],
  ["/lib/ld-linux-aarch64.so.1", "glibc"],
  ["/opt/ld-musl/lib/ld-linux-x86-64.so.2", "glibc"],
  ["/lib/ld-musl-x86_64.so.1", "musl"],
  ["/lib/ld-musl-aarch64.so.1", "musl"],
])("a Bun with the loader %s gets the addon for %s", (loader, library) => {
  expect(lmdbAddonPath(LMDB, executableWith(loader))).toBe(join(LMDB, `node.napi.${library}.node`))
})

test("the build's check fails for an executable whose addon is for another C library, with the real cause", () => {
  const directory = directoryWith({})
  const bytes = readFileSync(OVL)
  // The embedded addon then asks for musl's library, as the addon for musl does.
  bytes.write("libc.musl.so.1", bytes.lastIndexOf("libstdc++.so.6\0"))
  writeFileSync(join(directory, "ovl"), bytes, { mode: 0o755 })
  expect(() => checkProgram(join(directory, "ovl"))).toThrow(
    /cannot open a store.*\n.*library cannot be loaded: libc.musl.so.1: .*\nhint: .*another C library/,
  )
  expect(readdirSync(directory)).toEqual(["ovl"])
})

testUnless(notInstalled("git"))("a tree has no commit of a repository above it, or of one that GIT_DIR names", () => {
  const parent = directoryWith({})
  const tree = join(parent, "tree")
  mkdirSync(tree)
  git(parent, "init", "--quiet")
  git(parent, "-c", "user.name=a", "-c", "user.email=a@localhost", "commit", "--allow-empty", "--message=first")
  process.env.GIT_DIR = join(parent, ".git")
  try {
    expect(currentCommit(parent)).toMatch(/^[0-9a-f]{12}$/)
    expect({ commit: currentCommit(tree), time: commitTime(tree) }).toEqual({ commit: "", time: null })
  } finally {
    delete process.env.GIT_DIR
  }
})

describe("a program compiled in the same way", () => {
  const program = `
    import { open } from "lmdb"
    import { VALUE } from "./value.ts"
    declare const STAMP: string

    async function main(): Promise<void> {
      const store = open({ path: process.argv[2]!, overlappingSync: false })
      const keys = ["plain", "é€😀", "日本", "x".repeat(100) + "ü"]
      for (const key of keys) await store.put(key, { text: VALUE.repeat(40), when: new Map([[1, 2]]) })
      const found = [...store.getKeys()].sort()
      const whole = keys.every((key) => store.get(key).text === VALUE.repeat(40))
      await store.close()
      console.log(JSON.stringify([STAMP, whole, found.join() === keys.sort().join(), process.env.FROM_DIRECTORY ?? null]))
      throw new Error("the trace")
    }

    void main()
  `
  let executable = ""

  beforeAll(async () => {
    // Beside the sources, where the packages are found.
    const sources = mkdtempSync(join(tmpdir(), "program-"))
    symlinkSync(join(ROOT, "node_modules"), join(sources, "node_modules"))
    try {
      writeFileSync(join(sources, "program.ts"), program)
      writeFileSync(join(sources, "value.ts"), `export const VALUE: string = "ä"\n`)
      executable = join(scratch, "program")
      await compile({ entry: join(sources, "program.ts"), outfile: executable, constants: { STAMP: "stamped" } })
    } finally {
      rmSync(sources, { recursive: true })
    }
  })

  test("opens LMDB, keeps keys beyond ASCII, and takes no settings from where it is started", () => {
    const directory = directoryWith({
      ".env": "FROM_DIRECTORY=yes\n",
      "bunfig.toml": `preload = ["./preload.ts"]\n`,
      "preload.ts": `console.log("preloaded")\n`,
    })
    const temporary = join(scratch, "temporary")
    mkdirSync(temporary)
    const { out, err } = run(directory, [executable, join(scratch, "store")], { TMPDIR: temporary })
    expect(out).toBe(`["stamped",true,true,null]\n`)
    expect(err).toContain("error: the trace")
    expect(err).toContain("program.ts:14")
  })

  test("is one file", () => {
    expect(readdirSync(scratch).filter((name) => name.startsWith("program"))).toEqual(["program"])
  })
})
