/** `ovl network rm` against the real API and cluster: what it says beforehand and afterwards. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { VERSION } from "../../src/base/version.ts"
import { ovl } from "../../src/cli/testing.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"

let api: Fixture
const run = (line: string) => ovl(line.split(" "), { daemon: api.client })

beforeEach(async () => {
  api = await openFixture({ version: VERSION })
  const { client } = api
  await client.create("networks", { name: "red", subnets: [{ subnet: "10.1.0.0/24" }] })
  await client.attach({ network: "red", name: "ledger", netns: "/run/netns/ledger" })
  await api.node.cluster.addRule({ networkId: await idOfRed(), from: "report", to: "ledger", ports: ["5432"] })
  await api.node.cluster.addRoute({ networkId: await idOfRed(), to: "192.168.7.0/24", via: "ledger" })
  const { revision } = await api.node.cluster.createService({ networkId: await idOfRed(), name: "db", ports: [5432] })
  await api.node.waitForRevision(revision)
})
afterEach(() => api.close())

const idOfRed = async () => (await api.client.get("networks", "red")).id
const RULE = "report to ledger on 5432/tcp"
const ROUTE = "to 192.168.7.0/24 via ledger"
const SERVICE = "db (10.1.0.254) on 5432/tcp for db"
const ENDPOINT = "namespace ledger on swarm-01 (10.1.0.2/24)"

test("a dry run lists all that would go, and changes nothing", async () => {
  const { revision } = api.store
  const ends = [
    "network red",
    `rule of red: ${RULE}`,
    `route of red: ${ROUTE}`,
    `service of red: ${SERVICE}`,
    `endpoint of red: ${ENDPOINT}`,
  ]
  const stderr = `would remove:\n  ${ends.join("\n  ")}\n`
  expect(await run("network rm red --force --dry-run")).toEqual({ status: 0, stdout: "", stderr })
  expect(JSON.parse((await run("network rm red --force --dry-run --json")).stdout)).toEqual({ dryRun: true, ends })
  expect(api.store.revision).toBe(revision)
})

test("a dry run fails as the removal does: for an endpoint, a service and an unknown name", async () => {
  const expectSameRefusal = async (name: string, why: string) => {
    const preview = await run(`network rm ${name} --dry-run`)
    expect(preview.stderr).toContain(why)
    expect(preview).toEqual(await run(`network rm ${name}`))
  }
  await expectSameRefusal("red", "has endpoints")
  await api.client.detach("ledger")
  await expectSameRefusal("red", "has the service db")
  await expectSameRefusal("grey", "not found")
})

test("a removal prints only the name, and warns of all that went with the network", async () => {
  const { status, stdout, stderr } = await run("network rm red --force")
  expect({ status, stdout }).toEqual({ status: 0, stdout: "red\n" })
  for (const text of [RULE, ROUTE, SERVICE, ENDPOINT]) expect(stderr).toContain(`removed with it: ${text}\n`)
})

test("a daemon without the preview removes nothing in a dry run, and still removes by force", async () => {
  spyOn(api.client, "networkRemoval").mockRejectedValue(new OvlError("path_unknown", "no such path"))
  expect((await run("network rm red --force --dry-run")).status).not.toBe(0)
  expect(await api.client.list("networks")).toHaveLength(1)
  expect(await run("network rm red --force")).toMatchObject({ status: 0, stdout: "red\n" })
})
