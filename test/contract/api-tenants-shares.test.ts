/** One tenant uses all that it can get of a daemon's API. Others are still served. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { diagnosis } from "../../src/agent/observations/cause-search.ts"
import { BlockingQueries } from "../../src/api/consul/blocking-queries.ts"
import { NO_READ_OPTIONS } from "../../src/api/consul/read-options.ts"
import { ROUTES } from "../../src/api/routes/table.ts"
import { ADMINISTRATORS } from "../../src/base/shares.ts"
import { writeRecord } from "../../src/cluster/records.ts"
import type { ObservationView } from "../../src/model/nodes/observation.ts"
import { attributeCauses } from "../../src/model/nodes/problem-causes.ts"
import type { KvVerb } from "../../src/store/store.ts"
import { until } from "../support/wait.ts"
import { openRequest, SELF } from "./api-fixture.ts"
import { World } from "./api-tenants-world.ts"
import type { Problem } from "../../src/model/problem.ts"

let world: World
let acme: string
let beta: string
beforeEach(async () => {
  world = await World.open({ audit: "all" })
  acme = await world.token({ access: "write", tenant: "acme" })
  beta = await world.token({ access: "write", tenant: "beta" })
})
afterEach(() => world.fixture.close())

/** A listing of about four pieces. */
async function fill(folder: string): Promise<void> {
  const value = new Uint8Array(8_192)
  const verbs = Array.from(
    { length: 100 },
    (_, n): KvVerb => ({ verb: "set", key: `kv/${folder}${n}`, value, flags: 0n }),
  )
  await world.fixture.store.kv(verbs)
}

test("another tenant is answered before most watchers of a long listing are", async () => {
  const { store, url } = world.fixture
  const watchers = 60
  await fill("tenants/acme/app/")
  const target = `/v1/kv/tenants/acme/app/?recurse&index=${store.revision}&token=${acme}`
  // Different limits keep them from sharing an answer.
  const open = await Promise.all(
    Array.from({ length: watchers }, (_, n) => openRequest(url, `${target}&limit=${200 + n}`)),
  )
  await until(() => world.fixture.waiters === watchers, "all wait")
  let begun = 0
  const range = store.range.bind(store)
  store.range = (prefix, options) => {
    if (prefix.startsWith("kv/tenants/acme/") && options?.after === undefined) begun++
    return range(prefix, options)
  }
  await store.kv([{ verb: "delete", key: "kv/tenants/acme/app/0" }])
  expect((await world.send(beta, { target: "/v1/kv/tenants/beta/?recurse" })).status).toBe(200)
  expect(begun).toBeLessThan(watchers / 2)
  for (const { answer, close } of open) {
    expect(await answer).toStartWith("HTTP/1.1 200")
    close()
  }
})

test("a tenant's views of the store leave room for other listings and for a snapshot", async () => {
  const { store } = world.fixture
  for (const tenant of ["acme", "beta"]) await fill(`tenants/${tenant}/`)
  for (let n = 0; n < 64; n++) store.view("acme")
  const status = async (as: string, target: string) => (await world.send(as, { target })).status
  expect(await status(acme, "/v1/kv/tenants/acme/?recurse")).toBe(500)
  expect([await status(beta, "/v1/kv/tenants/beta/?recurse"), await status("socket", "/v1/snapshot")]).toEqual([
    200, 200,
  ])
})

test("a tenant's blocking queries leave room for those of others", () => {
  const queries = new BlockingQueries()
  const { store } = world.fixture
  const stop = new AbortController()
  const options = { ...NO_READ_OPTIONS, index: 1n }
  const wait = (share: string, target: { key: string }[]) =>
    void queries.wait(store, { target, options, index: () => 1, signal: stop.signal, share })
  wait(
    "acme",
    Array.from({ length: 100_000 }, (_, n) => ({ key: `k${n}` })),
  )
  expect(() => wait("acme", [{ key: "a" }])).toThrow("waiting already")
  for (const share of ["beta", ADMINISTRATORS]) wait(share, [{ key: "a" }])
  expect(queries.size).toBe(3)
  stop.abort()
})

