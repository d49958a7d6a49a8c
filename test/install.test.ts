/** `scripts/install.sh` and `clean.sh` in a made-up project, with made-up commands in their PATH. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { ROOT } from "./support/environment.ts"
import { notInstalled, testUnless } from "./support/needs.ts"

let bin = ""
/** Below `DPKG_ROOT`, on a machine that has none. */
let policy = ""

beforeEach(() => {
  bin = mkdtempSync(join(tmpdir(), "install-"))
  policy = join(bin, "usr/sbin/policy-rc.d")
  mkdirSync(dirname(policy), { recursive: true })
  for (const name of ["sh", "dirname", "cut", "cat", "sha256sum", "mktemp", "rm", "stat", "tail", "chmod"]) {
    symlinkSync(Bun.which(name)!, join(bin, name))
  }
})

afterEach(() => rmSync(bin, { recursive: true, force: true }))

function command(name: string, body: string): void {
  writeFileSync(join(bin, name), `#!${Bun.which("sh")}\n${body}\n`)
  chmodSync(join(bin, name), 0o755)
}

/** A project with the scripts, and with the files given by path and text. */
function projectWith(files: Record<string, string>): string {
  const project = join(bin, "project")
  for (const name of ["install.sh", "check-cpu.sh", "clean.sh"])
    cpSync(join(ROOT, "scripts", name), join(project, "scripts", name))
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(project, path)), { recursive: true })
    writeFileSync(join(project, path), text, { mode: 0o755 })
  }
  return project
}

/** A project whose npm packages are installed. */
function installedProject(): string {
  const stamp = new Bun.CryptoHasher("sha256").update("{}").digest("hex")
  return projectWith({ "package-lock.json": "{}", "node_modules/.ovl-stamp": stamp, "node_modules/.bin/bun": "" })
}

/** Runs the script as the user `id`. Returns its result and its apt-get calls, each of which runs `during`. */
function install(
  group: string,
  id: number,
  during = "",
): { status: number | null; out: string; err: string; asked: string[] } {
  const log = join(bin, "asked")
  command("id", `echo ${id}`)
  command("apt-get", `echo "$*" >>${log}\n${during}`)
  const env = { PATH: bin, TMPDIR: bin, DPKG_ROOT: bin }
  const script = join(installedProject(), "scripts/install.sh")
  const { exitCode, stdout, stderr } = Bun.spawnSync([join(bin, "sh"), script, group], { env })
  const asked = existsSync(log) ? readFileSync(log, "utf8").trim().split("\n") : []
  return { status: exitCode, out: stdout.toString(), err: stderr.toString(), asked }
}

const LOCK_WAIT = "-o DPkg::Lock::Timeout=120"

test("installed packages are not installed again, without output", () => {
  for (const name of ["node", "npm", "ip", "iptables", "ping"]) command(name, "")
  for (const id of [0, 1000]) expect(install("lab", id)).toEqual({ status: 0, out: "", err: "", asked: [] })
})

test("a user who lacks a package of the lab is told how root installs it", () => {
  for (const name of ["node", "npm", "ip", "iptables"]) command(name, "")
  expect(install("lab", 1000)).toMatchObject({ status: 1, err: expect.stringMatching(/ping\nhint: run: sudo /) })
})

test("root gets what is missing, by one update and one installation", () => {
  for (const name of ["npm", "ip", "iptables"]) command(name, "")
  expect(install("lab", 0)).toEqual({
    status: 0,
    out: "install: Debian packages: nodejs iputils-ping\n",
    err: "",
    asked: [`${LOCK_WAIT} update`, `${LOCK_WAIT} -y --no-install-recommends install nodejs iputils-ping`],
  })
})

test.each([
  ["succeeds", "true", 0],
  ["fails", "false", 1],
  ["is interrupted", "kill -TERM $PPID", 1],
])("no service starts during an installation, and the policy is gone when it %s", (_, ending, status) => {
  const result = install("build", 0, `${policy}; echo $? >${bin}/verdict; ${ending}`)
  expect([result.status, readFileSync(join(bin, "verdict"), "utf8"), existsSync(policy)]).toEqual([
    status,
    "101\n",
    false,
  ])
})

