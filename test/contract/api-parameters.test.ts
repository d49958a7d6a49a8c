/** No route of the table drops a part of a request that may change something. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import * as z from "zod"
import { describe as describeApi } from "../../src/api/openapi.ts"
import { type ApiRoute, tenancyOf } from "../../src/api/route.ts"
import { ROUTES } from "../../src/api/routes/table.ts"
import type { LocalCluster } from "../../src/cluster/local-cluster.ts"
import type { TokenView } from "../../src/model/nodes/node.ts"
import { type Fixture, openFixture, SELF } from "./api-fixture.ts"
import { joinRequest } from "./cluster-harness.ts"
import { until } from "../support/wait.ts"
import { announcementOf } from "../support/heartbeat.ts"

const nameOf = ({ method, path }: ApiRoute) => `${method} ${path}`
const cases = (routes: ApiRoute[]) => routes.map((route) => [nameOf(route), route] as const)
const API = ROUTES.filter(({ path }) => path.startsWith("/api/v1/"))
const CHANGES = API.filter(({ method }) => method !== "GET")

let fixture: Fixture
beforeAll(async () => {
  fixture = await openFixture()
  for (const name of ["acme", "beta"]) await fixture.client.create("tenants", { name })
})
afterAll(() => fixture.close())

interface Sent {
  query?: string
  /** A text is sent as it is. */
  body?: unknown
  header?: string
}

async function send(method: string, path: string, { query, body, header }: Sent = {}, { socket } = fixture) {
  const response = await fetch(`http://localhost${path}${query ? `?${query}` : ""}`, {
    method,
    unix: socket,
    body: typeof body === "string" ? body : JSON.stringify(body),
    headers: header === undefined ? {} : { "X-Ovl-Tenant": header },
  })
  const text = await response.text()
  const json = text && response.headers.get("content-type")?.includes("json") ? JSON.parse(text) : {}
  return { outcome: `${response.status} ${json.error?.code ?? ""}`.trim(), message: json.error?.message, json }
}

/** The objects of the path do not exist, so a request that reaches its handler has another outcome than a refusal. */
async function outcomeOf({ method, path }: ApiRoute, sent: Sent): Promise<string> {
  return (await send(method, path.replace(/:\w+/g, "absent"), sent)).outcome
}

const fieldsOf = (schema: z.ZodType | undefined) =>
  Object.keys((schema && z.toJSONSchema(schema, { io: "input" }).properties) ?? {})

/** The places in a JSON schema at which an object with named fields accepts further ones. */
function looseObjects(schema: unknown, place = "body"): string[] {
  if (typeof schema !== "object" || schema === null) return []
  const isLoose = "type" in schema && schema.type === "object" && !("additionalProperties" in schema)
  const inner = Object.entries(schema).flatMap(([name, value]) => looseObjects(value, `${place}.${name}`))
  return isLoose ? [place, ...inner] : inner
}

const RESTRICTIONS = ["dry-run", "dryRun", "dry_run", "dryrun", "network", "node", "force", "Tenant", "tenants"]

describe.each(cases(CHANGES))("%s", (_, route) => {
  const parameters = fieldsOf(route.query)

  test("refuses parameters that it does not have, and its body's fields in the query", async () => {
    for (const name of [...RESTRICTIONS, ...fieldsOf(route.body)]) {
      if (name === "tenant" || parameters.includes(name)) continue
      const outcome = await outcomeOf(route, { query: `${name}=true` })
      expect({ name, outcome }).toEqual({ name, outcome: "400 query_invalid" })
    }
  })

  test("refuses a parameter that is repeated with another value", async () => {
    for (const name of [...parameters, "tenant"]) {
      const outcome = await outcomeOf(route, { query: `${name}=false&${name}=true` })
      expect({ name, outcome }).toEqual({ name, outcome: "400 query_invalid" })
    }
  })

  test("refuses a field that is repeated with another value", async () => {
    expect(await outcomeOf(route, { body: '{"dryRun": true, "dryRun": false}' })).toBe("400 json_malformed")
  })

  test("refuses fields that it does not have, at any depth, and its parameters in the body", async () => {
    expect(looseObjects(route.body && z.toJSONSchema(route.body, { io: "input" }))).toEqual([])
    // A route without a body ignores the fields that mean nothing to it.
    const restrictions = RESTRICTIONS.filter((name) => route.body || !["network", "node", "force"].includes(name))
    for (const name of [...restrictions, "tenant", ...parameters]) {
      if (fieldsOf(route.body).includes(name)) continue
      const outcome = await outcomeOf(route, { body: { [name]: "other" } })
      expect({ name, outcome }).toEqual({ name, outcome: "422 request_invalid" })
    }
  })
})

