/** A token without `access` joins nodes, and no path of the API accepts it. */
import { afterEach, describe, expect, test } from "bun:test"
import { CONSUL_ENDPOINTS } from "../../src/api/consul/table.ts"
import { ROUTES } from "../../src/api/routes/table.ts"
import { line } from "../../src/cli/commands/fixtures.ts"
import { ovl } from "../../src/cli/testing.ts"
import type { LocalCluster } from "../../src/cluster/local-cluster.ts"
import { refusal } from "./api-answers.ts"
import { type Fixture, type FixtureOptions, openFixture } from "./api-fixture.ts"
import { joinRequest } from "./cluster-harness.ts"

let fixture: Fixture
afterEach(() => fixture.close())

async function open(options: FixtureOptions = {}): Promise<LocalCluster> {
  fixture = await openFixture({ ...options })
  return fixture.node.cluster as LocalCluster
}

const run = (words: string, env = {}) => ovl(line(words), { daemon: fixture.client, env })

const REQUESTS = [
  ...ROUTES.map(({ method, path }) => ({ method, path: path.replace(/:\w+/g, "x") })),
  ...CONSUL_ENDPOINTS.flatMap(({ methods, path }) =>
    methods.map((method) => ({ method, path: path.endsWith("/") ? `${path}x` : path })),
  ),
]

describe.each(["server", "client"] as const)("on a %s", (role) => {
  test("every route and every path of Consul refuses it, however it is presented", async () => {
    await open({ role })
    const { token } = await fixture.client.createToken({ role: "server" })
    const forms: { query: string; headers: Record<string, string> }[] = [
      { query: "", headers: { Authorization: `Bearer ${token}` } },
      { query: "", headers: { "X-Consul-Token": token } },
      { query: `?token=${token}`, headers: {} },
    ]
    const accepted = []
    for (const { method, path } of REQUESTS)
      for (const { query, headers } of forms) {
        const response = await fetch(`${fixture.url}${path}${query}`, { method, headers })
        await response.body?.cancel()
        if (response.status !== 403) accepted.push(`${method} ${path}: ${response.status}`)
      }
    expect(accepted).toEqual([])
  })
})

test("with the prefix of an ordinary token, it is unknown", async () => {
  const cluster = await open()
  const { token } = await fixture.client.createToken({ role: "server", joinOnly: true })
  expect(await refusal(cluster.checkToken({ token: token.replace("ovl2", "ovl1") }))).toBe("403 token_unknown")
})

test("it joins an administrator as often as its uses allow", async () => {
  const cluster = await open()
  const { token } = await fixture.client.createToken({ uses: 1 })
  const { node } = await cluster.join(await joinRequest(cluster, { token }))
  const second = await refusal(cluster.join(await joinRequest(cluster, { token, name: "n3", address: "192.168.1.53" })))
  expect({ tenants: node.tenants, second }).toEqual({ tenants: undefined, second: "403 token_expired" })
})

test("no request gets a token that does both", async () => {
  const cluster = await open()
  const { token } = await fixture.client.createToken({ joinOnly: false })
  const printed = (await run("token create --no-join-only")).stdout.trim()
  const refusals = await Promise.all([token, printed].map((each) => refusal(cluster.checkToken({ token: each }))))
  expect(refusals).toEqual(["403 token_role", "403 token_role"])
})

test("token ls shows it", async () => {
  await open()
  const id = (await run("token create --join-only --role server")).stdout.split(".")[2]!
  expect((await run("token ls")).stdout).toMatch(new RegExp(`${id} +server join-only `))
  expect(await fixture.client.list("tokens")).toContainEqual(expect.objectContaining({ id, joinOnly: true }))
})

test("the option is refused beside --access, where its variable does not apply", async () => {
  await open()
  const byOption = await run("token create --join-only --access read")
  const byVariable = await run("token create --access read", { OVL_TOKEN_CREATE_JOIN_ONLY: "1" })
  expect({ byOption: byOption.status, byVariable: byVariable.status }).toEqual({ byOption: 2, byVariable: 0 })
})
