import { expect, test } from "bun:test"
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ActivatedSocket } from "./activated-socket.ts"

test("a new file without a listener may be an activator's that is about to listen; an old one is not", () => {
  const directory = mkdtempSync(join(tmpdir(), "ovl-activated-"))
  try {
    const path = join(directory, "docker.sock")
    const socket = new ActivatedSocket(path)
    writeFileSync(path, "")
    expect(socket.wouldStartService()).toBe(true)
    utimesSync(path, 0, 0)
    expect(socket.wouldStartService()).toBe(false)
  } finally {
    rmSync(directory, { recursive: true })
  }
})
