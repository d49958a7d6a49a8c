/** `scripts/install.sh` with made-up commands in its PATH: what it installs, and what it refuses. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import {
  chmodSync,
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

/** Runs the script as the user `id`. Returns its result and its apt-get calls, each of which runs `during`. */
function install(
  group: string,
  id: number,
  during = "",
): { status: number; out: string; err: string; asked: string[] } {
  const log = join(bin, "asked")
  command("id", `echo ${id}`)
  command("apt-get", `echo "$*" >>${log}\n${during}`)
  const env = { PATH: bin, TMPDIR: bin, DPKG_ROOT: bin }
  const { exitCode, stdout, stderr } = Bun.spawnSync([join(bin, "sh"), join(ROOT, "scripts/install.sh"), group], {
    env,
  })
  const asked = existsSync(log) ? readFileSync(log, "utf8").trim().split("\n") : []
  return { status: exitCode, out: stdout.toString(), err: stderr.toString(), asked }
}

const LOCK_WAIT = "-o DPkg::Lock::Timeout=120"

test("installed packages are not installed again, without output", () => {
  for (const name of ["node", "npm", "ip", "iptables", "ping"]) command(name, "")
  for (const id of [0, 1000]) expect(install("lab", id)).toEqual({ status: 0, out: "", err: "", asked: [] })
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
