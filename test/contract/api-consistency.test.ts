/** Consul's consistency modes on a follower, and without a leader. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { MonotonicReads, type ServerSender } from "../../src/agent/servers/monotonic-reads.ts"
import { createApp } from "../../src/api/app.ts"
import { type ConsulContext, DEFAULT_SETTINGS } from "../../src/api/consul/endpoint.ts"
import { answerSimpleKey } from "../../src/api/consul/kv/fast-path.ts"
import { answerForwarded } from "../../src/api/forward.ts"
import type { Bindings } from "../../src/api/request-context.ts"
import { silentLog } from "../../src/base/log.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { type Fixture, openFixture, rawRequest } from "./api-fixture.ts"
import { type ScriptedServer, ScriptedServers } from "./scripted-servers.ts"
import { until } from "../support/wait.ts"
import { PLAIN_APP } from "./app-options.ts"

let all: ScriptedServers
let follower: ScriptedServer
let api: Fixture

beforeEach(async () => {
  all = await ScriptedServers.open(3, systemClock)
  follower = all.servers[1]!
  api = await openFixture({ store: follower.store })
})
afterEach(async () => {
  await api.close()
  await all.close()
})

const lead = (n: number | null) => all.cluster.lead(n === null ? null : all.servers[n]!.member.nodeId)
const ask = (path: string, init?: RequestInit) => fetch(`${api.url}${path}`, init)
const put = (path: string, body = "v") => ask(path, { method: "PUT", body })

/** The status and the freshness headers: `200 index 5 true 0`. */
async function shown(response: Response | Promise<Response>): Promise<string> {
  const { status, headers } = await response
  const of = (name: string) => headers.get(`x-consul-${name}`)
  return `${status} ${of("knownleader")} ${of("lastcontact")}`
}

const READS = ["/v1/kv/k", "/v1/kv/?recurse", "/v1/session/list", "/v1/catalog/nodes", "/v1/health/state/any"]
/** Takes a different code path than a plain request. */
const and = (path: string, query: string) => `${path}${path.includes("?") ? "&" : "?"}${query}`

/** The follower has `k` = `old`, the other servers `new`. Returns the revision of that. */
async function fallBehind(): Promise<number> {
  await put("/v1/kv/k", "old")
  follower.member.behind = true
  await all.servers[0]!.store.kv([{ verb: "set", key: "kv/k", value: new TextEncoder().encode("new"), flags: 0n }])
  return all.servers[0]!.store.revision
}

describe("?consistent", () => {
  /** Returns the whole answer as it was sent, without its date. */
  async function sent(target: string, ...headers: string[]): Promise<string> {
    const { head, text } = await rawRequest(api.url, [`GET ${target} HTTP/1.1`, "Host: localhost", ...headers])
    return `${head.replace(/\r\nDate: [^\r]*/i, "")}\r\n\r\n${text}`
  }

  test.each([
    ["GET", "k?consistent", true],
    ["GET", "k?consistent=", true],
    ["GET", "k?consistent&x", false],
    ["GET", "k?stale&consistent", false],
    ["GET", "k?raw?consistent", false],
    ["GET", "k?consistent?consistent", false],
    ["GET", "?consistent", false],
    ["PUT", "k?consistent", false],
  ])("%s %s takes the fast path: %p", async (method, rest, isFast) => {
    const context = { node: api.nodeApi.node, settings: DEFAULT_SETTINGS } as ConsulContext
    const request = new Request(api.url, { method, headers: { "Content-Length": "0" } })
    const bindings = { listener: { kind: "unix" }, target: `/v1/kv/${rest}` } as Bindings
    expect((await answerSimpleKey(context, silentLog, request, bindings)) !== null).toBe(isFast)
  })

  test.each([
    { what: "a key", status: 200, key: "k" },
    { what: "a missing key", status: 404, key: "none" },
    { what: "a page of another site", status: 403, key: "k", headers: ["Origin: http://other.example"] },
    { what: "a cluster without a leader", status: 500, key: "k", leader: null },
  ])("both paths send the same bytes for $what", async ({ status, key, headers = [], leader = 0 }) => {
    await put("/v1/kv/k?flags=7")
    if (leader === null) lead(null)
    const slow = await sent(`/v1/kv/${key}?consistent&x`, ...headers)
    expect(slow).toStartWith(`HTTP/1.1 ${status} `)
    expect(await sent(`/v1/kv/${key}?consistent`, ...headers)).toBe(slow)
  })
})

