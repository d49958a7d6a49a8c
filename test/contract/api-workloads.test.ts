/** What a workload gets of Consul's API at its network's gateway, on a server and through a client. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "bun:test"
import { NETWORK_SESSIONS_MAX } from "../../src/api/consul/session/endpoints.ts"
import { CONSUL_ENDPOINTS } from "../../src/api/consul/table.ts"
import { ROUTES } from "../../src/api/routes/table.ts"
import type { NetworkSpec, NetworkUpdate } from "../../src/model/networks/network.ts"
import { kvKey } from "../../src/model/store/keys.ts"
import { until } from "../support/wait.ts"
import { type Fixture, openFixture, SELF } from "./api-fixture.ts"
import { World } from "./api-tenants-world.ts"
import { endpointSpec } from "./cluster-harness.ts"

let networks = 0

/** Creates a network with `--consul write`, and returns the means to call as one of its workloads. */
async function openNetwork({ node, app }: Fixture, spec: Partial<NetworkSpec>) {
  const name = `net${networks++}`
  const { network, revision } = await node.cluster.createNetwork({ name, consul: "write", ...spec })
  await node.waitForRevision(revision)
  const send = async (line: string, body?: BodyInit, headers: Record<string, string> = {}) => {
    const [method, target = ""] = line.split(" ")
    const listener = { kind: "gateway", networkId: network.id, workload: "app" } as const
    const bindings = { listener, target, remote: () => "10.0.0.2:40000", disableIdleTimeout() {} }
    const response = await app.fetch(new Request("http://gateway/", { method, body, headers }), bindings)
    return { status: response.status, text: await response.text() }
  }
  return {
    id: network.id,
    prefix: `${spec.tenant === "acme" ? "tenants/acme/" : ""}networks/${name}/`,
    send,
    txn: (...verbs: object[]) => send("PUT /v1/txn", JSON.stringify(verbs.map((KV) => ({ KV })))),
    session: async (): Promise<string> => JSON.parse((await send("PUT /v1/session/create")).text).ID,
    update: async (update: NetworkUpdate) =>
      node.waitForRevision((await node.cluster.updateNetwork({ id: network.id, ...update })).revision),
    /** Returns the requests whose status is not 403. */
    async admitted(lines: string[], headers?: Record<string, string>) {
      const answers = await Promise.all(lines.map((line) => send(line, undefined, headers)))
      return lines.filter((_, at) => answers[at]!.status !== 403)
    },
  }
}

