/** Consul's API with tenants, where one request is not enough: waits, races, locks, snapshots and the audit. */
import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test"
import { createApp } from "../../src/api/app.ts"
import { catalogLookup } from "../../src/api/consul/catalog/lookup.ts"
import { answerForwarded } from "../../src/api/forward.ts"
import { kvKey } from "../../src/model/store/keys.ts"
import { waitingFor } from "./api-kv.ts"
import { type Owner, World } from "./api-tenants-world.ts"
import { PLAIN_APP } from "./app-options.ts"

let world: World
let ofDefault: Owner
let acme: Owner
let beta: Owner
let token: string
beforeEach(async () => {
  world = await World.open({ audit: "all" })
  ;[ofDefault, acme, beta] = world.owners as [Owner, Owner, Owner]
  token = await world.token({ access: "write", tenant: "acme" })
})
afterEach(() => world.fixture.close())

const get = (as: string, path: string) => world.send(as, { target: `/v1/${path}` })
const put = (as: string, path: string, body?: unknown) => world.send(as, { method: "PUT", target: `/v1/${path}`, body })
const remove = (path: string) => world.send("socket", { method: "DELETE", target: `/v1/kv/${path}` })
const newSession = async (as: string, body = {}) =>
  JSON.parse((await put(as, "session/create", body)).text).ID as string

test("for a tenant, what others have is answered as what nobody has, with the same index", async () => {
  await put("socket", "kv/later")
  for (const [path, foreign, missing] of [
    ...["kv/%", "kv/%?recurse", "kv/%?keys"].flatMap((path) => [
      [path, beta.key, "tenants/gamma/a"],
      [path, beta.record, beta.record.replace(/[0-9a-f]{64}/, "0")],
      [path, "tenants/b", "tenants/g"],
      [path, ofDefault.key, "other"],
    ]),
    ["health/service/%", beta.name, "none"],
    ["health/service/%", ofDefault.name, "none"],
    ["catalog/node/%", ofDefault.name, "none"],
  ] as [string, string, string][])
    expect(await get(token, path.replace("%", foreign)), foreign).toEqual(await get(token, path.replace("%", missing)))
  expect((await get("", "kv/tenants/b?keys")).index).toBe((await get("", "kv/tenants/g?keys")).index)
})

test("without its token, a tenant's key is refused, not missing; other folders below tenants/ are open", async () => {
  for (const as of ["", "a-token-of-consul", `ovl1.${token.slice(5)}`]) {
    expect((await get(as, `kv/${acme.key}`)).status).toBe(403)
    expect((await put(as, "kv/tenants/gamma/a")).text).toBe("true")
  }
  expect((await get("", "kv/tenants/?keys&separator=/")).text).toBe('["tenants/gamma/"]')
  expect((await get(`${token.slice(0, -4)}AAAA`, `kv/${ofDefault.key}`)).status).toBe(403)
})

test("a tenant that writes elsewhere is told its folder", async () => {
  expect((await put(token, "kv/tenants/ACME/a")).text).toEndWith(`its keys are below ${acme.folder}`)
})

test("the quota of keys holds for every writer and kind of write, and the tenant's view has the usage", async () => {
  const { client } = world.fixture
  const kvBytes = acme.key.length + acme.secret.length
  const usage = { networks: 1, endpoints: 1, services: 1, rules: 0, keys: 1, kvBytes, sessions: 1 }
  expect(await client.updateTenant("acme", { maxKvBytes: 100 })).toMatchObject({ ...usage, maxKvBytes: 100 })
  const key = `${acme.folder}large`
  const value = "v".repeat(60)
  const refusal = `tenant acme: its quota of keys is 100 bytes, of which ${kvBytes} are in use`
  for (const as of [token, "socket"])
    for (const query of ["", "?cas=0", `?acquire=${acme.session}`])
      expect(await put(as, `kv/${key}${query}`, value)).toMatchObject({ status: 409, text: refusal })
  const { status, text } = await put(token, "txn", [{ KV: { Verb: "set", Key: key, Value: btoa(value) } }])
  expect([status, JSON.parse(text).Errors]).toEqual([409, [{ OpIndex: 0, What: refusal }]])
  await expect(client.kv.put({ key, value: Buffer.from(value), flags: 0n })).rejects.toMatchObject({
    code: "quota_exceeded",
    message: expect.stringContaining(refusal),
  })
  for (const other of [beta.folder, "tenants/Acme/"])
    expect((await put("socket", `kv/${other}large`, value)).text).toBe("true")
  await remove(acme.key)
  expect((await put(token, `kv/${key}`, value)).text).toBe("true")
})