describe("a change of the whole cluster", () => {
  const ofCluster = API.filter((route) => tenancyOf(route) === "cluster")

  /** For the routes that require a body, which is checked before the tenant. */
  const bodies: Record<string, object> = {
    "/api/v1/backup/record": { time: "2026-03-01T11:00:00Z", authority: "a".repeat(64) },
  }

  test.each(cases(ofCluster))("%s refuses a tenant", async (_, route) => {
    const body = bodies[route.path]
    for (const sent of [
      { query: "tenant=acme" },
      { query: "tenant=default" },
      { query: "tenant=" },
      { header: "acme" },
    ])
      expect({ sent, outcome: await outcomeOf(route, { ...sent, body }) }).toEqual({
        sent,
        outcome: "400 query_invalid",
      })
    expect(fixture.node.left).toBe(false)
  })

  test("is every change for administrators, except for those that are known to keep to a tenant or to need none", () => {
    const forAdministrators = API.filter(({ change, requirement }) => change && requirement !== "write")
    const others = forAdministrators.filter((route) => !ofCluster.includes(route))
    expect(others.map(({ change }) => change).sort()).toEqual([
      "attach",
      "node rotate-key",
      "node update",
      "raft transfer",
      "restart",
      "run",
      "start",
      "tenant create",
      "tenant rm",
      "tenant update",
      "token create",
      "token rm",
      "workload ended",
      "workload started",
    ])
  })

  test("accepts *, and default while no other tenant exists", async () => {
    const alone = await openFixture()
    try {
      expect((await send("GET", "/api/v1/backup", { query: "tenant=*" })).outcome).toBe("200")
      expect((await send("POST", "/api/v1/tokens", { query: "tenant=default" }, alone)).outcome).toBe("201")
      expect((await send("POST", "/api/v1/leave", { query: "tenant=default" }, alone)).outcome).toBe("204")
      expect((await send("GET", "/api/v1/tokens", { header: "default" }, alone)).json).toHaveLength(3)
    } finally {
      await alone.close()
    }
  })

  test("says so in /openapi.json", () => {
    const { paths } = describeApi("0.7.0", ROUTES) as { paths: Record<string, { post: { parameters: unknown[] } }> }
    expect(JSON.stringify(paths["/api/v1/leave"]!.post.parameters)).toContain("acts on all tenants")
  })
})

describe("tokens", () => {
  const create = (sent: Sent) => send("POST", "/api/v1/tokens", sent)

  test.each<Sent>([
    { query: "tenant=acme", body: { access: "write" } },
    { header: "acme", body: { access: "write" } },
    { query: "tenant=ACME&tenant=acme", body: { access: "write", tenant: "Acme" } },
    { query: "tenant=*", body: { access: "write", tenant: "acme" } },
    { header: "*", query: "tenant=acme", body: { access: "write" } },
  ])("%j creates a token that reaches only acme", async (sent) => {
    const { token, tenant } = (await create(sent)).json
    const headers = { Authorization: `Bearer ${token}` }
    const { status } = await fetch(`${fixture.url}/api/v1/tenants`, { method: "POST", headers, body: '{"name":"x"}' })
    expect({ tenant, status }).toEqual({ tenant: "acme", status: 403 })
  })

  test.each<[Sent, string]>([
    [{ query: "tenant=acme", body: { access: "write", tenant: "beta" } }, "400 query_invalid"],
    [{ header: "acme", body: { access: "write", tenant: "beta" } }, "400 query_invalid"],
    [{ header: "acme", query: "tenant=*", body: { access: "write" } }, "400 query_invalid"],
    [{ query: "tenant=acme", body: { tenants: ["acme", "beta"] } }, "400 query_invalid"],
    [{ query: "tenant=acme" }, "400 token_spec_invalid"],
    [{ query: "tenant=default", body: { role: "server" } }, "400 token_spec_invalid"],
    [{ body: { access: "write", tenant: "*" } }, "404 tenant_not_found"],
    [{ query: "tenant=", body: { access: "write" } }, "404 tenant_not_found"],
  ])("%j creates none", async (sent, expected) => {
    const before = await fixture.client.list("tokens")
    const { outcome } = await create(sent)
    const created = (await fixture.client.list("tokens")).length - before.length
    expect({ outcome, created }).toEqual({ outcome: expected, created: 0 })
  })

  test("without a tenant, and with *, a token is for all tenants", async () => {
    for (const query of ["", "tenant=*"]) {
      const { outcome, json } = await create({ query, body: { access: "read" } })
      expect({ outcome, tenant: json.tenant }).toEqual({ outcome: "201", tenant: undefined })
    }
  })

  test("a tenant's list and removal keep to the tokens that reach nothing else", async () => {
    const bodies = [{ access: "read", tenant: "beta" }, { tenants: ["beta"] }, { tenants: ["acme", "beta"] }, {}]
    const ids: string[] = []
    for (const body of bodies) ids.push((await create({ body })).json.id)
    // A removal warns of nodes that have not confirmed it.
    await fixture.node.cluster.announceNode(announcementOf({ id: SELF }))
    fixture.node.cluster.reportProgrammed({ nodeId: SELF, revision: Number.MAX_SAFE_INTEGER })
    const query = "tenant=beta"
    const listed = ((await send("GET", "/api/v1/tokens", { query })).json as TokenView[]).map(({ id }) => id)
    const removals = []
    for (const id of ids) removals.push((await send("DELETE", `/api/v1/tokens/${id}`, { query })).outcome)
    expect({ listed: listed.sort(), removals }).toEqual({
      listed: ids.slice(0, 2).sort(),
      removals: ["204", "204", "404 token_unknown", "404 token_unknown"],
    })
  })
})

