/** Access rules over TCP as one table. The Unix socket allows everything. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import { parseHttpAddress } from "../../src/api/http-address.ts"
import { createApp } from "../../src/api/app.ts"
import { answerForwarded } from "../../src/api/forward.ts"
import { listenTcp } from "../../src/api/http-listeners.ts"
import { createClient } from "../../src/client/client.ts"
import { ROUTES } from "../../src/api/routes/table.ts"
import { LabListener } from "../../src/ui/lab-listener.ts"
import { pageRoutes } from "../../src/ui/routes.ts"
import { selfSigned } from "./api-certificate.ts"
import { type Fixture, openFixture, rawRequest } from "./api-fixture.ts"
import { PLAIN_APP } from "./app-options.ts"

let fixture: Fixture
beforeAll(async () => {
  fixture = await openFixture()
})
afterAll(() => fixture.close())

/** Passed the access check, whatever the response is. */
const PASSED = "passed"

async function outcome(base: string, method: string, path: string, token?: string, ca?: string): Promise<string> {
  const headers: HeadersInit = token === undefined ? {} : { Authorization: `Bearer ${token}` }
  const stop = new AbortController()
  const response = await fetch(base + path, { method, headers, signal: stop.signal, ...(ca ? { tls: { ca } } : {}) })
  const { status } = response
  stop.abort()
  return status === 401 || status === 403 ? String(status) : PASSED
}

/** method, path, then: without a token, token of role client, token of role server. */
const TABLE: [method: string, path: string, none: string, client: string, server: string][] = [
  ["GET", "/v1/kv/a", PASSED, PASSED, PASSED],
  ["PUT", "/v1/kv/a", PASSED, PASSED, PASSED],
  ["DELETE", "/v1/kv/a", PASSED, PASSED, PASSED],
  ["PUT", "/v1/session/create", PASSED, PASSED, PASSED],
  ["PUT", "/v1/session/destroy/x", PASSED, PASSED, PASSED],
  ["PUT", "/v1/session/renew/x", PASSED, PASSED, PASSED],
  ["GET", "/v1/session/list", PASSED, PASSED, PASSED],
  ["PUT", "/v1/txn", PASSED, PASSED, PASSED],
  ["GET", "/v1/status/leader", PASSED, PASSED, PASSED],
  ["GET", "/v1/agent/self", PASSED, PASSED, PASSED],
  ["PUT", "/v1/agent/service/register", PASSED, PASSED, PASSED],
  ["GET", "/v1/catalog/nodes", PASSED, PASSED, PASSED],
  ["GET", "/v1/health/state/any", PASSED, PASSED, PASSED],
  ["GET", "/v1/snapshot", "403", "403", PASSED],
  ["PUT", "/v1/snapshot", "403", "403", PASSED],
  ["GET", "/v1/operator/raft/configuration", "403", "403", PASSED],
  ["DELETE", "/v1/operator/raft/peer", "403", "403", PASSED],
  ["POST", "/v1/operator/raft/transfer-leader", "403", "403", PASSED],
  ["GET", "/v1/operator/autopilot/health", "403", "403", PASSED],
  ["GET", "/v1/operator/anything", "403", "403", PASSED],
  ["PUT", "/v1/catalog/register", PASSED, PASSED, PASSED],
  ["GET", "/v1/agent/metrics", PASSED, PASSED, PASSED],
  ["GET", "/v1/acl/tokens", "401", "401", "401"],
  ["GET", "/v1/event/list", PASSED, PASSED, PASSED],
  ["GET", "/healthz", PASSED, PASSED, PASSED],
  ["GET", "/metrics", PASSED, PASSED, PASSED],
  ["GET", "/openapi.json", PASSED, PASSED, PASSED],
  ["GET", "/api/v1/networks", "401", PASSED, PASSED],
  ["POST", "/api/v1/networks", "401", "403", PASSED],
  ["DELETE", "/api/v1/networks/x", "401", "403", PASSED],
  ["GET", "/api/v1/endpoints", "401", PASSED, PASSED],
  ["POST", "/api/v1/endpoints", "401", "403", PASSED],
  ["GET", "/api/v1/nodes", "401", PASSED, PASSED],
  ["DELETE", "/api/v1/nodes/x", "401", "403", PASSED],
  ["GET", "/api/v1/tokens", "401", PASSED, PASSED],
  ["POST", "/api/v1/tokens", "401", "403", PASSED],
  ["GET", "/api/v1/status", "401", PASSED, PASSED],
  ["GET", "/api/v1/events", "401", PASSED, PASSED],
  ["POST", "/api/v1/networks/x/connect", "401", "403", PASSED],
  ["POST", "/api/v1/probe", "401", "403", PASSED],
  ["POST", "/api/v1/ping", "401", "403", PASSED],
  ["POST", "/api/v1/networks/x/ping", "401", "403", PASSED],
  ["POST", "/api/v1/backup/record", "401", "403", PASSED],
  ["POST", "/api/v1/leave", "401", "403", PASSED],
  ["GET", "/api/v1/raft", "401", PASSED, PASSED],
  ["POST", "/api/v1/raft/transfer", "401", "403", PASSED],
  ["POST", "/api/v1/backup/accept-loss", "401", "403", PASSED],
  ["DELETE", "/api/v1/raft/servers/x", "401", "403", PASSED],
  // Over the Unix socket alone.
  ["POST", "/api/v1/raft/recover", "403", "403", "403"],
  ["GET", "/api/v1/workloads", "401", PASSED, PASSED],
  ["POST", "/api/v1/workloads", "401", "403", PASSED],
  ["GET", "/api/v1/workloads/x/enter", "401", "403", PASSED],
  ["GET", "/api/v1/workloads/x/logs", "401", "403", PASSED],
  ["PUT", "/api/v1/networks", "401", PASSED, PASSED],
  ["GET", "/api/v1/nothing", "401", PASSED, PASSED],
  ["GET", "/api/", "401", PASSED, PASSED],
  ["GET", "/nothing", PASSED, PASSED, PASSED],
  ["GET", "/%61pi/v1/networks", PASSED, PASSED, PASSED],
]

