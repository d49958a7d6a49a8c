/**
 * The packages of `make dist`, made from a small program in place of the executable: contents, checksums, and the
 * installation by npm. `make dist-test` installs the real ones.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { COMMANDS } from "../src/cli/all-commands.ts"
import { ROOT } from "../scripts/compile.ts"
import { manPages } from "../scripts/packaging/man-pages.ts"

const PROGRAM = '#!/bin/sh\necho "small $*"\n'
const VERSION = "7.8.9"
const ARCHITECTURE = process.arch === "x64" ? "amd64" : "arm64"

let scratch = ""
let made = ""
beforeAll(() => {
  scratch = mkdtempSync(join(tmpdir(), "packages-"))
  writeFileSync(join(scratch, "program"), PROGRAM, { mode: 0o755 })
  made = pack("made")
})
afterAll(() => rmSync(scratch, { recursive: true, force: true }))

function run(words: string[], options: { cwd?: string; env?: Record<string, string> } = {}): string {
  const { cwd = scratch, env = {} } = options
  const { exitCode, stdout, stderr } = Bun.spawnSync(words, { cwd, env: { ...process.env, ...env } })
  if (exitCode !== 0) throw new Error(`${words.join(" ")}: ${stdout}${stderr}`)
  return stdout.toString()
}

function pack(name: string): string {
  const directory = join(scratch, name)
  const options = ["--program", join(scratch, "program"), "--version", VERSION, "--to", directory]
  run([process.execPath, join(ROOT, "scripts/dist.ts"), ...options], { env: { SOURCE_DATE_EPOCH: "1700000000" } })
  return directory
}

test("a Debian package, a tarball and an npm package, with their checksums", () => {
  const files = [
    `ovl-${VERSION}-linux-${process.arch}.tar.gz`,
    `ovl-${VERSION}.tgz`,
    `ovl_${VERSION}_${ARCHITECTURE}.deb`,
  ]
  expect(readdirSync(made).sort()).toEqual(["SHA256SUMS", ...files])
  expect(run(["sha256sum", "-c", "SHA256SUMS"], { cwd: made }).match(/: OK/g)).toHaveLength(3)
})

test("the same sources give the same packages", () => {
  expect(readFileSync(join(pack("again"), "SHA256SUMS"), "utf8")).toBe(readFileSync(join(made, "SHA256SUMS"), "utf8"))
})

describe.skipIf(!Bun.which("dpkg-deb"))("the Debian package", () => {
  const deb = () => join(made, `ovl_${VERSION}_${ARCHITECTURE}.deb`)

  test("has the program, the unit, network settings, completions and a manual page for each command", () => {
    const lines = run(["dpkg-deb", "-c", deb()]).trim().split("\n")
    const files = new Map(lines.map((line) => line.split(/ +/)).map((words) => [words[5]!.slice(1), words]))
    for (const path of [
      "/usr/lib/systemd/system/ovl.service",
      "/usr/lib/systemd/network/05-ovl.link",
      "/usr/lib/systemd/network/05-ovl.network",
      "/usr/lib/NetworkManager/conf.d/ovl.conf",
      "/usr/share/bash-completion/completions/ovl",
      "/usr/share/doc/ovl/copyright",
      "/usr/share/man/man1/ovl-network-create.1.gz",
    ])
      expect(files.get(path)?.slice(0, 2), path).toEqual(["-rw-r--r--", "root/root"])
    expect(files.get("/usr/bin/ovl")?.slice(0, 2)).toEqual(["-rwxr-xr-x", "root/root"])
    // Files below /etc are the user's, and are written by `ovl install`.
    expect([...files.keys()].filter((path) => !path.startsWith("/usr/") && path !== "/")).toEqual([])
  })

  test("has valid maintainer scripts, none of which starts the service", () => {
    const control = join(scratch, "control")
    run(["dpkg-deb", "-e", deb(), control])
    for (const name of ["postinst", "prerm", "postrm"]) {
      run(["sh", "-n", join(control, name)])
      expect(readFileSync(join(control, name), "utf8")).not.toMatch(/(invoke|systemctl)[^\n]* (start|restart|enable) /)
    }
  })
})

test("npm install -g of the packed file leaves a working ovl and no other package", () => {
  const prefix = join(scratch, "prefix")
  const options = ["--prefix", prefix, "--offline", "--no-audit", "--no-fund", "--cache", join(scratch, "cache")]
  const output = run(["npm", "install", "-g", ...options, join(made, `ovl-${VERSION}.tgz`)])
  expect(output).toContain("added 1 package")
  expect(run([join(prefix, "bin/ovl"), "version"])).toBe("small version\n")
})

describe("manual pages", () => {
  test("exist for each command", () => {
    const pages = manPages(VERSION, "2026-01-31")
    expect(pages.size).toBe(COMMANDS.filter(({ unavailable }) => !unavailable).length + 1)
  })

  test.skipIf(!Bun.which("groff"))("are accepted by groff without a warning", () => {
    const text = [...manPages(VERSION, "2026-01-31").values()].join("")
    const { exitCode, stderr } = Bun.spawnSync(["groff", "-man", "-Tutf8", "-ww", "-z"], { stdin: Buffer.from(text) })
    expect([exitCode, stderr.toString()]).toEqual([0, ""])
  })
})
