/** What decisions about many services and rules read from the store, and that their indexes change no result. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { Draft } from "../../src/cluster/draft.ts"
import { readRecord } from "../../src/cluster/records.ts"
import { decideService, newService } from "../../src/cluster/services/services.ts"
import type { ApplyRequest } from "../../src/model/file/apply.ts"
import type { NetworkEntry } from "../../src/model/file/schema.ts"
import { parsePortMapping } from "../../src/model/ports/port-mapping.ts"
import type { ServiceRecord } from "../../src/model/services/service.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { seededRandom } from "../support/seed.ts"
import { endpointSpec, type Harness, localHarness, networkSpec, outcome } from "./cluster-harness.ts"

const OBJECTS = 200
/** A scan for each object would read OBJECTS / 2 on average. */
const READS_PER_OBJECT_MAX = 45

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
})
afterEach(() => h.close())

/** Keys that are asked for, and entries of ranges. */
async function readsOf(work: () => Promise<unknown>): Promise<number> {
  const get = spyOn(h.store, "get")
  const range = spyOn(h.store, "range")
  await work()
  const pages = range.mock.results.map(({ value }) => (value as { entries: unknown[] }).entries.length)
  const reads = pages.reduce((sum, length) => sum + length, get.mock.calls.length)
  get.mockRestore()
  range.mockRestore()
  return reads
}

function apply(name: string, entry: NetworkEntry, more: ApplyRequest & { tenant?: string } = {}) {
  return h.local.applyFile({ name, networks: { [name]: { subnet: "10.8.0.0/16", ...entry } }, ...more })
}

function services(entryOf: (at: number) => object = () => ({}), prefix = "s"): NetworkEntry {
  const entries = Array.from({ length: OBJECTS }, (_, at) => [`${prefix}${at}`, { port: 80, ...entryOf(at) }])
  return { services: Object.fromEntries(entries) }
}

function rules(count: number, first = 0): NetworkEntry {
  return { rules: Array.from({ length: count }, (_, at) => ({ from: `a${first + at}`, to: "b", port: 80 })) }
}

test("a file of services reads the same for each: created, changed, repeated, replaced and removed", async () => {
  const { network } = await h.local.createNetwork(networkSpec("other"))
  const ports = Array.from({ length: OBJECTS }, (_, at) => parsePortMapping(`${30_000 + at}:80`))
  await h.local.createEndpoints([endpointSpec(network.id, h.node, "web", { ports })])
  const published = (first: number) => (at: number) => ({ publish: `${first + at}:80` })
  const files = {
    created: () => apply("red", services(published(10_000))),
    "dry run": () => apply("red", services(published(10_001)), { dryRun: true }),
    changed: () => apply("red", services(published(10_001))),
    repeated: () => apply("red", services(published(10_001))),
    replaced: () => apply("red", services(published(10_000), "t"), { prune: true }),
    removed: () => apply("red", {}, { prune: true }),
  }
  for (const [what, file] of Object.entries(files))
    expect(await readsOf(file), what).toBeLessThan(OBJECTS * READS_PER_OBJECT_MAX)
})

test("the stages of many changed services end in few commits", async () => {
  await apply("red", services())
  const { revision } = await apply(
    "red",
    services(() => ({ select: "web" })),
  )
  const staged = () =>
    h.local
      .storedClusterState()
      .records("services")
      .values()
      .filter((each) => each.previous ?? each.leaving)
  await h.clock.pass(10_000)
  expect([staged().toArray(), h.store.revision - revision < 10]).toEqual([[], true])
})

test("a file of rules reads the same for each, in a cluster with many and on a tenant's network", async () => {
  for (const name of ["a", "b"]) await apply(name, rules(1_010))
  expect(await readsOf(() => apply("c", rules(OBJECTS)))).toBeLessThan(OBJECTS * READS_PER_OBJECT_MAX)
  await h.local.createTenant({ name: "blue" })
  const ofTenant = () => apply("d", rules(OBJECTS), { tenant: "blue" })
  await apply("d", {}, { tenant: "blue" })
  await apply("d", rules(OBJECTS, OBJECTS), { tenant: "blue" })
  expect(await outcome(ofTenant())).toContain("256 ports and ranges")
  const replaced = () => apply("d", rules(OBJECTS), { tenant: "blue", prune: true })
  expect(await readsOf(replaced)).toBeLessThan(OBJECTS * READS_PER_OBJECT_MAX)
})

