/**
 * The packages of `make dist`, made from a small program in place of the executable: contents, checksums, licences,
 * and the installation by npm. `make test SUITE=dist` installs the real ones.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
import { COMMANDS } from "../src/cli/all-commands.ts"
import { type Notice, noticesText } from "../src/cli/notices.ts"
import { ROOT } from "./support/environment.ts"
import { packageNotices } from "../scripts/notices/npm-packages.ts"
import { manPages } from "../scripts/packaging/man-pages.ts"
import { describeAsRoot, describeUnless, notInstalled, testUnless } from "./support/needs.ts"

const PROGRAM = '#!/bin/sh\necho "small $*"\n'
const VERSION = "7.8.9"
const ARCHITECTURE = process.arch === "x64" ? "amd64" : "arm64"
const RPM = `ovl-${VERSION}-1.${process.arch === "x64" ? "x86_64" : "aarch64"}.rpm`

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

function pack(name: string, env: Record<string, string> = {}, umask = "022"): string {
  const directory = join(scratch, name)
  const options = ["--program", join(scratch, "program"), "--version", VERSION, "--to", directory]
  const words = ["sh", "-c", `umask ${umask} && exec "$@"`, "sh", process.execPath, join(ROOT, "scripts/dist.ts")]
  run([...words, ...options], { env: { ...env, SOURCE_DATE_EPOCH: "1700000000" } })
  return directory
}

testUnless(notInstalled("rpmbuild"))("a deb, an rpm, a tarball, an npm package and an SBOM, with checksums", () => {
  const files = [
    RPM,
    `ovl-${VERSION}-linux-${process.arch}.tar.gz`,
    `ovl-${VERSION}.cdx.json`,
    `ovl-${VERSION}.tgz`,
    `ovl_${VERSION}_${ARCHITECTURE}.deb`,
  ]
  expect(readdirSync(made).sort()).toEqual(["SHA256SUMS", ...files])
  expect(run(["sha256sum", "-c", "SHA256SUMS"], { cwd: made }).match(/: OK/g)).toHaveLength(5)
})

test("the same sources give the same packages, whatever the caller's umask and settings of the packers", () => {
  writeFileSync(join(scratch, ".rpmmacros"), "%vendor another\n")
  const settings = { TAR_OPTIONS: "--exclude=*.md", GZIP: "-1", DPKG_DEB_COMPRESSOR_LEVEL: "1", HOME: scratch }
  const again = pack("again", { ...settings, npm_config_json: "true", npm_config_dry_run: "true" }, "077")
  expect(readFileSync(join(again, "SHA256SUMS"), "utf8")).toBe(readFileSync(join(made, "SHA256SUMS"), "utf8"))
})

describeUnless(notInstalled("dpkg-deb"))("the Debian package", () => {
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
    for (const path of ["/usr/bin/ovl", "/usr/lib/NetworkManager/dispatcher.d/ovl"])
      expect(files.get(path)?.slice(0, 2), path).toEqual(["-rwxr-xr-x", "root/root"])
    // Other files below /etc are the user's, and are written by `ovl install`.
    const outsideUsr = [...files.keys()].filter((path) => !path.startsWith("/usr/") && !path.endsWith("/"))
    expect(outsideUsr).toEqual(["/etc/needrestart/conf.d/ovl-package.conf"])
  })

  test("only recommends iptables", () => {
    expect(run(["dpkg-deb", "-f", deb(), "Depends"])).not.toContain("iptables")
    expect(run(["dpkg-deb", "-f", deb(), "Recommends"])).toContain("iptables")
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

describeUnless(notInstalled("rpm", "dpkg-deb"))("the rpm", () => {
  const query = (...options: string[]) =>
    run(["rpm", "--dbpath", scratch, "-qp", ...options, join(made, RPM)])
      .trim()
      .split("\n")

  test("has the files of the deb, in the places of its distributions, and owns no directory of others", () => {
    const listing = run(["dpkg-deb", "-c", join(made, `ovl_${VERSION}_${ARCHITECTURE}.deb`)])
    const ofDeb = [...listing.matchAll(/^(-\S+) root\/root .* \.(\/.*)$/gm)].map(
      ([, mode, path]) => `${mode} root ${path}`,
    )
    const entries = query("--qf", "[%{FILEMODES:perms} %{FILEUSERNAME} %{FILENAMES}\n]")
    const files = entries.filter((entry) => entry.startsWith("-"))
    expect(files.filter((file) => !ofDeb.includes(file))).toEqual([
      "-rw-r--r-- root /usr/share/licenses/ovl/LICENSE",
      "-rw-r--r-- root /usr/share/zsh/site-functions/_ovl",
    ])
    expect(ofDeb.filter((file) => !files.includes(file)).map((file) => basename(file))).toEqual([
      "ovl-package.conf",
      "changelog.Debian.gz",
      "copyright",
      "_ovl",
    ])
    expect(entries.filter((entry) => entry.startsWith("d") && !entry.includes("/ovl"))).toEqual([])
  })

  test("requires only packages of every RHEL 9 and Fedora, and only recommends iptables", () => {
    const required = new Set(query("--requires").filter((each) => !each.startsWith("rpmlib(")))
    expect(required).toEqual(
      new Set(["/bin/sh", "coreutils", "findutils", "gawk", "glibc >= 2.34", "grep", "libstdc++ >= 11"]),
    )
    expect(query("--recommends")).toEqual(["iproute", "iptables-nft"])
  })
})

testUnless(notInstalled("rpm", "dpkg-deb"))("every package has the manual and every sample lab", () => {
  const samples = [
    ...new Bun.Glob("{docs,labs}/**").scanSync({ cwd: ROOT }),
    "schemas/lab.schema.json",
    "CHANGELOG.md",
  ].filter((path) => !path.startsWith("docs/development/") && path !== "docs/ARCHITECTURE.md")
  const listings = {
    "/usr/share/ovl": run(["rpm", "--dbpath", scratch, "-qlp", join(made, RPM)]),
    "./usr/share/ovl": run(["dpkg-deb", "-c", join(made, `ovl_${VERSION}_${ARCHITECTURE}.deb`)]),
    [`linux-${process.arch}`]: run(["tar", "-tf", join(made, `ovl-${VERSION}-linux-${process.arch}.tar.gz`)]),
    package: run(["tar", "-tf", join(made, `ovl-${VERSION}.tgz`)]),
  }
  expect(samples).toEqual(expect.arrayContaining(["labs/shop.yaml", "docs/start/first-day.md"]))
  for (const [folder, listing] of Object.entries(listings))
    expect(
      samples.filter((path) => !listing.includes(`${folder}/${path}\n`)),
      folder,
    ).toEqual([])
})

test("npm install -g of the packed file leaves a working ovl and no other package", () => {
  const prefix = join(scratch, "prefix")
  const options = ["--prefix", prefix, "--offline", "--no-audit", "--no-fund", "--cache", join(scratch, "cache")]
  const output = run(["npm", "install", "-g", ...options, join(made, `ovl-${VERSION}.tgz`)])
  expect(output).toContain("added 1 package")
  expect(run([join(prefix, "bin/ovl"), "version"])).toBe("small version\n")
})

describe("licences", () => {
  const ovl = (words: string, env: Record<string, string> = {}) =>
    run([join(ROOT, "dist/ovl"), ...words.split(" ")], { env })
  const notices = () => JSON.parse(ovl("version --licenses --json")).licenses as Notice[]

  test("LICENSE is the text that the Apache Software Foundation publishes", () => {
    const digest = new Bun.CryptoHasher("sha256").update(readFileSync(join(ROOT, "LICENSE"))).digest("hex")
    expect(digest).toBe("cfc7749b96f63bd31c3c42b5c471bf756814053e847c10f3eb003417bc523d30")
  })

  test("the executable has those of its runtime, its native code and its packages, and of nothing that only tests use", () => {
    const texts = new Map(notices().map(({ name, text }) => [name, text]))
    const expected = {
      ovl: "APPENDIX: How to apply",
      Bun: "Bun statically links these libraries",
      "JavaScriptCore and WebKit": "GNU LIBRARY GENERAL PUBLIC LICENSE",
      tinycc: "GNU LESSER GENERAL PUBLIC LICENSE",
      LMDB: "The OpenLDAP Public License",
      LZ4: "Redistribution and use",
    }
    for (const [name, text] of Object.entries(expected)) expect(texts.get(name), name).toContain(text)
    for (const name of ["hono", "zod", "msgpackr", "@noble/ciphers"])
      expect(texts.get(name)).toBe(readFileSync(join(ROOT, "node_modules", name, "LICENSE"), "utf8"))
    expect(["fast-check", "playwright-core", "typescript"].filter((name) => texts.has(name))).toEqual([])
  })

  test("`version` shows them only if asked, also by the variable that names the command", () => {
    expect(ovl("version", { OVL_LICENSES: "1" })).toMatch(/^ovl .*\n$/)
    expect(ovl("version", { OVL_VERSION_LICENSES: "1" })).toBe(`${ovl("version")}\n${noticesText(notices())}`)
  })

  test("every package has them", () => {
    const text = noticesText(notices().map((each) => (each.name === "ovl" ? { ...each, version: VERSION } : each)))
    const folder = `ovl-${VERSION}-linux-${process.arch}`
    expect(run(["tar", "-xOf", join(made, `${folder}.tar.gz`), `${folder}/THIRD-PARTY-NOTICES`])).toBe(text)
    expect(run(["tar", "-xOf", join(made, `ovl-${VERSION}.tgz`), "package/dist/THIRD-PARTY-NOTICES"])).toBe(text)
    run(["dpkg-deb", "-x", join(made, `ovl_${VERSION}_${ARCHITECTURE}.deb`), "unpacked"])
    const doc = (name: string) => readFileSync(join(scratch, "unpacked/usr/share/doc/ovl", name), "utf8")
    expect(doc("THIRD-PARTY-NOTICES")).toBe(text)
    for (const name of ["Apache-2.0", "LGPL-2", "LGPL-2.1"])
      expect(doc("copyright")).toContain(`/usr/share/common-licenses/${name}.\n`)
    expect(doc("copyright")).toContain("The OpenLDAP Public License")
    expect(doc("copyright")).not.toContain("GNU LESSER GENERAL PUBLIC LICENSE")
  })

  test("the SBOM has the same components, and identifies those of npm", () => {
    const { metadata, components } = JSON.parse(readFileSync(join(made, `ovl-${VERSION}.cdx.json`), "utf8"))
    expect([metadata.component, ...components].map(({ name }) => name)).toEqual(notices().map(({ name }) => name))
    const { version } = notices().find(({ name }) => name === "@noble/ciphers")!
    expect(components).toContainEqual(expect.objectContaining({ purl: `pkg:npm/%40noble/ciphers@${version}` }))
  })

  test("a bundled package without a licence text is an error, also inside a package that has one", () => {
    const [outer, inner] = ["node_modules/outer", "node_modules/outer/node_modules/@scope/inner"].map((path) => {
      const folder = join(scratch, path)
      mkdirSync(folder, { recursive: true })
      const name = path.split("node_modules/").at(-1)
      writeFileSync(join(folder, "package.json"), JSON.stringify({ name, version: "1.0.0", license: "MIT" }))
      return folder
    }) as [string, string]
    writeFileSync(join(outer, "LICENSE.md"), "terms")
    writeFileSync(join(inner, "NOTICE"), "a notice")
    expect(packageNotices([join(outer, "lib/a.js"), join(outer, "b.js"), join(scratch, "own.ts")])).toEqual([
      { name: "outer", version: "1.0.0", license: "MIT", text: "terms" },
    ])
    expect(() => packageNotices([join(inner, "a.js")])).toThrow("@scope/inner@1.0.0 is bundled and has no licence text")
  })
})

describeAsRoot("on a processor without x86-64-v2", () => {
  const onX64 = testUnless(process.arch === "x64" ? null : "needs an x86-64 processor")
  const QEMU64 = "processor\t: 0\nflags\t\t: fpu cx8 cmov mmx fxsr sse sse2 syscall nx lm pni cx16 hypervisor lahf_lm\n"
  const REFUSAL =
    /x86-64-v2 is required, and \/proc\/cpuinfo lacks: ssse3 sse4_1 sse4_2 popcnt\n.*hint: .*-cpu host.*Proxmox/

  function withCpu(cpuinfo: string, words: string[]): { status: number | null; output: string } {
    writeFileSync(join(scratch, "cpuinfo"), cpuinfo)
    const script = 'mount --bind cpuinfo /proc/cpuinfo && exec "$@" 2>&1'
    const { exitCode, stdout } = Bun.spawnSync(["unshare", "--mount", "sh", "-c", script, "sh", ...words], {
      cwd: scratch,
    })
    return { status: exitCode, output: stdout.toString() }
  }

  onX64("make names the cause and the remedy", () => {
    const { status, output } = withCpu(QEMU64, ["make", "-C", ROOT, "build"])
    expect([status, output]).toEqual([2, expect.stringMatching(REFUSAL)])
  })

  onX64("npm names them, and installs nothing", () => {
    const options = ["--prefix", "old", "--offline", "--no-audit", "--no-fund", "--cache", "cache"]
    const { status, output } = withCpu(QEMU64, ["npm", "install", "-g", ...options, join(made, `ovl-${VERSION}.tgz`)])
    expect([status, output]).toEqual([1, expect.stringMatching(REFUSAL)])
    expect(existsSync(join(scratch, "old/bin/ovl"))).toBe(false)
  })

  onX64("dpkg names them, and installs nothing", () => {
    const root = join(scratch, "root")
    mkdirSync(join(root, "var/lib/dpkg"), { recursive: true })
    const dpkg = ["dpkg", `--root=${root}`, "--log=/dev/null", "--force-script-chrootless", "--unpack"]
    const unpack = (cpuinfo: string) => withCpu(cpuinfo, [...dpkg, join(made, `ovl_${VERSION}_amd64.deb`)])
    expect(unpack(QEMU64)).toEqual({ status: 1, output: expect.stringMatching(REFUSAL) })
    expect(existsSync(join(root, "usr/bin/ovl"))).toBe(false)
    expect(unpack(QEMU64.replace("pni", "pni ssse3 sse4_1 sse4_2 popcnt")).status).toBe(0)
    expect(existsSync(join(root, "usr/bin/ovl"))).toBe(true)
  })

  testUnless(process.arch === "x64" ? null : "needs an x86-64 processor", notInstalled("rpm"))(
    "the rpm's first scriptlet names them",
    () => {
      const scriptlet = run(["rpm", "--dbpath", scratch, "-qp", "--qf", "%{PREIN}", join(made, RPM)])
      expect(withCpu(QEMU64, ["sh", "-c", scriptlet, "sh", "1"])).toEqual({
        status: 1,
        output: expect.stringMatching(REFUSAL),
      })
    },
  )

  onX64("the tarball's check names each missing flag, and passes where there are no flags of x86", () => {
    const folder = `ovl-${VERSION}-linux-x64`
    run(["tar", "-xf", join(made, `${folder}.tar.gz`)])
    const check = (cpuinfo: string) => withCpu(cpuinfo, [`${folder}/check-cpu.sh`])
    const flags = ["pni", "ssse3", "sse4_1", "sse4_2", "popcnt"]
    for (const flag of flags)
      expect(check(`flags\t: ${flags.join(" ").replace(flag, `x${flag}`)}\n`).output).toContain(`lacks: ${flag}\n`)
    for (const cpuinfo of [`flags\t: ${flags.join(" ")}\n`, "processor\t: 0\nFeatures\t: fp asimd\n", ""])
      expect(check(cpuinfo)).toEqual({ status: 0, output: "" })
  })
})

describe("manual pages", () => {
  test("exist for each command", () => {
    const pages = manPages(VERSION, "2026-01-31")
    expect(pages.size).toBe(COMMANDS.length + 1)
  })

  testUnless(notInstalled("groff"))("are accepted by groff without a warning", () => {
    const text = [...manPages(VERSION, "2026-01-31").values()].join("")
    const { exitCode, stderr } = Bun.spawnSync(["groff", "-man", "-Tutf8", "-ww", "-z"], { stdin: Buffer.from(text) })
    expect([exitCode, stderr.toString()]).toEqual([0, ""])
  })
})
