/** `ovl name` against the real API and cluster: its refusals and warnings. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { VERSION } from "../../src/base/version.ts"
import { ovl } from "../../src/cli/testing.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"

let api: Fixture
const run = (line: string) => ovl(line.split(" "), { daemon: api.client })

beforeAll(async () => {
  api = await openFixture({ version: VERSION })
  await run("network create red --subnet 10.1.0.0/24")
  await run("network create bare --subnet 10.2.0.0/24 --gateway none")
  await run("network create inner --subnet 10.3.0.0/24 --internal --closed")
  await run("network create shut --subnet 10.4.0.0/24 --closed-egress")
  await run("rule add inner --from web --to cache")
  await api.client.attach({ network: "red", name: "db", netns: "/run/netns/db" })
})
afterAll(() => api.close())

test.each([
  ["red nas.lan", "needs either targets or servers"],
  ["red lan --to db --forward 10.9.0.1", "needs either targets or servers"],
  ["red a.*.lan --to db", "only the whole first label"],
  ["red . --forward 10.9.0.1", "cannot stand for all domains"],
  ["red nas.lan --to 192.168.1.300", "is no address"],
  ["red *.lan --forward 10.9.0.1", "a zone includes all names below it"],
  ["red lan --forward 10.9.0.1:5353", "is not an IP address"],
  ["red lan --forward 127.0.0.53", "loopback"],
  ["red lan --forward ::ffff:7f00:1", "loopback"],
  ["red lan --forward 10.1.0.1", "queries would loop"],
  ["bare nas.lan --to db", "has no name server"],
  ["red __proto__ --to db", "is reserved"],
])("name add %s is refused", async (words, why) => {
  expect(await run(`name add ${words}`)).toEqual({ status: 2, stdout: "", stderr: expect.stringContaining(why) })
})

test.each([
  ["red db.red --to 10.9.0.1", "keeps its answer"],
  ["red a.lan --to db --to dv", "has no workload or service dv"],
  ["inner far --forward 10.9.0.1", "ovl route add inner --to 10.9.0.1"],
  ["inner near --forward 10.3.0.9", "no rule allows port 53 of 10.3.0.9"],
  ["shut lan --forward 10.4.0.9", "no rule allows lookups"],
  ["inner six --forward fd00::5", "no IPv6 subnet"],
  ["red nas.local --to db", "without a name server"],
])("name add %s warns", async (words, why) => {
  expect(await run(`name add ${words}`)).toMatchObject({ status: 0, stderr: expect.stringContaining(why) })
})

test("name rm takes any spelling, and leaves the same name of another network", async () => {
  for (const network of ["red", "inner"]) await run(`name add ${network} *.bücher.lan --to 10.9.0.1`)
  expect(await run("name rm inner missing *.Bücher.lan.")).toMatchObject({ status: 3, stdout: "*.Bücher.lan.\n" })
  const left = (await api.client.list("names")).filter(({ name }) => name === "*.xn--bcher-kva.lan")
  expect(left).toMatchObject([{ network: "red" }])
})

test("a zone whose server a rule allows has no warning", async () => {
  await run("rule add inner --from any --to 10.3.0.53 --port 53/udp")
  expect(await run("name add inner good --forward 10.3.0.53")).toEqual({ status: 0, stdout: "good\n", stderr: "" })
})

test.each(["tv.home", "dns:tv.home"])("a rule to %s is pointed to the record's target", async (to) => {
  await run("name add inner *.home --to 10.9.0.7")
  expect((await run(`rule add inner --from any --to ${to}`)).stderr).toContain("write 10.9.0.7")
})
