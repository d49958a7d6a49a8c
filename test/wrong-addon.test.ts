/** Whole builds that meet LMDB's addon for musl on a system with glibc. */
import { afterAll, expect, test } from "bun:test"
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { git } from "../scripts/git.ts"
import { withCLibrary } from "./compat/released.ts"
import { ROOT } from "./support/environment.ts"
import { testUnless } from "./support/needs.ts"

const SOURCES = "src scripts licenses labs LICENSE package.json package-lock.json tsconfig.json".split(" ")
const BUILD_TIMEOUT_MS = 600_000
const tree = mkdtempSync(join(tmpdir(), "wrong-addon-"))
afterAll(() => rmSync(tree, { recursive: true }))

test(
  "a build whose result cannot open a store fails, keeps the former executable and leaves no stamp",
  () => {
    for (const name of SOURCES) cpSync(join(ROOT, name), join(tree, name), { recursive: true })
    symlinkSync(join(ROOT, "node_modules"), join(tree, "node_modules"))
    const script = join(tree, "scripts/compile.ts")
    writeFileSync(script, readFileSync(script, "utf8").replace("cLibraryOf(runtime)", `"musl"`))
    mkdirSync(join(tree, "dist"))
    for (const name of ["ovl", ".ovl-inputs"]) writeFileSync(join(tree, "dist", name), "former")

    const { exitCode, stdout, stderr } = Bun.spawnSync([process.execPath, "scripts/build.ts"], { cwd: tree })
    expect(stderr.toString()).toMatch(
      /cannot open a store.*\n.*library cannot be loaded: .*\nhint: .*another C library/,
    )
    expect({
      exitCode,
      out: stdout.toString(),
      files: readdirSync(join(tree, "dist")),
      program: readFileSync(join(tree, "dist/ovl"), "utf8"),
    }).toEqual({ exitCode: 1, out: "", files: ["ovl"], program: "former" })
  },
  BUILD_TIMEOUT_MS,
)

const released = git(ROOT, "show", "79e94c24:scripts/compile.ts")

testUnless(released === null ? "the commit of 0.4.0 is not in this history" : null)(
  "a release is built for the tests without looking for an installed musl",
  () => {
    expect(released).toContain("/lib/ld-musl")
    expect(withCLibrary(released!, "glibc")).toContain("const musl = false\n")
    expect(withCLibrary(released!, "glibc")).not.toContain("/lib/ld-musl")
  },
)