test("a tenant's large writes wait in front of the store, and those of others pass them", async () => {
  const { store } = world.fixture
  const kv = store.kv.bind(store)
  const disk = Promise.withResolvers<void>()
  let stalled = 0
  store.kv = async (verbs, options) => {
    if (verbs[0]!.key.startsWith("kv/tenants/acme/")) {
      stalled++
      await disk.promise
    }
    return kv(verbs, options)
  }
  const put = (as: string, key: string) =>
    world.send(as, { method: "PUT", target: `/v1/kv/tenants/${key}`, body: new Uint8Array(500_000) })
  const writes = Array.from({ length: 48 }, (_, n) => put(acme, `acme/${n}`))
  await until(() => stalled >= 32, "16 MiB are under way")
  expect([(await put(beta, "beta/a")).text, stalled]).toEqual(["true", 32])
  disk.resolve()
  expect(new Set((await Promise.all(writes)).map(({ text }) => text))).toEqual(new Set(["true"]))
})

test("a burst of one tenant's events does not disconnect an administrator who follows them", async () => {
  const { client, node } = world.fixture
  const events = client.events()
  const first = events.next()
  await until(() => node.listeners === 1, "it follows")
  const event = { time: new Date().toISOString(), node: "n", type: "endpoint_up", tenant: "acme", fields: {} }
  for (let n = 0; n < 3_000; n++) node.emit({ ...event, message: String(n) })
  let last = await first
  while (!last.done && last.value.message !== "2999") last = await events.next()
  expect(last.done).toBe(false)
  await events.return(undefined)
})

test("a tenant's requests that are rejected count as refusals in the audit, and an administrator's do not", async () => {
  const { lines } = world.fixture.audit
  const recorded = async (as: string) => {
    lines.length = 0
    for (let n = 0; n < 20; n++) await world.send(as, { method: "DELETE", target: "/api/v1/networks/none" })
    return lines.length
  }
  expect([await recorded(acme), await recorded("socket")]).toEqual([5, 20])
})

test("a token that is typed as a name or a key is neither in the audit nor in an event", async () => {
  const { audit, node } = world.fixture
  const secret = beta.slice(-32)
  const changes = ROUTES.filter(({ change, path }) => change && path.includes(":"))
  for (const typed of [beta, secret]) {
    for (const { method, path } of changes) await world.send("socket", { method, target: path.replace(/:\w+/g, typed) })
    await world.send("socket", { method: "PUT", target: `/v1/kv/a%2F${typed}` })
    node.emit({ time: new Date().toISOString(), node: "n", type: "endpoint_up", message: typed, fields: { a: typed } })
  }
  const { text } = await world.send("socket", { target: "/api/v1/events?follow=false" })
  expect(audit.lines.length).toBeGreaterThan(2 * changes.length)
  expect([text.includes("[secret]"), (JSON.stringify(audit.lines) + text).includes(secret)]).toEqual([true, false])
})

test("a monitor without a token and an administrator see the errors that the token of another tenant is spared", async () => {
  const { node, nodeApi, store } = world.fixture
  const healthy = await nodeApi.health.status()
  const healthWith = async (about: Partial<Problem>, as = "") => {
    const problem: Problem = { code: "path_blocked", message: "", hint: "", level: "error", ...about }
    nodeApi.health.status = async () => ({ ...healthy, problems: [problem] })
    return (await world.send(as, { target: "/healthz" })).status
  }
  // Without the published port, no tenant has frames on the path to it.
  await world.send("socket", { method: "DELETE", target: "/api/v1/services/name-of-default" })
  const peer = "far"
  const far = { ...node.clusterState.nodes.get(SELF)!, id: "f".repeat(64), name: peer }
  await node.waitForRevision((await store.transact({ operations: writeRecord("nodes", far) })).revision)
  expect([await healthWith({ peer }), await healthWith({ peer }, beta)]).toEqual([503, 200])
  const { problems } = JSON.parse((await world.send("socket", { target: "/api/v1/status?tenant=beta" })).text)
  expect(problems).toMatchObject([{ code: "path_blocked" }])
  expect([await healthWith({ tenant: "acme" }), await healthWith({ tenant: "acme" }, beta)]).toEqual([503, 200])
  expect(JSON.parse((await world.send("socket", { target: "/api/v1/status?tenant=beta" })).text).health).toBe(
    "degraded",
  )
  await world.limit(["acme"])
  await until(() => node.clusterState.nodes.get(SELF)?.tenants !== undefined, "the node is limited")
  expect(await healthWith({ tenant: "acme" })).toBe(503)
  // All paths of a limited node are its tenants', also one to another limited node.
  const limitedFar = writeRecord("nodes", { ...far, tenants: ["acme"] })
  await node.waitForRevision((await store.transact({ operations: limitedFar })).revision)
  expect(await healthWith({ peer })).toBe(503)
})