describe.each([
  ["server", "default"],
  ["client", "default"],
  ["client", "acme"],
] as const)("a workload on a %s, in the tenant %s", (role, tenant) => {
  let fixture: Fixture
  let red: Awaited<ReturnType<typeof openNetwork>>
  beforeAll(async () => {
    fixture = await openFixture({ role, audit: "all" })
    if (tenant === "acme") await fixture.node.cluster.createTenant({ name: tenant })
  })
  beforeEach(async () => {
    red = await openNetwork(fixture, { tenant })
  })
  afterAll(() => fixture.close())

  const put = (key: string) =>
    fixture.store.kv([{ verb: "set", key: kvKey(key), value: Buffer.from("secret"), flags: 0n }])
  const foreignKeys = () => {
    const folder = red.prefix.slice(0, -1)
    return ["a", "networks/", "tenants/acme/a", "tenants/beta/a", "swarm/docker/network/", folder, `${folder}x/a`]
  }

  test("fills its prefix up to 64 MiB, whatever another network has", async () => {
    const value = new Uint8Array(2 ** 19)
    const keys = Array.from({ length: 126 }, (_, n) => kvKey(`${red.prefix}old/${n}`))
    for (const key of keys) await fixture.store.kv([{ verb: "set", key, value, flags: 0n }])
    const write = async ({ send, prefix }: typeof red, name: string) =>
      (await send(`PUT /v1/kv/${prefix}${name}`, value)).status
    const statuses = {
      last: await write(red, "a"),
      beyond: await write(red, "b"),
      replaced: await write(red, "a"),
      otherNetwork: await write(await openNetwork(fixture, { tenant }), "a"),
      deleted: (await red.send(`DELETE /v1/kv/${red.prefix}old/?recurse`)).status,
      afterDeletion: await write(red, "b"),
    }
    expect(statuses).toEqual({
      last: 200,
      beyond: 409,
      replaced: 200,
      otherNetwork: 200,
      deleted: 200,
      afterDeletion: 200,
    })
  })

  test("locks and lists the keys below its prefix, and the audit names it", async () => {
    const session = await red.session()
    expect((await red.send(`PUT /v1/kv/${red.prefix}a?acquire=${session}`, "1")).text).toBe("true")
    const listed = JSON.parse((await red.send(`GET /v1/kv/${red.prefix}?recurse`)).text)
    expect(listed).toMatchObject([{ Key: `${red.prefix}a`, Session: session }])
    expect(fixture.audit.lines.at(-1)).toMatchObject({ who: "workload/app", what: "kv put" })
  })

  test("is refused every other key, whatever credentials it sends", async () => {
    const lines = foreignKeys().flatMap((key) => ["GET", "PUT", "DELETE"].map((method) => `${method} /v1/kv/${key}`))
    const trees = [...lines, "GET /v1/kv/", "DELETE /v1/kv/"].map((line) => `${line}?recurse`)
    for (const authorization of ["", `Bearer ${fixture.tokens.server}`, "Ovl-Tenants=*"])
      expect(await red.admitted([...lines, ...trees, "GET /v1/kv/?keys"], { authorization })).toEqual([])
  })

  test("is refused a whole transaction that has another key", async () => {
    const own = { Verb: "set", Key: `${red.prefix}a` }
    for (const Verb of ["get", "get-tree", "check-not-exists", "check-index", "set", "cas", "delete", "delete-tree"])
      for (const Key of foreignKeys().filter((key) => Verb.startsWith("get") || !key.startsWith("swarm/")))
        expect({ Verb, Key, ...(await red.txn(own, { Verb, Key })) }).toMatchObject({ status: 403 })
    expect(fixture.store.get(kvKey(own.Key))).toBeUndefined()
    expect((await red.txn(own)).status).toBe(200)
  })

  test("gets no route of ovl, and nothing that registers or operates", async () => {
    const consul = CONSUL_ENDPOINTS.flatMap(({ methods, path }) => methods.map((method) => `${method} ${path}`))
    const usable = /\/v1\/(kv|txn|session)|^GET \/v1\/(status\/|agent\/self|catalog\/.|health\/.)/
    const lines = [
      ...consul.filter((line) => !usable.test(line)),
      ...ROUTES.map((each) => `${each.method} ${each.path}`),
    ]
    expect(await red.admitted([...lines, "GET /ui/"], { "X-Consul-Token": fixture.tokens.server })).toEqual([])
  })

  test("is refused what a web page sends", async () => {
    expect(await red.admitted(["GET /v1/agent/self"], { Host: "site.example" })).toEqual([])
    expect(await red.admitted(["GET /v1/agent/self"], { Origin: "http://site.example" })).toEqual([])
  })

  test("neither sees nor uses the session of another network with the same prefix", async () => {
    const green = await openNetwork(fixture, { tenant, consulPrefix: red.prefix })
    const own = await red.session()
    const other = await green.session()
    await green.send(`PUT /v1/kv/${red.prefix}held?acquire=${other}`)
    await red.send(`PUT /v1/session/destroy/${other}`)
    expect({
      listed: JSON.parse((await red.send("GET /v1/session/list")).text),
      info: (await red.send(`GET /v1/session/info/${other}`)).text,
      renew: (await red.send(`PUT /v1/session/renew/${other}`)).status,
      acquire: (await red.send(`PUT /v1/kv/${red.prefix}free?acquire=${other}`)).status,
      release: (await red.send(`PUT /v1/kv/${red.prefix}held?release=${other}`)).status,
      holder: fixture.store.get(kvKey(`${red.prefix}held`))?.lease,
    }).toMatchObject({ listed: [{ ID: own }], info: "[]", renew: 404, acquire: 500, release: 403, holder: other })
  })

  test("only reads with --consul read", async () => {
    const Key = `${red.prefix}a`
    const session = await red.session()
    await put(Key)
    await red.update({ consul: "read" })
    const sessions = ["create", `renew/${session}`, `destroy/${session}`].map((path) => `PUT /v1/session/${path}`)
    expect({
      admitted: await red.admitted([`GET /v1/kv/${Key}`, `PUT /v1/kv/${Key}`, `DELETE /v1/kv/${Key}`, ...sessions]),
      get: (await red.txn({ Verb: "get", Key })).status,
      set: (await red.txn({ Verb: "set", Key })).status,
    }).toEqual({ admitted: [`GET /v1/kv/${Key}`], get: 200, set: 403 })
  })

  test.each<NetworkUpdate>([{ consul: "off" }, { consulPrefix: "other" }])(
    "gets no value for a query that has waited over %j",
    async (update) => {
      await put(`${red.prefix}first`)
      const waiting = red.send(`GET /v1/kv/${red.prefix}?recurse&index=${fixture.store.revision}`)
      await until(() => fixture.waiters === 1, "the query waits")
      await red.update(update)
      await put(`${red.prefix}second`)
      expect((await waiting).status).toBe(403)
    },
  )

  test("cannot finish an upload after --consul read", async () => {
    const { readable, writable } = new TransformStream()
    const uploading = red.send(`PUT /v1/kv/${red.prefix}a`, readable)
    await red.update({ consul: "read" })
    await writable.close()
    expect((await uploading).status).toBe(403)
  })

  test("loses its sessions with its network", async () => {
    const session = await red.session()
    await fixture.node.cluster.removeNetwork({ id: red.id, force: false })
    await until(() => fixture.store.session(session) === undefined, "the session ends")
  })
})

