/** install.sh, apt and dnf on many kinds of hosts and with changed files. A small program stands for the executable. */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "bun:test"
import { readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { INSTALL, lengthsThatRun, Publisher, SET_UP_TIMEOUT_MS } from "../../support/publisher.ts"
import type { SystemHost } from "../../support/system-host.ts"
import { FROM_REPOSITORY, installedVersion, KINDS, type Kind, shell, startHost } from "./hosts.ts"

/** The later version sorts first as a text. */
const FIRST = "1.9.0"
const SECOND = "1.10.0"

let publisher: Publisher
let host: SystemHost
let first = ""
let second = ""
let byOtherKey = ""
const started: SystemHost[] = []

beforeAll(() => {
  publisher = new Publisher()
  const key = publisher.createKey("publisher")
  const packages = publisher.packStandIn(FIRST, ["x64", "arm64"])
  first = publisher.release(packages, key)
  const otherKey = publisher.createKey("another", "cert")
  publisher.gpg("--quick-add-key", otherKey, "rsa2048", "sign")
  byOtherKey = publisher.release(packages, otherKey)
  second = publisher.release(publisher.packStandIn(SECOND), key)
}, SET_UP_TIMEOUT_MS)
beforeEach(() => publisher.publish(first))
afterEach(() => Promise.all(started.splice(0).map((each) => each.close())))
afterAll(() => publisher.close())

async function start(kind: Kind, preparation = "true"): Promise<void> {
  host = await startHost(publisher, kind)
  started.push(host)
  host.sh(`set -e; ${preparation}`)
}

function expectInstalls(command: string, version = FIRST): void {
  expect(shell(host, command)).toMatchObject({ status: 0 })
  expect(installedVersion(host)).toBe(version)
}

function expectRefusal(command: string, cause: string | RegExp): void {
  const before = installedVersion(host)
  const { status, stdout, stderr } = shell(host, command)
  expect(stdout + stderr).toMatch(cause)
  expect({ failed: status !== 0, version: installedVersion(host) }).toEqual({ failed: true, version: before })
}

/** Returns a command that puts a script in front of the host's program `name`. */
function replaced(name: string, body: string): string {
  return `printf '#!/bin/sh\\n%s\\n' '${body}' >/usr/local/bin/${name}; chmod 755 /usr/local/bin/${name}`
}

const ADD_USER = "useradd -m user"
const AS_USER = INSTALL.replace("| sh", "| runuser -u user -- sh -c 'umask 077; exec sh'")
const OWNER = { deb: "dpkg -S /usr/bin/ovl", rpm: "rpm -qf /usr/bin/ovl", tarball: "test -O /usr/local/bin/ovl" }

describe.each([...KINDS])("install.sh on a host that takes the %s", (kind) => {
  test("installs, repeats nothing, upgrades, and does not downgrade", async () => {
    await start(kind)
    expectInstalls(`${INSTALL}; ${OWNER[kind]}`)
    expect(shell(host, INSTALL).stdout).toStartWith(`ovl: version ${FIRST} is already installed`)
    publisher.publish(second)
    expectInstalls(`sh ${first}/install.sh`, SECOND)
    publisher.publish(first)
    expectRefusal(INSTALL, "does not downgrade")
  })

  test("installs for an ordinary user by sudo", async () => {
    await start(kind, `${ADD_USER}; echo 'user ALL=NOPASSWD: ALL' >/etc/sudoers.d/user`)
    expectInstalls(`${AS_USER}; ${OWNER[kind]}`)
  })

  test("refuses a changed package, and leaves no download", async () => {
    await start(kind)
    publisher.damage("*.{deb,rpm,gz}")
    expectRefusal(INSTALL, "does not match its signed checksum")
    expect(host.sh("ls -A $TMPDIR")).toBe("")
  })
})

describe.each([
  ["sqv", "rm /usr/bin/gpg"],
  ["gpg", "rm /usr/bin/sqv"],
])("install.sh with %s alone", (_verifier, preparation) => {
  beforeEach(() => start("tarball", preparation))

  test("installs", () => expectInstalls(INSTALL))

  test.each([
    ["changed checksums", () => publisher.damage("SHA256SUMS")],
    ["a changed signature", () => publisher.damage("SHA256SUMS.asc")],
    ["an empty signature", () => writeFileSync(join(publisher.served, "SHA256SUMS.asc"), "")],
    ["another signed text as the signature", () => replaceSignature("dists/stable/InRelease")],
    ["a release by another key", () => publisher.publish(byOtherKey)],
  ])("refuses %s", (_case, change) => {
    change()
    expectRefusal(`sh ${first}/install.sh`, "has no valid signature")
  })
})

function replaceSignature(path: string): void {
  writeFileSync(join(publisher.served, "SHA256SUMS.asc"), readFileSync(join(first, path)))
}

describe("install.sh", () => {
  const BUSYBOX_ONLY = "mkdir /box; busybox --install -s /box; ln -s /usr/bin/getconf /usr/bin/sqv /box"
  const BY_WGET = 'wget -qO- "$RELEASE/install.sh" | sh'

  test.each([
    ["curl alone", "rm /usr/bin/wget", INSTALL],
    ["wget alone", "rm /usr/bin/curl", BY_WGET],
    ["bash", "true", INSTALL.replace("| sh", "| bash")],
    ["the shell and the tools of busybox", BUSYBOX_ONLY, `PATH=/box; ${BY_WGET}`],
    ["a temporary directory that is noexec", "busybox mount -t tmpfs -o noexec tmp $TMPDIR", INSTALL],
  ])("works with %s", async (_case, preparation, command) => {
    await start("tarball", preparation)
    expectInstalls(command)
  })

  test.each([
    ["another processor", replaced("uname", "echo Linux riscv64"), "no package for Linux riscv64"],
    ["another system", replaced("uname", "echo Darwin x86_64"), "no package for Darwin"],
    ["another C library", replaced("getconf", "exit 1"), "is not glibc"],
    ["an old glibc", replaced("getconf", "echo glibc 2.4"), "glibc 2.4 is too old"],
    ["32 bits", replaced("getconf", "[ $1 = LONG_BIT ] && echo 32 || echo glibc 2.34"), "32-bit"],
    ["an old processor", "echo 'flags : pni' >/cpu; busybox mount --bind /cpu /proc/cpuinfo", "x86-64-v2 is required"],
    ["no verifier", "rm /usr/bin/sqv /usr/bin/gpg", "cannot check signatures"],
    ["no downloader", "rm /usr/bin/curl /usr/bin/wget", "curl and wget are missing"],
    ["a full temporary directory", "busybox mount -t tmpfs -o size=64k tmp $TMPDIR", "free space in /var/downloads"],
    ["a read-only target", "busybox mount -t tmpfs -o ro bin /usr/local/bin", "cannot install"],
  ])("refuses a host with %s", async (_case, preparation, cause) => {
    await start("tarball", preparation)
    expectRefusal(`sh ${first}/install.sh`, cause)
  })

  test("refuses an ordinary user without sudo", async () => {
    await start("deb", `${ADD_USER}; rm /usr/bin/sudo`)
    expectRefusal(AS_USER, "root is required")
  })

  test("refuses a release without a signature", async () => {
    await start("deb")
    rmSync(join(publisher.served, "SHA256SUMS.asc"))
    expectRefusal(INSTALL, /cannot download \S+SHA256SUMS.asc/)
  })

  test("refuses a release that is older than itself", async () => {
    await start("deb")
    expectRefusal(`sh ${second}/install.sh`, "older than this script")
  })

  test("picks the package for arm64, and says when a release has none", async () => {
    await start("tarball", replaced("uname", "echo Linux aarch64"))
    expect(shell(host, `${INSTALL}; ovl version`).stdout).toEndWith("(arm64)\n")
    publisher.publish(second)
    expectRefusal(INSTALL, /has no tarball for .*aarch64/)
  })

  test("finishes an installation that was interrupted", async () => {
    await start("deb", `dpkg --unpack ${first}/*_amd64.deb`)
    expectInstalls(INSTALL)
    expect(host.run("dpkg --status ovl")).toContain("ok installed")
  })

  test.each(["deb", "rpm"] as const)("restores a deleted executable of the %s", async (kind) => {
    await start(kind, `${INSTALL}; rm /usr/bin/ovl`)
    expectInstalls(INSTALL)
  })

  test("installs the rpm where dnf checks the signatures of local files", async () => {
    await start("rpm", "echo localpkg_gpgcheck=1 >>/etc/dnf/dnf.conf")
    expectInstalls(INSTALL)
  })

  test("does not import a changed key into rpm", async () => {
    await start("rpm")
    publisher.takeFrom(byOtherKey, "ovl.asc")
    expectRefusal(INSTALL, "ovl.asc does not match")
    expect(host.run("rpm -qa gpg-pubkey")).toBe("")
  })

  test("warns of a copy that hides the package's executable", async () => {
    await start("deb", replaced("ovl", "echo ovl 0.1.0"))
    expect(shell(host, INSTALL).stderr).toContain("/usr/local/bin/ovl is another copy")
  })

  test("asks systemd to restart a service that runs the tarball's executable", async () => {
    await start("tarball", replaced("systemctl", 'echo "$*" >>/calls'))
    host.sh("mkdir -p /run/systemd/system; echo 'ExecStart=/usr/local/bin/ovl serve' >/etc/systemd/system/ovl.service")
    expectInstalls(INSTALL)
    expect(host.read("/calls")).toBe("try-restart ovl.service\n")
  })

  test.each(["dash", "bash --norc", "busybox sh"])(
    "runs no command in %s when it is cut off at any length",
    (name) => {
      const script = readFileSync(join(first, "install.sh"))
      const lengths = Array.from(script, (_, index) => index + 1)
      expect(lengthsThatRun(name, script, lengths)).toEqual([script.length])
    },
    600_000,
  )
})

describe.each([
  ["apt", "deb", "apt update && apt upgrade -y"],
  ["dnf", "rpm", "dnf upgrade --refresh -y"],
] as const)("%s", (_manager, kind, upgrade) => {
  beforeEach(() => start(kind))

  test("installs from the repository, and upgrades", () => {
    expectInstalls(FROM_REPOSITORY[kind])
    publisher.publish(second)
    expectInstalls(upgrade, SECOND)
  })

  test("accepts a release that a subkey has signed", () => {
    publisher.publish(byOtherKey)
    expectInstalls(FROM_REPOSITORY[kind])
  })
})

test.each([
  ["deb", "package", () => publisher.damage("*.deb"), /Hash Sum mismatch/],
  ["deb", "index", () => publisher.damage("dists/**/Packages"), /Hash Sum mismatch/],
  ["deb", "signed index", () => publisher.damage("dists/*/InRelease"), /is not signed/],
  ["deb", "key", () => publisher.takeFrom(byOtherKey, "ovl.sources"), /Missing key/],
  ["rpm", "package", () => publisher.damage("*.rpm"), /checksum doesn't match/],
  ["rpm", "index", () => publisher.damage("repodata/*primary*"), /checksum doesn't match/],
  ["rpm", "signed index", () => publisher.takeFrom(second, "repodata/repomd.xml"), /signature verification error/],
  ["rpm", "signature", () => publisher.damage("repodata/*.asc"), /signature verification error/],
  ["rpm", "key", () => publisher.takeFrom(byOtherKey, "ovl.asc"), /signature verification error/],
] as const)("the repository of the %s is refused after a change of its %s", async (kind, _file, change, cause) => {
  await start(kind)
  change()
  expectRefusal(FROM_REPOSITORY[kind], cause)
})
