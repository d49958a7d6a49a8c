import { expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { NOT_ROOT, testUnless } from "../../../test/support/needs.ts"
import { MountChanges, networkFileSystem, networkFileSystemOf } from "./mounts.ts"

test("reports a change after it was closed", () => {
  const changes = new MountChanges()
  changes.close()
  changes.close()
  expect(changes.hasChanged()).toBe(true)
})

testUnless(NOT_ROOT)("reports a mount and an unmount once each, also after a search for the connected user", () => {
  const directory = mkdtempSync(join(tmpdir(), "ovl-mounts-"))
  const program = join(import.meta.dir, "mounts.ts")
  const script = `
    const { MountChanges } = await import(${JSON.stringify(program)})
    const { userOfSocket } = await import(${JSON.stringify(join(import.meta.dir, "../net/socket-user.ts"))})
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

test("recognises network file systems by their type", () => {
  expect([0x6969, 0xff534d42, 0x01021997, 0x65735546].map(networkFileSystemOf)).toEqual(["NFS", "CIFS", "9p", "FUSE"])
  // These are the types of ext4, btrfs, tmpfs and overlayfs.
  for (const type of [0xef53, 0x9123683e, 0x01021994, 0x794c7630]) expect(networkFileSystemOf(type)).toBeNull()
})

test("a directory that does not exist yet is on the file system of its parent", () => {
  expect(networkFileSystem("/proc/no/such/directory")).toBeNull()
})