describe("among several tenants", () => {
  let world: World
  beforeAll(async () => {
    world = await World.open({ role: "client" })
  })
  afterAll(() => world.fixture.close())

  test("a tenant's workload is shown the containers of --proxy-labels only on its own networks", async () => {
    const fixture = await openFixture({ version: "0.6.0" })
    try {
      const { cluster } = fixture.node
      await cluster.createTenant({ name: "acme" })
      const both = [await openNetwork(fixture, { tenant: "acme" }), await openNetwork(fixture, { tenant: "acme" })]
      for (const [at, { id }] of both.entries()) {
        const listed = { labels: { "traefik.enable": "true" }, proxy: { name: `site${at}`, port: 80 } }
        await cluster.createEndpoints([endpointSpec(id, SELF, `site${at}`, { netns: `/site${at}`, ...listed })])
      }
      const { text } = await both[0]!.send("GET /v1/catalog/services")
      expect(Object.keys(JSON.parse(text))).toEqual(["consul", "site0"])
    } finally {
      await fixture.close()
    }
  })

  test("a workload reads only its tenant's catalog", async () => {
    const { send } = await openNetwork(world.fixture, { tenant: "acme" })
    expect(Object.keys(JSON.parse((await send("GET /v1/catalog/services")).text))).toEqual(["consul", "name-of-acme"])
    expect((await send("GET /v1/catalog/services?tenant=beta")).status).toBe(404)
  })

  test("a workload of default is shown the members on its own network, not those of a namesake", async () => {
    const { cluster } = world.fixture.node
    const both = [await openNetwork(world.fixture, {}), await openNetwork(world.fixture, {})]
    for (const [at, { id }] of both.entries()) {
      await cluster.createService({ name: "web", networkId: id, ports: ["80"], check: "none", select: `web${at}` })
      await cluster.createEndpoints([endpointSpec(id, SELF, `web${at}`, { netns: `/web${at}` })])
    }
    for (const [at, { send }] of both.entries())
      expect(JSON.parse((await send("GET /v1/catalog/service/web")).text)).toMatchObject([
        { ServiceID: `ovl:web:web${at}` },
      ])
  })

  test("a limited node can ask only for the workloads of its tenants", async () => {
    const own = await openNetwork(world.fixture, { tenant: "acme" })
    const other = await openNetwork(world.fixture, {})
    await world.limit(["acme"])
    const answers = {
      own: await own.send(`PUT /v1/kv/${own.prefix}a`),
      other: await other.send(`PUT /v1/kv/${other.prefix}a`),
    }
    await world.limit(undefined)
    expect(answers).toMatchObject({ own: { status: 200 }, other: { status: 403 } })
  })

  test("a network with too many sessions is refused another, and other networks are not", async () => {
    const { store } = world.fixture
    const full = await openNetwork(world.fixture, {})
    const other = await openNetwork(world.fixture, {})
    const first = store.session(await full.session())!
    const ids = Array.from({ length: NETWORK_SESSIONS_MAX - 1 }, (_, at) => `${first.id.slice(0, 24)}${at}`)
    await Promise.all(ids.map((id) => store.createSession({ ...first, id })))
    expect((await full.send("PUT /v1/session/create")).text).toContain(`${NETWORK_SESSIONS_MAX} sessions`)
    expect((await other.send("PUT /v1/session/create")).status).toBe(200)
  })

  test.each<Partial<NetworkSpec>>([
    ...["", "/", "a/../b", "a//b", "tenants", "tenants/acme", "swarm", "swarm/docker/network/v1.0"].map(
      (consulPrefix) => ({ consulPrefix }),
    ),
    { tenant: "acme", consulPrefix: "tenants/beta" },
    { noGateway: true },
  ])("a network with %j is refused", async (spec) => {
    await expect(openNetwork(world.fixture, spec)).rejects.toMatchObject({ code: "consul_access_invalid" })
  })

  test("an update to a prefix with ovl's own keys is refused", async () => {
    const { update } = await openNetwork(world.fixture, {})
    await expect(update({ consulPrefix: "swarm" })).rejects.toMatchObject({ code: "consul_access_invalid" })
  })
})