test("only a valid token for the API allows a foreign Host", async () => {
  const status = async (as: string, query = "") =>
    (await world.send(as, { target: `/v1/kv/${query}` }, { Host: "ovl.example.org" })).status
  expect(await status(token, acme.key)).toBe(200)
  for (const as of ["", "ovl2.forged"]) expect(await status(as, ofDefault.key)).toBe(403)
  expect(await status(token, `${ofDefault.key}?token=other`)).toBe(403)
})

test("a page seeks past the keys of others", async () => {
  const { store } = world.fixture
  const value = new Uint8Array()
  const keys = Array.from({ length: 2_000 }, (_, number) => kvKey(`${beta.folder}${number}`))
  await store.transact({ operations: keys.map((key) => ({ op: "put", key, value })) })
  await put("", "kv/u")
  const range = spyOn(store, "range")
  const { text } = await get("", `kv/?recurse&limit=1&after=${ofDefault.folder.slice(0, 2)}n`)
  expect(text).toContain(ofDefault.key)
  const read = range.mock.results.flatMap(({ value }) => (value as ReturnType<typeof store.range>).entries)
  expect(read.filter(({ key }) => key.startsWith(kvKey("tenants/")))).toEqual([])
})

describe("a blocking query", () => {
  test.each([
    ["kv/?recurse", "kv/tenants/beta/new", "kv/tenants/acme/new", true],
    ["kv/tenants/?keys", "kv/tenants/beta/new", "kv/tenants/gamma/new", false],
    ["session/list?", "session/create?tenant=beta", "session/create?tenant=acme", true],
    ["session/list?", "session/create", "session/create?tenant=default", false],
  ])("of %s outlasts a change by %s, and ends with %s", async (path, foreign, own, hasToken) => {
    const as = hasToken ? token : ""
    const before = await get(as, path)
    const waiting = get(as, `${path}&index=${before.index}`)
    await waitingFor(world.fixture, 1)
    await put("socket", foreign)
    await put("socket", own)
    expect((await waiting).text.length).toBeGreaterThan(before.text.length)
  })

  test("tells the changes apart that came before it", async () => {
    const { index } = await get(token, "kv/?keys")
    await put("socket", `kv/${beta.key}`)
    const waiting = get(token, `kv/?keys&index=${index}`)
    await waitingFor(world.fixture, 1)
    await remove(acme.key)
    expect((await waiting).text).not.toContain(acme.key)
    expect((await get(token, `kv/?keys&index=${index}`)).text).toBe(JSON.stringify([acme.record]))
  })

  test("shares no answer with one of another tenant", async () => {
    const { index } = await get("socket", "kv/?keys")
    const waiting = Promise.all(["socket", "", token].map((as) => get(as, `kv/?keys&index=${index}`)))
    await waitingFor(world.fixture, 3)
    await put(
      "socket",
      "txn",
      [acme, ofDefault].map(({ key }) => ({ KV: { Verb: "set", Key: key } })),
    )
    expect((await waiting).map(({ text }) => JSON.parse(text).length)).toEqual([6, 2, 2])
  })

  test("is refused when its key becomes a tenant's meanwhile", async () => {
    const waiting = get("", `kv/tenants/gamma/a?index=${(await get("", "kv/none")).index}`)
    await waitingFor(world.fixture, 1)
    await world.fixture.node.cluster.createTenant({ name: "gamma" })
    await put("socket", "kv/tenants/gamma/a")
    expect((await waiting).status).toBe(403)
  })
})

test.each([
  ["PUT", "kv/tenants/gamma/a", 403],
  ["DELETE", "kv/?recurse", 200],
])("%s %s leaves the keys of a tenant that is created just before its commit", async (method, path, status) => {
  const { store, node } = world.fixture
  const key = kvKey("tenants/gamma/a")
  const kv = store.kv.bind(store)
  spyOn(store, "kv").mockImplementationOnce(async (verbs, options) => {
    await node.cluster.createTenant({ name: "gamma" })
    await store.transact({ operations: [{ op: "put", key, value: Buffer.from("own") }] })
    return kv(verbs, options)
  })
  expect((await world.send("", { method, target: `/v1/${path}` })).status).toBe(status)
  expect(Buffer.from(store.get(key)!.value).toString()).toBe("own")
})

