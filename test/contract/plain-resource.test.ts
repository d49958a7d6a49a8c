/** What a row made with `plainResource` gets without further code. The row is added before anything reads the table. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import * as z from "zod"
import { silentLog } from "../../src/base/log.ts"
import type { LocalCluster } from "../../src/cluster/local-cluster.ts"
import { systemClock } from "../../src/linux/system-clock.ts"
import { FEATURES } from "../../src/model/features.ts"
import { nameSchema } from "../../src/model/names.ts"
import { plainResource, RESOURCES } from "../../src/model/resources.ts"
import type { Fixture } from "./api-fixture.ts"

const spec = z.strictObject({ name: nameSchema, hue: z.int() })
Object.assign(FEATURES, { colours: "0.3.0" })
Object.assign(RESOURCES, { colours: plainResource({ kind: "colour", since: "colours" as "tunnel", spec, max: 2 }) })
const COLOURS = "colours" as "networks"

const { CatalogCache } = await import("../../src/agent/catalog/catalog-cache.ts")
const { clusterHandler } = await import("../../src/cluster/rpc/peer-handler.ts")
const { FOLLOW_METHOD } = await import("../../src/cluster/rpc/methods.ts")
const { snapshotOf } = await import("../../src/cluster/stream/interest-filter.ts")
const { MemoryNetwork } = await import("../../src/transport/memory/memory-network.ts")
const { answer, refusal } = await import("./api-answers.ts")
const { openFixture, SELF } = await import("./api-fixture.ts")
const { eventually, joinRequest, outcome } = await import("./cluster-harness.ts")

let fixture: Fixture
let cluster: LocalCluster

async function setVersion(version: string): Promise<void> {
  await fixture.node.waitForRevision((await cluster.updateNode({ id: SELF, facts: { version } })).revision)
}

const create = (name: string) => fixture.client.create(COLOURS, { name, hue: 7 } as { name: string })

beforeEach(async () => {
  fixture = await openFixture()
  cluster = fixture.node.cluster as LocalCluster
  await setVersion("0.3.0")
})
afterEach(() => fixture.close())

test("is created, listed by name, shown and removed, and each change is audited", async () => {
  const [red, blue] = [await create("red"), await create("Blue")]
  expect(red as object).toEqual({
    id: expect.stringMatching(/^[0-9a-f]{64}$/),
    name: "red",
    hue: 7,
    created: red.created,
  })
  expect(await fixture.client.list(COLOURS)).toEqual([blue, red])
  expect(await fixture.client.get(COLOURS, "blue")).toEqual(blue)
  expect(await fixture.client.get(COLOURS, red.id)).toEqual(red)
  expect(await fixture.client.get(COLOURS, red.id.slice(0, 12))).toEqual(red)
  await fixture.client.remove(COLOURS, "RED")
  expect(await fixture.client.list(COLOURS)).toEqual([blue])
  const audited = fixture.audit.lines.map((line) => JSON.stringify(line).match(/colour (create|rm)/)?.[0])
  expect(audited).toEqual(["colour create", "colour create", "colour rm"])
})

test("refuses a taken name, an unknown one, a wrong body and a record beyond the limit", async () => {
  await create("red")
  expect(await refusal(create("Red"))).toBe("409 record_exists")
  expect(await answer(fixture.socket, "GET", "/api/v1/colours/rde")).toBe("404 record_not_found: colour rde: not found")
  expect(await answer(fixture.socket, "POST", "/api/v1/colours", '{"name":"x"}')).toContain("request_invalid")
  await create("green")
  expect(await refusal(create("blue"))).toBe("409 records_exhausted")
  await fixture.client.remove(COLOURS, "red")
  expect((await create("red")).name).toBe("red")
})

test("the calls between nodes take only plain resources and valid specs", async () => {
  expect(await outcome(cluster.createRecord({ resource: "tokens", spec: {} }))).toContain("params_invalid")
  expect(await outcome(cluster.removeRecord({ resource: "nodes", id: SELF }))).toContain("params_invalid")
  expect(await outcome(cluster.createRecord({ resource: COLOURS, spec: { name: "a/b" } }))).toContain("params_invalid")
})

test("needs a token over TCP, and one of a server to change", async () => {
  const status = async (method: string, token: string, body?: string) =>
    (await fetch(`${fixture.url}/api/v1/colours`, { method, body, headers: { "X-Consul-Token": token } })).status
  const { client, server } = fixture.tokens
  const body = '{"name":"red","hue":1}'
  const statuses = [await status("GET", ""), await status("GET", client), await status("POST", client, body)]
  expect([...statuses, await status("POST", server, body)]).toEqual([401, 200, 403, 201])
})

test("is described in OpenAPI", async () => {
  const text = JSON.stringify(await fixture.client.openApi())
  for (const name of ["listColours", "createColour", "getColour", "removeColour", "schemas/Colour", "ColourSpec"])
    expect(text).toContain(`${name}"`)
})

test("is refused while a member is older, and an older node cannot join while one exists", async () => {
  await setVersion("0.2.0")
  const tooOld = "conflict nodes_too_old: colour create: needs version 0.3.0 on every node; older: swarm-01 (0.2.0)"
  expect(await outcome(create("red"))).toBe(tooOld)
  expect(await outcome(cluster.createRecord({ resource: COLOURS, spec: { name: "red", hue: 1 } }))).toBe(tooOld)
  await setVersion("0.3.0")
  await create("red")
  const joining = async () => outcome(cluster.join(await joinRequest(cluster, { version: "0.2.0" })))
  expect(await joining()).toContain("nodes_too_old: cannot join: the cluster has a colour: needs version 0.3.0")
  await fixture.client.remove(COLOURS, "red")
  expect(await joining()).toBe("ok")
})

const PEER = { nodeId: SELF, name: "swarm-01", role: "client" } as const

test("is never streamed to a node that runs a release, whatever its record says", async () => {
  const sent: string[] = []
  const publisher = {
    send: (message: unknown) => void sent.push(new TextDecoder().decode(message as Uint8Array)),
    end: (error?: Error) => void sent.push(`end: ${error?.message}`),
    onClose() {},
  }
  clusterHandler(cluster).subscribe(FOLLOW_METHOD, { fromRevision: 0 }, { peer: PEER }, publisher)
  await create("red")
  await eventually(() => sent.length > 1)
  expect(sent.slice(1)).toEqual(["end: node swarm-01: the cluster has a colour, which needs version 0.3.0"])
})

test("is streamed to a node of this version", async () => {
  await create("red")
  const network = new MemoryNetwork()
  const identity = { clusterId: "c", recoveryEpoch: 0 }
  const credentials = { identity: PEER, signedBy: "authority", trusts: "authority" }
  const listener = await network.listen({
    ...{ host: "127.0.0.1", port: 0, cluster: identity, handler: clusterHandler(cluster) },
    credentials: { ...credentials, identity: { ...PEER, role: "server" } },
  })
  const connection = await network.connect({ address: `127.0.0.1:${listener.port}`, expect: identity, credentials })
  const first = Promise.withResolvers<unknown>()
  connection.subscribe(FOLLOW_METHOD, { fromRevision: 0 }, first.resolve, first.reject)
  expect(new TextDecoder().decode((await first.promise) as Uint8Array)).toContain('"type":"colour"')
  await listener.close()
})

test("a cached catalog with one has a format that the releases ignore", async () => {
  const path = join(fixture.dir, "catalog.json")
  const cache = new CatalogCache({ path, clusterId: "c", nodeId: "n", clock: systemClock, log: silentLog }, () => ({
    ...snapshotOf(fixture.node.catalog, null),
    ...{ epoch: 0, networks: null },
  }))
  const format = async () => {
    cache.changed()
    await cache.flush()
    return JSON.parse(readFileSync(path, "utf8").split("\n")[1]!).format
  }
  expect(await format()).toBe(1)
  await create("red")
  expect(await format()).toBe(2)
  expect(cache.load()?.changes.map(({ type }) => type as string)).toContain("colour")
  await cache.close()
})
