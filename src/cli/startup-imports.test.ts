/** Keeps the start fast: large modules must be imported dynamically. */
import { expect, test } from "bun:test"
import { existsSync, readFileSync } from "node:fs"
import { dirname, join, relative } from "node:path"

const SOURCE = join(import.meta.dir, "..")
const transpiler = new Bun.Transpiler({ loader: "ts" })

/** All modules that `entry` imports statically, without type imports. */
function loadedWith(entry: string, seen = new Set<string>()): Set<string> {
  if (seen.has(entry)) return seen
  seen.add(entry)
  for (const { path, kind } of transpiler.scanImports(readFileSync(entry, "utf8"))) {
    if (kind !== "import-statement") continue
    if (path.startsWith(".")) loadedWith(join(dirname(entry), path), seen)
    else seen.add(path)
  }
  return seen
}

function namesOf(loaded: Set<string>): string[] {
  return [...loaded].map((path) => (path.startsWith("/") ? relative(SOURCE, path) : path))
}

test("static imports of main.ts", () => {
  expect(namesOf(loadedWith(join(SOURCE, "main.ts"))).sort()).toEqual([
    "base/byte-text.ts",
    "base/error-kind.ts",
    "base/errors.ts",
    "cli/internal-commands.ts",
    "cli/io/arguments.ts",
    "main.ts",
    "node:fs",
    "node:path",
  ])
})

test.each(["cli/command-line.ts", "cli/io/system-runtime.ts", "client/client.ts"])(
  "%s loads nothing heavy",
  (entry) => {
    expect(existsSync(join(SOURCE, entry))).toBe(true)
    const loaded = namesOf(loadedWith(join(SOURCE, entry)))
    const packages = loaded.filter((name) => !name.endsWith(".ts") && !name.startsWith("node:"))
    expect(packages).toEqual([])
    const floors = new Set(loaded.filter((name) => name.includes("/")).map((name) => name.split("/")[0]))
    for (const floor of floors) expect(["base", "cli", "client"]).toContain(floor!)
  },
)
