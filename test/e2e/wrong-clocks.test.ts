/** Daemons whose wall clocks libfaketime shifts, and tokens and backups from before a replaced authority. */
import { expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import { succeeds } from "../support/servers.ts"
import { NO_FAKETIME, shiftedClock } from "../support/shifted-clock.ts"
import { until } from "../support/wait.ts"

const TIMEOUT_MS = 120_000

const problemOf = (node: TestNode, wanted: string) => node.status().problems.find(({ code }) => code === wanted)

async function withHosts(use: (cluster: TestCluster, server: TestNode, client: TestNode) => Promise<void>) {
  const cluster = await TestCluster.start({ nodes: ["s1", "c1"], start: false })
  await use(cluster, cluster.node("s1"), cluster.node("c1")).finally(() => cluster.close())
}

const joinWords = (client: TestNode, server: TestNode, token: string) => [
  ...["join", server.address, "--token", token],
  ...["--name", client.name, "--advertise", client.address],
]

async function saveBackup({ scratch }: TestCluster, server: TestNode): Promise<string[]> {
  const file = join(scratch, "backup")
  const key = join(scratch, "key")
  const identity = await generateIdentity()
  writeFileSync(key, identity, { mode: 0o600 })
  server.ovl(["backup", "save", file, "--recipient", await identityToRecipient(identity)])
  return [file, "--passphrase-file", key]
}

describeUnless(NOT_ROOT, NO_FAKETIME)("wrong clocks", () => {
  test.each(["+400d", "-9000d"])(
    "a cluster that was founded with a clock at %s works when the clock is right",
    (offset) =>
      withHosts(async (cluster, server, client) => {
        await server.serve({ env: shiftedClock(cluster, offset).env })
        await server.stop()
        await server.resume()
        await client.join(server)
        expect(client.status().problems.filter(({ code }) => /clock|certificate/.test(code))).toEqual([])
      }),
    TIMEOUT_MS,
  )

  test(
    "a host whose clock is behind joins, and says by how much",
    () =>
      withHosts(async (cluster, server, client) => {
        await server.serve()
        await client.join(server, { env: shiftedClock(cluster, "-400d").env })
        expect(problemOf(client, "clock_skew")?.message).toContain("400 days behind that of the leader s1")
        expect(client.try("token ls").stderr).toContain("400 days behind")
        await until(() => problemOf(server, "clock_skew") !== undefined, "the leader warns too")
        expect(problemOf(server, "clock_skew")?.message).toContain(`400 days ahead of that of ${client.name}`)
      }),
    TIMEOUT_MS,
  )

  test(
    "a token outlasts a jump of the server's clock, and what was made meanwhile is named",
    () =>
      withHosts(async (cluster, server, client) => {
        const clock = shiftedClock(cluster, "+0")
        await server.serve({ env: clock.env })
        const words = joinWords(client, server, server.ovl("token create"))
        clock.set("+400d")
        server.ovl("token create")
        const backup = await saveBackup(cluster, server)
        expect(client.try(words).stderr).toMatch(/expired at .* the server's clock shows/)
        clock.set("+0")
        await client.launch(words)
        expect(server.try("token ls").stderr).toContain("created in the future")
        expect(server.try(["backup", "inspect", ...backup]).stderr).toContain("one of the clocks was wrong")
      }),
    TIMEOUT_MS,
  )

  test(
    "a token and a backup from before a rotation are named as such",
    () =>
      withHosts(async (cluster, server, client) => {
        await server.serve()
        const words = joinWords(client, server, server.ovl("token create"))
        server.ovl("authority rotate")
        expect(client.try(words).stderr).toContain("from before `ovl authority rotate`")
        await client.join(server)
        const backup = await saveBackup(cluster, server)
        expect(server.try(["backup", "inspect", ...backup]).stderr).toBe("")
        await succeeds(server, "authority rotate")
        expect(server.try(["backup", "inspect", ...backup]).stderr).toContain("has another authority")
        await server.stop()
        for (const name of ["node.json", "store"]) rmSync(join(server.dataDir, name), { recursive: true })
        await server.serve({ extra: ["--restore", ...backup] })
        const namesRestore = () => client.status().problems.some(({ hint }) => hint.includes("restore a later backup"))
        await until(namesRestore, () => JSON.stringify(client.status().problems))
      }),
    TIMEOUT_MS,
  )
})