test("a failed operation keeps its index where a tree stands for several", async () => {
  const operations = [{ KV: { Verb: "get-tree", Key: "swarm/" } }, { KV: { Verb: "get", Key: `${acme.key}2` } }]
  await world.fixture.node.cluster.createNetwork({ name: "second", tenant: "acme" })
  expect(JSON.parse((await put(token, "txn", operations)).text).Errors).toMatchObject([{ OpIndex: 1 }])
})

test("nobody outside a tenant can end a session that holds its keys", async () => {
  const lock = (as: string, session: string) => put(as, `kv/${acme.key}2?acquire=${session}`)
  expect((await lock("socket", ofDefault.session)).status).toBe(403)
  expect((await lock("socket", await newSession("socket", { Checks: [ofDefault.name] }))).status).toBe(403)
  expect(await lock(token, beta.session)).toMatchObject({ status: 500, text: `invalid session "${beta.session}"` })
  expect((await put(token, "session/create", { Checks: [ofDefault.name] })).status).toBe(403)
  expect((await put(token, "session/create", { Node: ofDefault.name })).text).toBe("Missing node registration")
  const ofAll = await newSession("socket", { Behavior: "delete" })
  expect((await lock("socket", ofAll)).text).toBe("true")
  await put("", `session/destroy/${ofAll}`)
  expect((await get(token, `kv/${acme.key}2`)).text).toContain(ofAll)
})

test("a new tenant gets no session of a former one of its name", async () => {
  const { cluster, waitForRevision } = world.fixture.node
  await waitForRevision((await cluster.createTenant({ name: "gamma" })).revision)
  const { ID } = JSON.parse((await put("socket", "session/create?tenant=gamma")).text)
  await cluster.removeTenant({ name: "Gamma" })
  expect((await get("socket", `session/info/${ID}`)).text).toBe("[]")
})

test("a restore gives no key to another owner", async () => {
  const { cluster } = world.fixture.node
  const restore = (bytes: Uint8Array) => put("socket", "snapshot", bytes)
  await put("", "kv/tenants/gamma/a")
  const early = (await get("socket", "snapshot")).bytes
  await remove("tenants/gamma/a")
  const empty = (await get("socket", "snapshot")).bytes
  await cluster.createTenant({ name: "gamma" })
  expect(await restore(early)).toMatchObject({ status: 409, text: expect.stringContaining("those of gamma") })
  await put("socket", "kv/tenants/gamma/b")
  const late = (await get("socket", "snapshot")).bytes
  expect((await restore(empty)).status).toBe(200)
  await cluster.removeTenant({ name: "gamma" })
  expect(await restore(late)).toMatchObject({ status: 409, text: expect.stringContaining("ovl tenant create gamma") })
  expect((await get("", "kv/tenants/gamma/?keys")).status).toBe(404)
  await cluster.createTenant({ name: "gamma" })
  expect((await restore(late)).status).toBe(200)
  expect(JSON.parse((await get(token, "session/list")).text)).toMatchObject([{ ID: acme.session }])
})

test("a node that names no tenants, and DNS, get those of default", async () => {
  const app = createApp(world.fixture.nodeApi, PLAIN_APP)
  const status = async (path: string) => {
    const question = { method: "GET", target: `/v1/${path}`, headers: [], body: new Uint8Array() }
    return (await answerForwarded(app, question, { client: "old", signal: new AbortController().signal })).status
  }
  const paths = [`kv/${ofDefault.key}`, `kv/${acme.key}`, "snapshot"]
  expect(await Promise.all(paths.map(status))).toEqual([200, 403, 403])
  const { instances } = catalogLookup(app, "swarm-01")
  expect([(await instances(ofDefault.name)).length, (await instances(acme.name)).length]).toEqual([2, 0])
})

test("the audit names token and tenant", async () => {
  const { lines } = world.fixture.audit
  lines.length = 0
  await put(token, "session/create")
  await put("", `kv/${beta.key}`)
  await put("", "kv/tenants/BETA/a")
  expect(lines.map(({ who, tenant, error }) => [who, tenant, error])).toEqual([
    [`token/${token.split(".")[2]}`, "acme", undefined],
    ["nobody", "beta", "http_403"],
    ["nobody", undefined, undefined],
  ])
})