test("one service or rule among many reads no others, also after a removal", async () => {
  await apply("red", { ...services((at) => ({ publish: `${10_000 + at}:80` })), ...rules(OBJECTS) })
  for (const name of ["a", "b"]) await apply(name, rules(1_000))
  const networkId = h.local.storedClusterState().findNetwork("red")!.id
  const create = async (at: number) => {
    await h.local.createService({ name: `n${at}`, networkId, ports: [80], publish: [`${20_000 + at}:80`] })
    await h.local.addRule({ networkId, from: `n${at}`, to: "b" })
  }
  // Each call creates two objects, and the history reads a few keys for each.
  const readsMax = READS_PER_OBJECT_MAX + 15
  await create(0)
  expect(await readsOf(() => create(1))).toBeLessThan(readsMax)
  await h.local.removeService({ id: h.local.storedClusterState().get("services", "s0").id })
  for (const at of [2, 3]) expect(await readsOf(() => create(at))).toBeLessThan(readsMax)
})

test("the address that an endpoint gives up is the next of a service", async () => {
  const { network } = await h.local.createNetwork(networkSpec("red"))
  const { endpoints } = await h.local.createEndpoints([endpointSpec(network.id, h.node, "w", { ip: "10.65.10.253" })])
  const vipOf = async (name: string) =>
    (await h.local.createService({ name, networkId: network.id, ports: [80] })).service.vips[0]
  expect([await vipOf("a"), await vipOf("b")]).toEqual(["10.65.10.254", "10.65.10.252"])
  await h.local.removeEndpoints([endpoints[0]!.id])
  expect([await vipOf("c"), await vipOf("d")]).toEqual(["10.65.10.253", "10.65.10.251"])
})

test("indexes that have followed random changes decide as new ones do", async () => {
  const random = seededRandom()
  const below = (count: number) => random.below(count)
  const subnets = ["10.1.0.0/24", "10.2.0.0/26", "fd00:1::/64"].map((subnet) => ({ subnet }))
  const { id: networkId } = (await h.local.createNetwork({ name: "red", subnets })).network
  const publish = () => (below(3) > 0 ? [] : [`127.0.0.${1 + below(9)}:${65_530 + below(6)}:80`])
  const clusterState = () => h.local.storedClusterState()
  const anyOf = (records: Map<string, unknown>) => [...records.keys()][below(records.size)] ?? "none"
  const chosen = ({ vips, transit }: ServiceRecord) => JSON.stringify([vips, transit])
  const create = async () => {
    const request = { name: `s${below(2_000)}`, networkId, ports: [80], publish: publish() }
    let expected = ""
    let found = ""
    const onDraft = async () => {
      const service = newService(request, { id: "0".repeat(64), created: "" })
      expected = chosen(decideService(new Draft(h.store), clusterState(), service, request).result)
    }
    const onStore = async () => {
      found = chosen(readRecord(h.store, "services", (await h.local.createService(request)).service.id)!)
    }
    const expectedOutcome = await outcome(onDraft())
    expect([await outcome(onStore()), found]).toEqual([expectedOutcome, expected])
  }
  const others = [
    () => h.local.removeService({ id: anyOf(clusterState().records("services")) }),
    () => h.local.removeService({ id: anyOf(clusterState().records("services")) }),
    () => h.local.updateService({ id: anyOf(clusterState().records("services")), publish: publish() }),
    () => h.local.updateService({ id: anyOf(clusterState().records("services")), vip: `10.1.0.${2 + below(250)}` }),
    () =>
      h.local.createEndpoints([endpointSpec(networkId, h.node, `w${below(40)}`, { ip: `10.1.0.${200 + below(54)}` })]),
    () => h.local.removeEndpoints([anyOf(clusterState().endpoints)]),
  ]
  for (let step = 0; step < 1_600; step++)
    if (below(3) === 0) await create()
    else await outcome(others[below(others.length)]!())
})