test.each(TABLE)("loopback: %s %s", async (method, path, none, client, server) => {
  const { url, tokens } = fixture
  const got = [
    await outcome(url, method, path),
    await outcome(url, method, path, tokens.client),
    await outcome(url, method, path, tokens.server),
  ]
  expect(got).toEqual([none, client, server])
})

test("no writing route is open, and no route under /api is open at all", () => {
  for (const { method, path, requirement } of ROUTES) {
    if (path.startsWith("/api/")) expect(requirement).not.toBe("open")
    if (method !== "GET")
      expect([method, path, ["write", "full", "socket"].includes(requirement)]).toEqual([method, path, true])
  }
})

test("another node may forward Consul's paths, and none of the routes that act on this host", async () => {
  const app = createApp(fixture.nodeApi, PLAIN_APP)
  const forwarded = async (method: string, target: string) => {
    const caller = { client: "swarm-02", signal: new AbortController().signal }
    return (await answerForwarded(app, { method, target, headers: [], body: new Uint8Array() }, caller)).status
  }
  expect(await forwarded("GET", "/v1/status/leader")).toBe(200)
  expect(await forwarded("GET", "/api/v1/workloads")).toBe(404)
  expect(await forwarded("POST", "/api/v1/workloads")).toBe(404)
})

test("a login code of the page, which yields a server's token, is not given out over TCP", async () => {
  const lab = new LabListener(createApp(fixture.nodeApi, PLAIN_APP))
  const requests = { call: () => Promise.reject(new Error("no node is asked")) }
  const pluginRoutes = pageRoutes({ http: null, lab, requests, now: Date.now })
  const listener = listenTcp(
    createApp(fixture.nodeApi, { ...PLAIN_APP, pluginRoutes }),
    parseHttpAddress("127.0.0.1:0")!,
    { requiresToken: false },
  )
  const { client, server } = fixture.tokens
  const got = await Promise.all(
    [undefined, client, server].map((token) => outcome(`http://${listener.address}`, "POST", "/ui/logins", token)),
  )
  await listener.close()
  expect(got).toEqual(["403", "403", "403"])
})

