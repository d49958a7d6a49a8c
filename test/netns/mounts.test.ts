/** Mount points of the real kernel, in a mount namespace of their own. */
import { expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { describeAsRoot } from "../support/needs.ts"

/** Runs a script in a mount namespace of its own, with `dir` as its folder. */
function inMountNamespace(script: string): string {
  const dir = mkdtempSync(join(tmpdir(), "ovl-mounts-"))
  try {
    const source = `import { isMountPoint, mountTmpfs, mount, MS_BIND } from ${JSON.stringify(join(import.meta.dir, "../../src/linux/files/mounts.ts"))}
import { mkdirSync, writeFileSync } from "node:fs"
const dir = ${JSON.stringify(dir)}
${script}`
    const argv = ["unshare", "-m", "--propagation", "private", process.execPath, "-e", source]
    const { stdout, stderr } = Bun.spawnSync(argv, { stdout: "pipe", stderr: "pipe" })
    return stdout.toString().trim() || stderr.toString()
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}

describeAsRoot("mount points", () => {
  test("finds directories and files that are mount points", () => {
    const output = inMountNamespace(`
mkdirSync(dir + "/a"); mkdirSync(dir + "/b"); writeFileSync(dir + "/f", ""); writeFileSync(dir + "/g", "")
mountTmpfs(dir + "/a"); mount(dir + "/g", dir + "/f", "none", MS_BIND)
console.log(isMountPoint(dir + "/a"), isMountPoint(dir + "/b"), isMountPoint(dir + "/f"), isMountPoint(dir + "/g"), isMountPoint(dir + "/none"))`)
    expect(output).toBe("true false true false false")
  })

  test("a covered mount is not usable", () => {
    const output = inMountNamespace(`
mkdirSync(dir + "/a"); mkdirSync(dir + "/a/b"); mountTmpfs(dir + "/a/b"); mountTmpfs(dir + "/a"); mkdirSync(dir + "/a/b")
console.log(isMountPoint(dir + "/a"), isMountPoint(dir + "/a/b"))`)
    expect(output).toBe("true false")
  })
})