test("only an administrator sees the cause of a tenant's problem", async () => {
  const { health } = world.fixture.nodeApi
  const cause = { text: "a rule in table site drops it", hint: "nft list table site" }
  const texts = diagnosis("port 9001 is not forwarded", cause, "")
  const problems: Problem[] = [{ code: "port_not_forwarded", level: "error", tenant: "acme", ...texts }]
  const status = { ...(await health.status()), problems }
  health.status = async () => status
  const shownTo = async (as: string) => (await world.send(as, { target: "/api/v1/status?tenant=acme" })).text
  expect(await shownTo("socket")).toContain(cause.text)
  expect(await shownTo(acme)).toContain("port 9001 is not forwarded")
  expect(await shownTo(acme)).not.toContain("table site")
})

test.each(["/api/v1/status", "/healthz", "/metrics"])(
  "%s shows a tenant no shortage's text or remedy",
  async (target) => {
    const { health } = world.fixture.nodeApi
    const problems = attributeCauses([
      { code: "memory_low", level: "warning", message: "host-fact", hint: "host-remedy", cause: { id: "host-id" } },
      { code: "names_not_served", level: "error", tenant: "acme", message: "no DNS", hint: "wait" },
    ])
    const status = { ...(await health.status()), problems }
    health.status = async () => status
    expect(problems[1]?.hint).toContain("host-remedy")
    const { text } = await world.send(acme, { target })
    expect(text).toContain("names_not_served")
    expect(text).not.toMatch(/host-(fact|remedy|id)/)
  },
)

test("only an administrator's status searches for causes", async () => {
  const { health } = world.fixture.nodeApi
  const healthy = await health.status()
  const searched: boolean[] = []
  health.status = async (options) => {
    searched.push(options?.withCauses ?? false)
    return healthy
  }
  for (const target of ["/api/v1/status", "/healthz", "/metrics"]) await world.send("socket", { target })
  await world.send(acme, { target: "/api/v1/status" })
  expect(searched).toEqual([true, false, false, false])
})

test("status and metrics show a tenant only the observations of its own objects", async () => {
  const { nodeApi } = world.fixture
  const healthy = await nodeApi.health.status()
  const seen = { observedAt: "2027-01-01T00:00:00.000Z", detail: "" }
  const observations: ObservationView[] = [
    { ...seen, function: "egress", subject: "IPv4", state: "failing" },
    { ...seen, function: "port", subject: "81/tcp", tenant: "acme", state: "working" },
    { ...seen, function: "port", subject: "82/tcp", tenant: "beta", state: "not_observed", observedAt: null },
  ]
  nodeApi.health.status = async () => ({ ...healthy, observations })
  const linesOf = async (token: string, pattern: RegExp) =>
    (await world.send(token, { target: "/metrics" })).text.match(pattern)
  const statusOfAcme = JSON.parse((await world.send(acme, { target: "/api/v1/status" })).text)
  expect(statusOfAcme.observations).toEqual([observations[1]])
  expect(await linesOf(beta, /^ovl_function_.*/gm)).toEqual([
    'ovl_function_state{function="port",subject="82/tcp",tenant="beta",state="working"} 0',
    'ovl_function_state{function="port",subject="82/tcp",tenant="beta",state="failing"} 0',
    'ovl_function_state{function="port",subject="82/tcp",tenant="beta",state="not_observed"} 1',
  ])
  expect(await linesOf("", /^ovl_function_.* [1-9]\d*$/gm)).toEqual([
    'ovl_function_state{function="egress",subject="IPv4",state="failing"} 1',
    'ovl_function_observed_timestamp_seconds{function="egress",subject="IPv4"} 1798761600',
  ])
})

test.each([
  ["/api/v1/networks", { name: "new" }],
  ["/api/v1/apply", { networks: { new: {} } }],
])("POST %s asks for the hosts' addresses within the tenant's share", async (target, body) => {
  using refresh = spyOn(world.fixture.node.hostRanges, "refresh")
  await world.send(acme, { method: "POST", target, body })
  expect(refresh.mock.calls).toEqual([[{ tenant: "acme", share: "acme" }]])
})