test("the policy that a killed run has left is removed by the next, and the machine's own stays", () => {
  install("build", 0, "kill -KILL $PPID")
  expect(existsSync(policy)).toBe(true)
  for (const name of ["node", "npm"]) command(name, "")
  expect([install("build", 0).status, existsSync(policy)]).toEqual([0, false])

  writeFileSync(policy, "#!/bin/sh\nexit 101\n")
  rmSync(join(bin, "npm"))
  expect(install("build", 0).out).toBe("install: Debian packages: npm\n")
  expect(readFileSync(policy, "utf8")).toBe("#!/bin/sh\nexit 101\n")
})

test("without root what the build needs is refused by name", () => {
  expect(install("build", 1000)).toEqual({
    status: 1,
    out: "",
    err: "install: needs root to install Debian packages: nodejs npm\nhint: run: sudo sh scripts/install.sh build\n",
    asked: [],
  })
})

test("without root, missing packages of tests do not stop the installation", () => {
  for (const name of ["node", "npm", "ip", "iptables", "ping", "tcpdump"]) command(name, "")
  const { out, ...rest } = install("test", 1000)
  expect(rest).toEqual({ status: 0, err: "", asked: [] })
  const [, names = ""] = /^install: not root, so not installed: (.*) \(what needs them is skipped\)$/m.exec(out) ?? []
  expect(names.split(" ")).toEqual(expect.arrayContaining(["tshark", "etcd-server", "busybox-static"]))
  expect(names.split(" ")).not.toContain("tcpdump")
})

test("an unknown group is refused", () => {
  expect(install("everything", 0)).toMatchObject({
    status: 1,
    err: expect.stringContaining("no such group: everything"),
  })
})

test("a command of busybox does not stand in for its package", () => {
  for (const name of ["node", "npm", "ip", "iptables", "busybox"]) command(name, "")
  symlinkSync("busybox", join(bin, "ping"))
  expect(install("lab", 0).out).toBe("install: Debian packages: iputils-ping\n")
  expect(install("test", 1000).out).not.toContain("busybox-static")
})

test("CDPATH does not lead `make clean` to another directory that has `scripts`", () => {
  const project = projectWith({ "dist/file": "" })
  const home = join(bin, "home")
  for (const name of ["scripts", ".cache"]) mkdirSync(join(home, name), { recursive: true })
  command("id", "echo 1000")
  const { exitCode } = Bun.spawnSync(["sh", "scripts/clean.sh"], { cwd: project, env: { PATH: bin, CDPATH: home } })
  const left = { dist: existsSync(join(project, "dist")), otherCache: existsSync(join(home, ".cache")) }
  expect({ exitCode, ...left }).toEqual({ exitCode: 0, dist: false, otherCache: true })
})

testUnless(notInstalled("node", "npm"))(
  "the locked packages are installed whatever npm's settings and CDPATH are, also without Debian's certificate file",
  () => {
    const wanted = { devDependencies: { bun: "file:bun" }, optionalDependencies: { addon: "file:addon" } }
    const bun = { version: "1.0.0", bin: { bun: "bun.sh" } }
    const packages = {
      "": wanted,
      bun: { ...bun, dev: true },
      addon: { version: "1.0.0", optional: true },
      "node_modules/bun": { resolved: "bun", link: true },
      "node_modules/addon": { resolved: "addon", link: true },
    }
    const project = projectWith({
      "package.json": JSON.stringify({ ...wanted, engines: { node: ">=999" } }),
      "package-lock.json": JSON.stringify({ lockfileVersion: 3, packages }),
      "bun/package.json": JSON.stringify({ name: "bun", ...bun }),
      "bun/bun.sh": "#!/bin/sh\n",
      "bun/install.js": "",
      "addon/package.json": JSON.stringify({ name: "addon", version: "1.0.0" }),
      ".npmrc": "omit=optional\nbin-links=false\ndry-run=true\nglobal=true\nengine-strict=true\noffline=true\n",
    })
    for (const name of ["node", "npm", "grep"]) symlinkSync(Bun.which(name)!, join(bin, name))
    mkdirSync(join(bin, "scripts"))
    command("id", "echo 1000")
    const env = { PATH: bin, HOME: bin, DPKG_ROOT: bin, CDPATH: bin, npm_config_global: "true" }
    const { exitCode, stderr } = Bun.spawnSync(["sh", "scripts/install.sh", "build"], { cwd: project, env })
    expect(exitCode, stderr.toString()).toBe(0)
    expect([".bin/bun", "addon"].filter((path) => !existsSync(join(project, "node_modules", path)))).toEqual([])
  },
)
