/** `/api/v1/backup`: which callers get the cluster's private key, and how recent the content is. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { inspectContents } from "../../src/backup/contents.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"
import { ScriptedServers } from "./scripted-servers.ts"

test.each(["server", "client"] as const)("a %s node gives a backup to a token of role server only", async (role) => {
  const api = await openFixture({ role })
  const download = async (token?: string) => {
    const headers: HeadersInit = token === undefined ? {} : { Authorization: `Bearer ${token}` }
    const response = await fetch(`${api.url}/api/v1/backup`, { headers })
    return { status: response.status, hasKey: (await response.text()).includes("PRIVATE KEY") }
  }
  const answers = [await download(), await download(api.tokens.client), await download(api.tokens.server)]
  await api.close()
  expect(answers).toEqual([
    { status: 401, hasKey: false },
    { status: 403, hasKey: false },
    { status: 200, hasKey: true },
  ])
})

test.each(["server", "client"] as const)("a stale backup on a %s is audited, and can be forbidden", async (role) => {
  const api = await openFixture({ role })
  const statusOf = async (query: string, unix?: string) =>
    (await fetch(`${api.url}/api/v1/backup${query}`, { headers: { "X-Consul-Token": api.tokens.server }, unix })).status
  const allowed = await statusOf("?stale")
  // Only the server has the option.
  api.nodeApi.staleBackupNeedsSocket = true
  const restricted = [await statusOf("?stale"), await statusOf(""), await statusOf("?stale", api.socket)]
  await api.close()
  expect([allowed, ...restricted]).toEqual([200, 403, 200, role === "server" ? 200 : 403])
  expect(api.audit.lines[0]).toMatchObject({ who: expect.stringMatching(/^token\//), object: "--stale" })
})

describe("a backup from a follower", () => {
  let all: ScriptedServers
  let api: Fixture
  beforeEach(async () => {
    all = await ScriptedServers.open(3, systemClock)
    api = await openFixture({ store: all.servers[1]!.store })
  })
  afterEach(async () => {
    await api.close()
    await all.close()
  })

  test("has a write that the leader has acknowledged and the follower has not applied", async () => {
    const leader = all.servers[0]!
    const follower = all.servers[1]!
    follower.member.behind = true
    await leader.store.kv([{ verb: "set", key: "kv/late", value: new Uint8Array(1), flags: 0n }])
    const { revision } = leader.store
    expect(follower.store.revision).toBeLessThan(revision)
    expect(await inspectContents(await api.client.backup({}))).toMatchObject({ keys: 1, revision })
  })

  test("is refused without a leader", async () => {
    all.cluster.lead(null)
    await expect(api.client.backup({})).rejects.toMatchObject({ code: "no_leader" })
  })
})
