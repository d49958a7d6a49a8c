import { expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { join } from "node:path"
import { userOfSocket } from "./socket-user.ts"
import { isRoot, NOT_ROOT, testUnless } from "../../../test/support/needs.ts"
import { until } from "../../../test/support/wait.ts"

test("names the connected user, and nobody while several are connected", async () => {
  // The socket is not below TMPDIR, which may be closed to other users.
  const dir = mkdtempSync("/tmp/ovl-user-")
  const path = join(dir, "s")
  const release = Promise.withResolvers<void>()
  const seen: (string | undefined)[] = []
  const server = Bun.serve({
    unix: path,
    async fetch() {
      seen.push(userOfSocket(path))
      await release.promise
      return new Response("x")
    },
  })
  Bun.spawnSync(["chmod", "-R", "a+rwx", dir])
  expect(userOfSocket(path)).toBeUndefined()
  const asUser = (uid?: number) => {
    const script = `await fetch("http://x/", { unix: ${JSON.stringify(path)} })`
    return Bun.spawn([process.execPath, "-e", uid === undefined ? script : `process.setuid(${uid}); ${script}`])
  }
  const own = asUser()
  await until(() => seen.length >= 1)
  expect(seen[0]).toBe(isRoot ? "root" : expect.any(String))
  const other = isRoot ? asUser(65_534) : null
  if (other) {
    await until(() => seen.length >= 2 || other.exitCode !== null)
    expect(seen).toHaveLength(2)
    expect(seen[1]).toBeUndefined()
  }
  release.resolve()
  await Promise.all([own.exited, other?.exited])
  await server.stop(true)
  rmSync(dir, { recursive: true })
})

/**
 * Runs a server in a process of its own, and returns the user that `userOfSocket` names there for a request from the
 * test's process.
 */
async function userSeenBy(wrapper: string[], prelude = ""): Promise<string> {
  const dir = mkdtempSync("/tmp/ovl-user-")
  const path = join(dir, "s")
  const script = `
    const { userOfSocket } = await import(${JSON.stringify(join(import.meta.dir, "socket-user.ts"))})
    const unix = ${JSON.stringify(path)}
    ${prelude}
    Bun.serve({ unix, fetch: () => new Response(String(userOfSocket(unix))) })
    console.log("ready")`
  const server = Bun.spawn([...wrapper, process.execPath, "-e", script])
  try {
    await server.stdout.getReader().read()
    return await (await fetch("http://x/", { unix: path })).text()
  } finally {
    server.kill("SIGKILL")
    await server.exited
    rmSync(dir, { recursive: true })
  }
}

testUnless(NOT_ROOT)("names a user outside the server's pid namespace", async () => {
  expect(await userSeenBy(["unshare", "--pid", "--kill-child", "--mount-proc"])).toBe("root")
})

testUnless(NOT_ROOT)("names the user while the server has the open files of hundreds of networks", async () => {
  const prelude = `for (let i = 0; i < 3000; i++) require("node:fs").openSync("/dev/null", "r")`
  expect(await userSeenBy([], prelude)).toBe("root")
})
