/** The writes of Consul's service registry and the agent's reads, through the API into a real store. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { put as putValue } from "../../src/cluster/records.ts"
import { clusterStateRevision } from "../../src/cluster/transactions.ts"
import {
  EXTERNALS_COUNT_KEY,
  REGISTRY_PREFIX,
  serviceChecksFolder,
  serviceInstancesFolder,
} from "../../src/model/registry/keys.ts"
import { EXTERNAL_NODES_MAX } from "../../src/model/registry/records.ts"
import { eventually, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { type Fixture, openFixture, SELF } from "./api-fixture.ts"
import { aliveKey } from "../../src/model/store/keys.ts"

let f: Fixture

beforeEach(async () => {
  f = await openFixture({ audit: "all" })
  await f.node.waitForRevision((await f.store.transact({ operations: [putValue(aliveKey(SELF), true)] })).revision)
})
afterEach(async () => {
  expect(f.internalErrors).toEqual([])
  await f.close()
})

async function ask(method: string, path: string, body?: unknown): Promise<string> {
  const text = typeof body === "string" ? body : JSON.stringify(body)
  const answer = await fetch(`${f.url}/v1/${path}`, { method, body: text })
  return `${answer.status} ${await answer.text()}`.trimEnd()
}
const put = (path: string, body?: unknown) => ask("PUT", path, body)
const ok = async (path: string, body?: unknown) => expect(await put(path, body)).toMatch(/^200( true)?$/)
// biome-ignore lint/suspicious/noExplicitAny: Consul's JSON
const get = async (path: string): Promise<any> => (await fetch(`${f.url}/v1/${path}`)).json()
const register = (body: object, query = "") => ok(`agent/service/register${query}`, body)
const checkIds = async () => Object.keys(await get("agent/checks")).sort()
const statuses = async (path: string) =>
  (await get(path)).map(({ CheckID, Status }: Record<string, string>) => `${CheckID} ${Status}`)
const storedKeys = () => f.store.range(REGISTRY_PREFIX).entries.map(({ key }) => key.split("/")[1])

const TTL = { TTL: "1000h" }
const PASSING = { ...TTL, Status: "passing" }

describe("an instance", () => {
  test("is one commit with its checks, which no node's cluster state is sent", async () => {
    const revision = f.store.revision
    const streamRevision = clusterStateRevision(f.store)
    await register({ name: "pg", id: "pg/p1", enable_tag_override: true, tags: ["b", "a"], Meta: null, check: TTL })
    expect([f.store.revision, clusterStateRevision(f.store)]).toEqual([revision + 1, streamRevision])
    const defaults = { Address: "", Port: 0, Meta: {}, TaggedAddresses: {}, Weights: { Passing: 1, Warning: 1 } }
    const service = { ID: "pg/p1", Service: "pg", Tags: ["b", "a"], EnableTagOverride: true, ...defaults }
    expect(await get("agent/services")).toEqual({ "pg/p1": service })
    expect(await get("agent/service/pg%2Fp1")).toEqual(service)
    expect(await get("agent/checks")).toEqual({
      "service:pg/p1": {
        Node: "swarm-01",
        CheckID: "service:pg/p1",
        Name: "Service 'pg' check",
        Status: "critical",
        Notes: "",
        Output: "",
        ServiceID: "pg/p1",
        ServiceName: "pg",
        ServiceTags: ["b", "a"],
        Type: "ttl",
        Definition: {},
      },
    })
    expect(await get("health/service/PG")).toMatchObject([{ Service: service }])
    await ok("agent/service/deregister/pg/p1")
    await ok("agent/service/deregister/pg/p1")
    expect([f.store.revision, storedKeys(), await get("agent/checks")]).toEqual([revision + 2, ["ledgers"], {}])
  })

  test("registered again: equal writes nothing, checks stay with their status unless they are replaced", async () => {
    const web = { Name: "web", Checks: [TTL, { ...TTL, CheckID: "own" }], Check: {} }
    await register(web)
    await ok("agent/check/register", { Name: "apart", ServiceID: "web", ...TTL })
    await ok("agent/check/pass/own")
    const { revision } = f.store
    const [before] = await get("catalog/service/web")
    await register(web)
    expect(f.store.revision).toBe(revision)
    await register({ ...web, Port: 80, Checks: [{ TTL: "1h", CheckID: "own" }] })
    expect(await statuses("health/checks/web")).toEqual(["apart critical", "own passing", "service:web:1 critical"])
    expect(await get("catalog/service/web")).toMatchObject([
      { CreateIndex: before.CreateIndex, ModifyIndex: revision + 1 },
    ])
    await register({ Name: "web", Check: { ...TTL, CheckID: "own" } }, "?replace-existing-checks=True")
    expect(await checkIds()).toEqual(["own"])
  })

  test("raises the index of its own name only, and takes its checks to a new name", async () => {
    const folders = ["web", "db"].flatMap((name) => [serviceInstancesFolder(name), serviceChecksFolder(name)])
    const raisedBy = async (change: Promise<void>) => {
      await change
      return folders.map((folder) => Number(f.store.lastChange(folder) === f.store.revision)).join("")
    }
    expect(await raisedBy(register({ ID: "a", Name: "web", Check: TTL }))).toBe("1100")
    expect(await raisedBy(ok("agent/check/pass/service:a"))).toBe("0100")
    expect(await raisedBy(ok("agent/check/fail/service:a"))).toBe("0100")
    expect(await raisedBy(register({ ID: "a", Name: "web", Port: 1 }))).toBe("1000")
    expect(await raisedBy(register({ ID: "a", Name: "db" }))).toBe("1111")
    expect(await raisedBy(ok("agent/service/deregister/a"))).toBe("0011")
  })

  test("concurrent requests are all stored, but for a refused one", async () => {
    const stray = put("agent/check/register", { Name: "stray", ServiceID: "none", ...TTL })
    await Promise.all(Array.from({ length: 60 }, (_, n) => register({ Name: `s${n}`, Check: TTL })))
    expect(await stray).toBe('404 Unknown service ID "none"')
    expect([(await checkIds()).length, (await get("health/state/critical")).length]).toEqual([60, 60])
    expect(Object.keys(await get("agent/services?filter=Service==s7"))).toEqual(["s7"])
    expect(Object.keys(await get("agent/checks?filter=ServiceName==s8"))).toEqual(["service:s8"])
  })
})

test("a refusal names its reason and stores nothing", async () => {
  const http = { HTTP: "http://127.0.0.1:1/", Interval: "1h" }
  const refused: [object, string][] = [
    [{ Name: "" }, "Missing service name"],
    [{ Port: "80" }, "Port is not an integer"],
    [{ Port: 65536 }, "Port is not an integer"],
    [{ Tags: [1] }, "Tags is not a string"],
    [{ Address: "[::]" }, "Invalid service address"],
    [{ Meta: { "a.b": "" } }, "Invalid Meta key"],
    [{ Meta: { "consul-x": "" } }, "reserved"],
    [{ Weights: { Warning: 1 } }, "Passing"],
    [{ ID: "consul" }, "reserved"],
    [{ ID: "ovl:web" }, "reserved"],
    [{ Kind: "connect-proxy" }, "Kind"],
    [{ Proxy: { DestinationServiceName: "a" } }, "Proxy"],
    [{ Connect: { SidecarService: {} } }, "Connect"],
    [{ Namespace: "team" }, "Namespaces"],
    [{ Check: { Notes: "x" } }, "exactly one of"],
    [{ Check: { ...http, ...TTL } }, "exactly one of"],
    [{ Check: { TCP: "127.0.0.1:no-such-name", Interval: "1h" } }, "HOST:PORT"],
    [{ Check: { TTL: "5" } }, "TTL is not a duration"],
    [{ Check: { ...TTL, Interval: "1s" } }, "TTL and Interval"],
    [{ Check: { ...TTL, Status: "up" } }, "Invalid check status"],
    [{ Check: { ...TTL, CheckID: "serfHealth" } }, "reserved"],
    [{ Checks: [TTL, PASSING].map((check) => ({ ...check, CheckID: "a" })) }, "same CheckID"],
    [{ Checks: Array(129).fill(TTL) }, "more than 128"],
    [{ Check: { TCP: "127.0.0.1:1" } }, "Interval is required"],
    [{ Check: { TCP: "127.0.0.1", Interval: "1h" } }, "HOST:PORT"],
    [{ Check: { ...http, HTTP: "file:///tmp/x" } }, "http or https"],
    [{ Check: { ...http, Method: "GET /" } }, "Method"],
    [{ Check: { ...http, Header: { A: ["x\r\nB: y"] } } }, "Header"],
    ...["Args", "ScriptArgs", "Script", "DockerContainerID"].map((name): [object, string] => [
      { Check: { ...TTL, [name]: ["true"] } },
      "script checks are not supported",
    ]),
    ...["GRPC", "H2PING", "UDP", "OSService", "AliasNode", "AliasService", "TCPUseTLS"].map(
      (name): [object, string] => [{ Check: { ...TTL, [name]: "x" } }, `${name} is not supported`],
    ),
  ]
  for (const [fields, why] of refused)
    expect(await put("agent/service/register", { Name: "web", ...fields })).toMatch(new RegExp(`^400 .*${why}`))
  expect(await put("agent/service/register", "{")).toStartWith("400 Request decode failed")
  expect(await put("agent/service/register", { Name: "web", Tags: ["x".repeat(65_536)] })).toStartWith("413")
  expect(await ask("GET", "agent/service/deregister/web")).toStartWith("405")
  expect(await put("agent/service/deregister/ovl:web")).toStartWith("403")
  expect(await put("agent/check/pass/service:ovl:web")).toStartWith("403")
  expect(storedKeys()).toEqual([])
})

test("the zero values that Go's client sends are accepted", async () => {
  const unused = { Kind: "", Proxy: { MeshGateway: {}, Expose: {} }, Connect: { Native: false }, Namespace: "default" }
  await register({ Name: "web", ...unused, Check: null, Checks: [{ TTL: 3.6e12, Args: null, GRPC: "", Interval: "" }] })
  await ok("catalog/register", { Node: "db", Address: "a", Service: { Service: "db", Weights: { Passing: 0 } } })
  expect(await get("catalog/service/db")).toMatchObject([{ ServiceWeights: { Passing: 1, Warning: 1 } }])
})

async function ignoredOf(path: string, body: object): Promise<string | null> {
  const answer = await fetch(`${f.url}/v1/${path}`, { method: "PUT", body: JSON.stringify(body) })
  expect(answer.status).toBe(200)
  return answer.headers.get("x-ovl-ignored-fields")
}

test("named ports are kept, and their default is the port", async () => {
  const Ports = [
    { Name: "grpc", Port: 9090, Default: false },
    { Name: "http", Port: 8080, Default: true },
  ]
  expect(await ignoredOf("agent/service/register", { Name: "web", Ports })).toBeNull()
  await ok("catalog/register", { Node: "db", Address: "a", Service: { Service: "web", Ports } })
  expect(await get("agent/service/web")).toMatchObject({ Port: 8080, Ports })
  const both = (fields: object) => [fields, fields]
  expect(await get("catalog/service/web")).toMatchObject(both({ ServicePort: 8080, ServicePorts: Ports }))
  expect(await get("health/service/web?filter=Service.Ports.Name==grpc")).toMatchObject(both({ Service: { Ports } }))
  expect(await ignoredOf("agent/service/register", { Name: "old", Port: 80, Ports: [80, 443] })).toBe("Ports")
  for (const invalid of [[{ Name: "http", Port: 80 }], [{ Port: 80, Default: true }], [80]])
    expect(await ignoredOf("agent/service/register", { Name: "old", Ports: invalid })).toBe("Ports")
})

test("the answer names the fields that have no effect, in every body", async () => {
  const probe = { HTTP: "http://127.0.0.1:1/", TCP: "127.0.0.1:1", Interval: "168h" }
  const external = { Node: "db", Address: "a", Service: { Service: "db", Prot: 1, ModifyIndex: 7 } }
  const cases: [string, object, string | null][] = [
    ["agent/service/register", { Name: "web", Colour: "", Locality: { Zone: "" }, Check: TTL }, null],
    ["agent/service/register", { Name: "web", prot: 80, Weights: { Passing: 1, é: 1 } }, "prot, Weights.%C3%A9"],
    ["agent/service/register", { Name: "db", Checks: [probe, { ...TTL, ID: "x" }] }, "Checks.TCP, Checks.ID"],
    ["agent/service/register", { Name: "db", TaggedAddresses: { wan: { Host: "a" } } }, "TaggedAddresses.wan.Host"],
    ["agent/check/register", { Name: "disk", ...TTL, OutputMaxSize: 9 }, "OutputMaxSize"],
    ["agent/check/update/disk", { Status: "passing", Note: "x" }, "Note"],
    ["catalog/register", { ...external, Meta: { a: "b" } }, "Meta, Service.Prot"],
    ["catalog/deregister", { Node: "db", Service: "db" }, "Service"],
    ["session/create", { Name: "s", lock_delay: "1s", ID: "" }, "lock_delay"],
  ]
  for (const [path, body, ignored] of cases) expect(await ignoredOf(path, body)).toBe(ignored)
})

test("targets of checks are read as Go reads them", async () => {
  using server = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response("fine") })
  const http = { HTTP: `http://:${server.port}/health`, TCP: "127.0.0.1:1" }
  await register({ Name: "web", Checks: [http, { TCP: ":HTTPS" }].map((check) => ({ ...check, Interval: "1s" })) })
  const outputs = async () => Object.values<{ Output: string }>(await get("agent/checks")).map(({ Output }) => Output)
  await eventually("both have run", async () => !(await outputs()).includes(""), WAIT_TIMEOUT_MS)
  expect(await outputs()).toEqual([
    expect.stringContaining("/health: 200 OK Output: fine"),
    expect.stringContaining("TCP connect localhost:443"),
  ])
})

test("only a new status of a TTL check is written, and the agent has the latest output", async () => {
  await register({ Name: "web", Checks: [TTL, { TCP: "127.0.0.1:1", Interval: "168h" }] })
  await ok("agent/check/warn/service:web:1?note=Vault+Sealed")
  const { revision } = f.store
  await ok("agent/check/update/service:web:1", { Status: "warning", Output: "é".repeat(3_000) })
  expect(f.store.revision).toBe(revision)
  expect((await get("agent/checks"))["service:web:1"].Output).toBe(`${"é".repeat(2_048)} ... (cut to 4096 bytes)`)
  expect(await get("health/state/warning")).toMatchObject([{ Output: "Vault Sealed" }])
  expect(await put("agent/check/update/service:web:1", { Status: "" })).toStartWith("400")
  expect(await put("agent/check/pass/service:web:2")).toBe('400 check "service:web:2" is not a TTL check')
  expect(await put("agent/check/pass/none")).toBe('404 Unknown check ID "none"')
})

test("maintenance and the checks of the node decide the health of an instance", async () => {
  const health = () => ask("GET", "agent/health/service/name/WEB?format=text")
  expect(await health()).toStartWith("404")
  await register({ Name: "web" })
  expect(await health()).toBe("200 passing")
  await ok("agent/check/register", { Name: "disk", ...TTL, Status: "warning" })
  expect(await ask("GET", "agent/health/service/id/web")).toStartWith('429 {"AggregatedStatus":"warning"')
  for (const path of ["agent/maintenance", "agent/service/maintenance/web"]) {
    await ok(`${path}?enable=true&reason=new+disk`)
    expect(await health()).toBe("503 critical")
    expect(await get("health/state/critical")).toMatchObject([{ Notes: "new disk", Type: "maintenance" }])
    await ok(`${path}?enable=False`)
    await ok(`${path}?enable=0`)
    expect([await put(path), await put(`${path}?enable=yes`)].map((text) => text.slice(0, 3))).toEqual(["400", "400"])
  }
  expect(await put("agent/service/maintenance/none?enable=false")).toStartWith("404")
  expect(await checkIds()).toEqual(["disk"])
  expect(f.audit.lines.map(({ what, object }) => `${what} ${object}`)).toContain("registry register web")
})

describe("a session", () => {
  async function lockWith(key: string, checks: object): Promise<string> {
    const { ID } = JSON.parse((await put("session/create", checks)).slice(4))
    await ok(`kv/${key}?acquire=${ID}`)
    return ID
  }

  test("needs checks that exist and are not critical, and shows them", async () => {
    await register({ Name: "web", Check: TTL })
    expect(await put("session/create", { Checks: ["x"] })).toBe("500 Missing check 'x' registration")
    const checks = { ServiceChecks: [{ ID: "service:web" }] }
    expect(await put("session/create", checks)).toBe("500 Check 'service:web' is in critical state")
    await ok("agent/check/warn/service:web")
    const id = await lockWith("a", checks)
    expect(await get(`session/info/${id}`)).toMatchObject([{ ...checks, NodeChecks: ["serfHealth"] }])
    const older = await lockWith("b", { Checks: ["service:web"] })
    expect(await get(`session/info/${older}`)).toMatchObject([{ NodeChecks: ["serfHealth", "service:web"] }])
  })

  test.each(["agent/check/fail/service:web", "agent/check/deregister/service:web", "agent/service/deregister/web"])(
    "ends in the commit of %s, and starts its lock-delay",
    async (path) => {
      for (const Name of ["web", "db"]) await register({ Name, Check: PASSING })
      await lockWith("web", { NodeChecks: ["service:web"] })
      const other = await lockWith("db", { NodeChecks: ["service:db"] })
      await ok("agent/check/warn/service:web")
      expect(f.store.sessions()).toHaveLength(2)
      const { revision } = f.store
      await ok(path)
      expect([f.store.revision, f.store.sessions().map(({ id }) => id)]).toEqual([revision + 1, [other]])
      expect(f.store.get("kv/web")).toMatchObject({ lease: null, modRevision: revision + 1 })
      expect(await put(`kv/web?acquire=${other}`)).toBe("200 false")
    },
  )

  test("is refused if its check fails just before it is committed", async () => {
    await register({ Name: "web", Check: PASSING })
    const create = f.store.createSession.bind(f.store)
    f.store.createSession = (spec) => ok("agent/check/fail/service:web").then(() => create(spec))
    expect(await put("session/create", { Checks: ["service:web"] })).toEndWith("is in critical state")
    expect(f.store.sessions()).toEqual([])
  })

  test("starts its lock-delay also for a lock that is requested while its end is committed", async () => {
    await register({ Name: "web", Check: PASSING })
    await lockWith("web", { NodeChecks: ["service:web"] })
    const other = await lockWith("other", {})
    const ending = f.store.transact({ operations: [{ op: "endSessions", node: f.node.name, checks: ["service:web"] }] })
    const locking = f.store.kv([{ verb: "lock", key: "kv/web", value: new Uint8Array(), flags: 0n, session: other }])
    await Promise.all([ending, locking])
    expect([f.store.sessions().length, f.store.get("kv/web")!.lease]).toEqual([1, null])
  })

  test("does not return with a snapshot if its check has failed or gone since", async () => {
    const ids: string[] = []
    for (const Name of ["kept", "failed", "gone"]) {
      await register({ Name, Check: PASSING })
      ids.push(await lockWith(Name, { NodeChecks: [`service:${Name}`] }))
    }
    const body = await (await fetch("http://ovl/v1/snapshot", { unix: f.socket })).bytes()
    await ok("agent/check/fail/service:failed")
    await ok("agent/service/deregister/gone")
    expect((await fetch("http://ovl/v1/snapshot", { unix: f.socket, method: "PUT", body })).status).toBe(200)
    expect(f.store.sessions().map(({ id }) => id)).toEqual([ids[0]!])
    expect(f.store.get("kv/failed")).toMatchObject({ lease: null })
  })

  test("of an external node ends with its check", async () => {
    await ok("catalog/register", { Node: "Db", Address: "10.0.0.9", Check: { Name: "up", Status: "passing" } })
    expect(await put("session/create", { Node: "db" })).toBe("500 Missing check 'serfHealth' registration")
    await lockWith("a", { Node: "db", Checks: ["up"] })
    await ok("catalog/deregister", { Node: "DB" })
    expect(f.store.sessions()).toEqual([])
  })
})

describe("an external node", () => {
  const node = { Node: "Db", Address: "10.0.0.9", NodeMeta: { rack: "1" } }

  test("is added to, updated and removed", async () => {
    const Definition = { HTTP: "http://u:secret@db/", Interval: "1s", Header: { A: ["secret"] }, Body: "secret" }
    const full = { ...node, Service: { Service: "pg" }, Checks: [{ Name: "up", ServiceID: "pg", Definition }] }
    await ok("catalog/register", full)
    const { revision } = f.store
    await ok("catalog/register", full)
    expect(f.store.revision).toBe(revision)
    await ok("catalog/register", { Node: "db", SkipNodeUpdate: true, Check: { CheckID: "disk", Status: "passing" } })
    const [{ Node, Checks }] = await get("health/service/pg")
    expect(Node).toMatchObject({ Node: "Db", Address: "10.0.0.9", Meta: { rack: "1" }, ModifyIndex: revision })
    expect(Checks.map(({ Definition }: { Definition: object }) => Definition)).toEqual([
      {},
      { HTTP: "http://u:xxxxx@db/", Interval: "1s" },
    ])
    expect(await get("agent/services")).toEqual({})
    await ok("catalog/deregister", { Node: "db", ServiceID: "pg" })
    expect(await statuses("health/node/db")).toEqual(["disk passing"])
    await ok("catalog/deregister", { Node: "db", CheckID: "disk" })
    for (const Node of ["db", "unknown"]) await ok("catalog/deregister", { Node })
    expect(storedKeys()).toEqual([])
  })

  test("is refused beyond their bound, until one is removed", async () => {
    await f.store.transact({ operations: [putValue(EXTERNALS_COUNT_KEY, EXTERNAL_NODES_MAX - 2)] })
    const add = (Node: string) => put("catalog/register", { ...node, Node })
    await ok("catalog/register", node)
    const answers = await Promise.all([add("a"), add("b")])
    expect(answers.sort()).toEqual(["200 true", "400 cannot register: the cluster already has 10000 external nodes"])
    await ok("catalog/register", { ...node, Address: "10.0.0.10" })
    await ok("catalog/deregister", { Node: "unknown" })
    expect(await add("c")).toStartWith("400")
    await ok("catalog/deregister", { Node: "db" })
    expect(await add("c")).toBe("200 true")
  })

  test("with more entries than one commit takes is removed whole", async () => {
    const checks = (ID: string) => Array.from({ length: 100 }, (_, n) => ({ CheckID: `${ID}${n}`, ServiceID: ID }))
    for (const ID of "abc") await ok("catalog/register", { ...node, Service: { ID, Service: "s" }, Checks: checks(ID) })
    await ok("catalog/deregister", { Node: "db" })
    expect(storedKeys()).toEqual([])
  })

  test("is refused with a member's name, or without name, address or the instance of a check", async () => {
    for (const path of ["catalog/register", "catalog/deregister"])
      expect(await put(path, { ...node, Node: "SWARM-01" })).toStartWith("400 node SWARM-01 belongs to the cluster")
    expect(await put("catalog/register", { Address: "a" })).toBe("400 Must provide node")
    expect(await put("catalog/register", { Node: "a" })).toStartWith("400 Must provide address")
    expect(await put("catalog/register", { ...node, Check: { Name: "a", ServiceID: "x" } })).toStartWith("404")
    expect(await put("catalog/register", { ...node, Datacenter: "dc2" })).toBe("500 No path to datacenter")
    expect(storedKeys()).toEqual([])
  })
})
