/** The store on a full and on a read-only disk: a small file system in a mount namespace of its own. */
import { expect } from "bun:test"
import { mkdtempSync, rmdirSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { NOT_ROOT, testUnless } from "../support/needs.ts"

testUnless(NOT_ROOT)("a full disk is reported, reads and deletions continue, and the store recovers", () => {
  const disk = mkdtempSync(join(tmpdir(), "ovl-disk-"))
  try {
    const script = 'mount -t tmpfs -o size=12m tmpfs "$0" && exec "$1" "$2" "$0"'
    const child = join(import.meta.dir, "store-disk-child.ts")
    const command = ["unshare", "-m", "--propagation", "private", "sh", "-c", script, disk, process.execPath, child]
    const ran = Bun.spawnSync(command, { stdout: "pipe", stderr: "pipe" })
    expect(`${ran.stdout}`.split("\n").slice(0, -1)).toEqual([
      "a key on the full disk: store_full",
      "reads: true",
      "the reserve: 2097152",
      "a record: ok",
      "a registration: store_full",
      "a check's status: ok",
      "a check one byte longer: store_full",
      "a lease: ok",
      "a set: store_full",
      "a session: store_full",
      "a restore: store_full",
      "a record beyond the reserve: store_full",
      "the end of a session: ok",
      "its key: null",
      "a deletion: ok",
      "deleted: 12",
      "a key in the room of what was deleted: ok",
      "writes and a deletion in one commit: store_full ok store_full",
      "opened on the full disk, reads: true",
      "opened on the full disk, writes: store_full",
      "with room again: ok",
      "the reserve: 2097152",
      "a new store on a full disk: store_full",
      "and with room: ok",
      "commits that may use the reserve after each failure: 1,2,4,8,16,16",
      "after other files grew without a daemon, two starts blame: other files,other files",
      "after they took the room before and after a stop, a start blames: other files",
      "after the store grew, the daemon and the next one blame: keys,keys",
      "remounted: 0",
      "read-only: data_read_only",
    ])
    expect(ran.exitCode).toBe(0)
  } finally {
    rmdirSync(disk)
  }
})