test("other spellings of a path are 404", async () => {
  expect((await fetch(`${fixture.url}/%61pi/v1/networks`)).status).toBe(404)
  const doubled = await rawRequest(fixture.url, ["GET //api/v1/networks HTTP/1.1", "Host: localhost"])
  expect(doubled.status).toBe(404)
  const escaped = await rawRequest(fixture.url, ["GET /healthz/../api/v1/networks HTTP/1.1", "Host: localhost"])
  expect(escaped.status).toBe(401)
})

describe("tokens", () => {
  const status = async (path: string, headers: HeadersInit = {}) =>
    (await fetch(fixture.url + path, { headers })).status

  test("are read from query, header and Authorization", async () => {
    const { server } = fixture.tokens
    expect(await status("/api/v1/status", { Authorization: `bearer ${server}` })).toBe(200)
    expect(await status("/api/v1/status", { "X-Consul-Token": server })).toBe(200)
    expect(await status(`/api/v1/status?token=${encodeURIComponent(server)}`)).toBe(200)
    expect(await status("/api/v1/status", { Authorization: `Basic ${server}` })).toBe(401)
    expect(await status(`/api/v1/status?token=wrong`, { Authorization: `Bearer ${server}` })).toBe(403)
  })

  test("are refused when invalid, and ignored where none is required", async () => {
    const headers = { Authorization: "Bearer root" }
    const refused = await fetch(`${fixture.url}/api/v1/status`, { headers })
    expect(refused.status).toBe(403)
    expect(((await refused.json()) as { error: { code: string } }).error.code).toBe("token_malformed")
    expect(await status("/api/v1/status", { Authorization: `Bearer ${"x".repeat(5000)}` })).toBe(403)
    expect(await status("/v1/status/leader", headers)).toBe(200)
  })

  test("on a client", async () => {
    const client = createClient({ url: fixture.url, token: fixture.tokens.client })
    expect((await client.status()).health).toBe("ok")
    await expect(client.create("networks", { name: "x" })).rejects.toMatchObject({
      code: "token_role",
      kind: "forbidden",
    })
    await expect(createClient({ url: fixture.url }).status()).rejects.toMatchObject({
      code: "token_missing",
      exitStatus: 5,
    })
  })
})

