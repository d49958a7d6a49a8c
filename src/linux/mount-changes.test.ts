import { expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { MountChanges } from "./mount-changes.ts"
import { NOT_ROOT, testUnless } from "../../test/support/needs.ts"

test("reports a change after it was closed", () => {
  const changes = new MountChanges()
  changes.close()
  changes.close()
  expect(changes.hasChanged()).toBe(true)
})

testUnless(NOT_ROOT)("reports a mount and an unmount once each, also after a search for the connected user", () => {
  const directory = mkdtempSync(join(tmpdir(), "ovl-mounts-"))
  const program = join(import.meta.dir, "mount-changes.ts")
  const script = `
    const { MountChanges } = await import(${JSON.stringify(program)})
    const { userOfSocket } = await import(${JSON.stringify(join(import.meta.dir, "socket-user.ts"))})
    const run = (...words) => Bun.spawnSync(words)
    const changes = new MountChanges()
    changes.hasChanged()
    const said = [changes.hasChanged()]
    run("mount", "-t", "tmpfs", "none", ${JSON.stringify(directory)})
    userOfSocket("/none")
    said.push(changes.hasChanged(), changes.hasChanged())
    run("umount", ${JSON.stringify(directory)})
    said.push(changes.hasChanged(), changes.hasChanged())
    console.log(said.join())`
  try {
    const child = Bun.spawnSync(["unshare", "-m", "--propagation", "private", process.execPath, "-e", script])
    expect(child.stdout.toString().trim()).toBe("false,true,false,true,false")
  } finally {
    rmSync(directory, { recursive: true })
  }
})
