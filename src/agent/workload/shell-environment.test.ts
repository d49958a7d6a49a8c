import { afterAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync, symlinkSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { protectFromShell } from "./shell-environment.ts"

const dir = mkdtempSync(join(tmpdir(), "ovl-a=b-"))
symlinkSync("/usr/bin/env", join(dir, "env"))
afterAll(() => rmSync(dir, { recursive: true }))

test("every variable arrives unchanged, and no value is an argument", () => {
  const wanted = { "node.name": "secret 'a' $B \\c #\n", "-i": "", IFS: "x", OPTIND: "x", PWD: "/none", PLAIN: "1" }
  for (const program of ["/usr/bin/env", join(dir, "env")]) {
    const { command, env } = protectFromShell([program, "-0"], wanted)
    const pairs = Bun.spawnSync(["/bin/sh", "-c", 'exec "$@"', "sh", ...command], { env }).stdout.toString()
    expect(Object.fromEntries(pairs.split("\0").map((pair) => pair.split("=")))).toMatchObject(wanted)
    expect(pairs).not.toContain("OVL_PAIR")
    expect(command.join(" ")).not.toContain("secret")
  }
})