describe("Host and Origin", () => {
  const get = async (path: string, ...headers: string[]) =>
    (await rawRequest(fixture.url, [`GET ${path} HTTP/1.1`, ...headers])).status

  test.each(["localhost", "LOCALHOST:8500", "127.0.0.1", "127.0.0.1:8500", "10.1.2.3:80", "[::1]:8500", "[fe80::1]"])(
    "Host %s passes",
    async (host) => {
      expect(await get("/v1/kv/none", `Host: ${host}`)).toBe(404)
    },
  )

  test.each([
    "evil.com",
    "evil.com:8500",
    "localhost.evil.com",
    "127.0.0.1.evil.com",
    "1.2.3",
    "256.1.1.1",
    "0x7f.1",
    "",
    "a b",
    "localhost:x",
    "[::1",
    "[evil]",
    "localhost, evil.com",
    "evil@localhost",
  ])("Host %j is refused", async (host) => {
    expect(await get("/v1/kv/none", `Host: ${host}`)).toBe(403)
    // Only a single key without a query takes the fast path.
    expect(await get("/v1/kv/?recurse", `Host: ${host}`)).toBe(403)
    expect(await get("/healthz", `Host: ${host}`)).toBe(403)
    expect(await get("/nothing", `Host: ${host}`)).toBe(403)
  })

  test("a request without Host is refused", async () => {
    expect((await rawRequest(fixture.url, ["GET /healthz HTTP/1.0"])).status).toBe(403)
  })

  test.each([
    ["http://localhost:8500", "localhost:8500", 404],
    ["http://localhost", "localhost:80", 404],
    ["http://127.0.0.1:8500", "127.0.0.1:8500", 404],
    ["https://localhost:8500", "localhost:8500", 403],
    ["http://localhost:8501", "localhost:8500", 403],
    ["http://127.0.0.1:8500", "localhost:8500", 403],
    ["http://evil.com", "localhost:8500", 403],
    ["null", "localhost:8500", 403],
    ["", "localhost:8500", 403],
    ["http://localhost:8500/", "localhost:8500", 403],
    ["http://localhost:8500, http://evil.com", "localhost:8500", 403],
  ])("Origin %j of Host %s is %d", async (origin, host, status) => {
    expect(await get("/v1/kv/none", `Host: ${host}`, `Origin: ${origin}`)).toBe(status)
  })

  test.each([
    [["Host: ovl.example"], 404],
    [["Host: ovl.example", "Origin: https://ovl.example"], 404],
    [["Host: ovl.example:8443", "Origin: https://ovl.example:8443"], 404],
    [["Host: 127.0.0.1:8500", "Origin: https://ovl.example", "Sec-Fetch-Site: same-origin"], 404],
    [["Host: 127.0.0.1:8500", "Origin: https://ovl.example", "X-Forwarded-Host: ovl.example, inner"], 404],
    [["Host: ovl.example", "Origin: https://other.example"], 403],
    [["Host: ovl.example", "Origin: https://ovl.example:8443", "Sec-Fetch-Site: same-site"], 403],
    [["Host: 127.0.0.1:8500", "Origin: https://other.example", "X-Forwarded-Host: ovl.example"], 403],
    [["Host: ovl.example", "Origin: null"], 403],
  ])("%j is %d where a token is required, and refused elsewhere", async (headers, status) => {
    const app = createApp(fixture.nodeApi, PLAIN_APP)
    const listener = listenTcp(app, parseHttpAddress("127.0.0.1:0")!, { requiresToken: true })
    const lines = ["GET /v1/kv/none HTTP/1.1", ...headers, `X-Consul-Token: ${fixture.tokens.server}`]
    const statusOf = async (url: string, sent: string[]) => (await rawRequest(url, sent)).status
    const url = `http://${listener.address}`
    const got = [
      await statusOf(url, lines),
      await statusOf(url, lines.slice(0, -1)),
      await statusOf(fixture.url, lines),
    ]
    await listener.close()
    expect(got).toEqual([status, 403, 403])
  })

  test("the socket checks neither", async () => {
    const headers = { Host: "evil.com", Origin: "http://evil.com" }
    const response = await fetch("http://evil.com/api/v1/status", { headers, unix: fixture.socket })
    expect(response.status).toBe(200)
  })
})

test("a listener that is not loopback requires TLS, and a token for everything", async () => {
  const app = createApp(fixture.nodeApi, PLAIN_APP)
  const everywhere = parseHttpAddress("0.0.0.0:0")!
  expect(() => listenTcp(app, everywhere, { requiresToken: false })).toThrow(
    "only loopback addresses can be used without TLS",
  )
  const tls = await selfSigned()
  const listener = listenTcp(app, everywhere, { tls, requiresToken: false })
  const url = listener.address.replace("0.0.0.0", "https://127.0.0.1")
  const { client, server } = fixture.tokens
  for (const [method, path, none, asClient, asServer] of [
    ["GET", "/v1/kv/a", "403", PASSED, PASSED],
    ["PUT", "/v1/kv/a", "403", "403", PASSED],
    ["GET", "/healthz", "401", PASSED, PASSED],
    ["GET", "/nothing", "401", PASSED, PASSED],
    ["GET", "/api/v1/status", "401", PASSED, PASSED],
    ["POST", "/api/v1/tokens", "401", "403", PASSED],
    ["GET", "/v1/snapshot", "403", "403", PASSED],
  ] as const) {
    const got = [undefined, client, server].map((token) => outcome(url, method, path, token, tls.cert))
    expect([path, ...(await Promise.all(got))]).toEqual([path, none, asClient, asServer])
  }
  const status = await createClient({ url, token: server, trust: async () => ({ ca: tls.cert }) }).status()
  expect(status.health).toBe("ok")
  await listener.close()
})