describe("on a follower", () => {
  test("reads, default and consistent, include writes of any server", async () => {
    expect(await (await put("/v1/kv/k", "here")).text()).toBe("true")
    expect(await (await ask("/v1/kv/k?raw")).text()).toBe("here")
    follower.member.behind = true
    for (const [n, query] of ["", "&consistent", "&index=1"].entries()) {
      const value = new TextEncoder().encode(`${n}`)
      await all.servers[0]!.store.kv([{ verb: "set", key: "kv/k", value, flags: 0n }])
      expect(await (await ask(`/v1/kv/k?raw${query}`)).text()).toBe(`${n}`)
    }
  })

  test.each(["consistent", "consistent="])("?%s on the fast path includes writes of any server", async (query) => {
    const revision = await fallBehind()
    const entries = await (await ask(`/v1/kv/k?${query}`)).json()
    expect(entries).toMatchObject([{ Key: "k", Value: btoa("new"), ModifyIndex: revision }])
  })

  test("responses carry the age of the data", async () => {
    await put("/v1/kv/k")
    for (const path of READS) {
      expect([path, await shown(ask(path))]).toEqual([path, "200 true 0"])
      expect([path, await shown(ask(and(path, "consistent")))]).toEqual([path, "200 true 0"])
      const { barriers } = follower.member
      expect([path, await shown(ask(and(path, "stale")))]).toEqual([path, "200 true 7"])
      expect(follower.member.barriers).toBe(barriers)
    }
    const only = JSON.stringify([{ KV: { Verb: "get", Key: "k" } }])
    expect(await shown(put("/v1/txn?stale", only))).toBe("200 true 7")
    expect(await (await put("/v1/txn?stale", only)).json()).toMatchObject({ LastContact: 7, KnownLeader: true })
    expect(await shown(put("/v1/txn", only))).toBe("200 true 0")
  })

  test("a stale read with an index from another server catches up first", async () => {
    const revision = await fallBehind()
    const answer = await ask(`/v1/kv/k?raw&stale&index=${revision}&wait=1ms`)
    expect([answer.headers.get("x-consul-index"), await answer.text()]).toEqual([String(revision), "new"])
  })

  test("a stale read with an index ahead of the cluster gets the current state", async () => {
    await fallBehind()
    expect(await (await ask("/v1/kv/k?raw&stale&index=999999")).text()).toBe("new")
  })

  test("a blocking query wakes for writes of other servers, also after a change of leader", async () => {
    await put("/v1/kv/k")
    let index = Number((await ask("/v1/kv/k")).headers.get("x-consul-index"))
    for (const leader of [2, 1, 0, 2]) {
      const waiting = ask(`/v1/kv/k?index=${index}&wait=10s`)
      await until(() => api.waiters === 1)
      lead(leader)
      const value = new TextEncoder().encode(`by ${leader}`)
      await all.servers[leader]!.store.kv([{ verb: "set", key: "kv/k", value, flags: 0n }])
      const answer = await waiting
      const next = Number(answer.headers.get("x-consul-index"))
      expect(next).toBeGreaterThan(index)
      expect(atob((await answer.json())[0].Value)).toBe(`by ${leader}`)
      index = next
    }
  })
})

describe("through a client node", () => {
  let leader: ServerSender
  let behind: ServerSender
  let revision: number
  beforeEach(async () => {
    revision = await fallBehind()
    leader = senderTo(all.servers[0]!)
    behind = senderTo(follower)
  })

  function senderTo({ store }: ScriptedServer): ServerSender {
    const app = createApp({ ...api.nodeApi, node: Object.assign(Object.create(api.node), { store }) }, PLAIN_APP)
    return { connection: {}, send: (question, signal) => answerForwarded(app, question, { client: "c", signal }) }
  }

  async function read(reads: MonotonicReads, server: ServerSender, form = "key"): Promise<string> {
    const question =
      form === "key"
        ? { method: "GET", target: "/v1/kv/k?raw&stale", body: new Uint8Array() }
        : { method: "PUT", target: "/v1/txn?stale", body: Buffer.from('[{"KV":{"Verb":"get","Key":"k"}}]') }
    const { body } = await reads.forward(
      server,
      { ...question, headers: [] },
      { index: 0 },
      new AbortController().signal,
    )
    return new Response(body as BodyInit).text()
  }

  test.each(["key", "transaction"])(
    "a stale read of a %s is not followed by an older one of another server",
    async (form) => {
      const reads = new MonotonicReads()
      await read(reads, leader, form)
      expect(await read(reads, behind)).toBe("new")
      const { barriers } = follower.member
      await read(reads, behind)
      expect(follower.member.barriers).toBe(barriers)
    },
  )

  test("the first stale read after a restart is current", async () => {
    expect(await read(new MonotonicReads(), behind)).toBe("new")
  })

  test("without a leader, only a server that is not behind answers", async () => {
    const reads = new MonotonicReads()
    await read(reads, leader)
    lead(null)
    expect(await read(reads, behind).catch(({ code }) => code)).toBe("no_leader")
    expect(await read(reads, senderTo(all.servers[0]!))).toBe("new")
    expect(await read(new MonotonicReads(), leader)).toBe("new")
  })

  test("after the history was replaced, the leader's lower index counts", async () => {
    const reads = new MonotonicReads()
    const headers: [string, string][] = [["x-consul-index", String(revision + 1000)]]
    const former: ServerSender = {
      connection: {},
      send: async (...call) => ({ ...(await leader.send(...call)), headers }),
    }
    await read(reads, former)
    expect(await read(reads, behind)).toBe("new")
    lead(null)
    expect(await read(reads, behind)).toBe("new")
  })
})

describe("without a leader", () => {
  test("a stale read with an index that the server has not reached fails", async () => {
    const revision = await fallBehind()
    lead(null)
    for (const path of READS) {
      const answer = await ask(and(path, `stale&index=${revision}&wait=1ms`))
      expect([path, answer.status, await answer.text()]).toEqual([path, 500, "No cluster leader"])
    }
  })

  test("without a leader, stale reads work and all others fail as in Consul", async () => {
    await put("/v1/kv/k")
    lead(null)
    for (const path of READS) {
      expect([path, await shown(ask(and(path, "stale")))]).toEqual([path, "200 false 7"])
      for (const query of ["x", "consistent"]) {
        const answer = await ask(and(path, query))
        expect([path, query, answer.status, await answer.text()]).toEqual([path, query, 500, "No cluster leader"])
      }
    }
    const writes = [put("/v1/kv/k"), ask("/v1/kv/k", { method: "DELETE" }), put("/v1/session/create", "{}")]
    for (const answer of await Promise.all(writes))
      expect([answer.status, await answer.text()]).toEqual([500, "No cluster leader"])
  })
})
