import { afterAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { servePlugin } from "./plugin-socket.ts"

const dir = mkdtempSync(join(tmpdir(), "ovl-plugin-"))
afterAll(() => rmSync(dir, { recursive: true }))

test("only its owner may use the socket, whatever the daemon's umask", () => {
  const path = join(dir, "plugins", "ovl.sock")
  const before = process.umask(0)
  const plugin = servePlugin(path, { calls: {} }, silentLog)
  const umaskAfterwards = process.umask(before)
  const socket = statSync(path)
  plugin.close()
  expect([socket.isSocket(), socket.mode & 0o777, umaskAfterwards]).toEqual([true, 0o600, 0])
})