test("node update limits a node to the tenant of the query, and makes it no administrator", async () => {
  const other = await openFixture()
  try {
    await other.client.create("tenants", { name: "acme" })
    const cluster = other.node.cluster as LocalCluster
    const { node } = await cluster.join(await joinRequest(cluster, { name: "n2" }))
    await until(() => other.node.clusterState.nodes.has(node.id))
    const update = (access: string) =>
      send("POST", "/api/v1/nodes/n2/update", { query: "tenant=acme", body: { access } }, other)
    await update("limited")
    const { outcome } = await update("admin")
    const { tenants } = await other.client.get("nodes", "n2")
    expect({ outcome, tenants }).toEqual({ outcome: "400 query_invalid", tenants: ["acme"] })
  } finally {
    await other.close()
  }
})

test("a removal is refused if its query widens the header's tenant, or its body takes back the force", async () => {
  const outcome = async (sent: Sent) => (await send("DELETE", "/api/v1/networks/red", sent)).outcome
  expect({
    widened: await outcome({ query: "tenant=*", header: "acme" }),
    unforced: await outcome({ query: "force", body: { force: false } }),
  }).toEqual({ widened: "400 query_invalid", unforced: "422 request_invalid" })
})

test("an empty name does not stand for any node, network or tenant", async () => {
  const messages = [
    (await send("DELETE", "/api/v1/workloads/web", { query: "node=" })).message,
    (await send("POST", "/api/v1/endpoints/web/free", { query: "network=" })).message,
    (await send("DELETE", "/api/v1/networks/red", { query: "tenant=" })).message,
  ]
  expect(messages).toEqual(["node : not found", "network : not found", "tenant : not found"])
})

describe("what drops nothing goes on working", () => {
  test.each<Sent>([
    { body: {} },
    { body: "null" },
    { body: " \n" },
    { body: { force: false } },
    { body: { force: true } },
    { body: { name: "green", tenant: "default", dryRun: false } },
    { query: "force&tenant=default", body: { force: true, tenant: "default" } },
    { query: "force=1&force=true" },
  ])("a removal with %j", async (sent) => {
    await fixture.client.create("networks", { name: "green" })
    expect((await send("DELETE", "/api/v1/networks/green", sent)).outcome).toBe("204")
  })

  test.each<[string, Sent]>([
    ["query", { query: "tenant=acme", header: "default", body: { name: "by-query" } }],
    ["body", { query: "tenant=default", body: { name: "by-body", tenant: "acme" } }],
  ])("the tenant of a new network is that of the %s", async (_, sent) => {
    expect((await send("POST", "/api/v1/networks", sent)).json.tenant).toBe("acme")
  })

  test.each<[string, Sent]>([
    ["backup", { query: "_=1712&stale=no" }],
    ["networks", { query: "tenant=acme&tenant=beta", header: "default" }],
    ["nodes", { query: "tenant=acme" }],
  ])("a read of %s with %j", async (path, sent) => {
    expect((await send("GET", `/api/v1/${path}`, sent)).outcome).toBe("200")
  })
})
