/** What becomes of workloads and attached namespaces when their network is removed, and when it returns. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { VERSION } from "../../src/base/version.ts"
import { FORMER_CURSORS_MAX } from "../../src/cluster/networks/former-cursors.ts"
import type { ConnectSpec } from "../../src/model/endpoints/endpoint.ts"
import { FORMER_CURSORS_PREFIX } from "../../src/model/store/keys.ts"
import type { NetworkSpec } from "../../src/model/networks/network.ts"
import type { RunSpec } from "../../src/model/workloads/workload.ts"
import { ClientFixture, type TestClient } from "./client-fixture.ts"
import { until } from "../support/wait.ts"

const SUBNETS: Record<string, string> = { red: "10.65.1.0/24", blue: "10.65.2.0/24", green: "10.65.3.0/24" }
const DB = { name: "db" }

let fixture: ClientFixture
let node: TestClient
beforeEach(async () => {
  fixture = await ClientFixture.start(VERSION)
  node = await fixture.client("c1", "192.168.1.52")
  ids.clear()
})
afterEach(() => fixture.close())

const ids = new Map<string, string>()
const clusterState = () => node.agent.state.replica.clusterState
const networkNamed = (name: string) => clusterState().get("networks", name)
const endpoints = (name = "db", tenant?: string) => [...clusterState().endpointsOfWorkload(name, tenant)]
const joined = () => endpoints().map(({ networkId }) => clusterState().nameOf("networks", networkId))
const problems = () => [...node.agent.workloads.manager.problems(), ...node.agent.endpoints.lostAttachments.problems()]
const codes = () => problems().map(({ code }) => code)
const connect = (network: string, options: Partial<ConnectSpec> = {}) =>
  node.agent.workloads.connections.connect(networkNamed(network), { workload: "db", ...options }, () => {})
const run = (spec: Partial<RunSpec> = {}, tenant?: string) =>
  node.agent.workloads.manager.run({ networks: ["red"], name: "db", detach: true, ...spec }, tenant)

/** Waits until the node has the revision, and has done what follows from it for the workload `db`. */
async function settled(revision: number, tenant?: string): Promise<void> {
  if (isDown) return
  await node.agent.state.replica.waitForRevision(revision)
  await node.agent.workloads.manager.changeNetworks({ ...DB, tenant }, async () => {})
}

async function create(name: string, spec: Partial<NetworkSpec> = {}): Promise<void> {
  const subnets = [{ subnet: SUBNETS[name]! }]
  const { network, revision } = await fixture.cluster.createNetwork({ name, subnets, ...spec })
  ids.set(`${name} ${spec.tenant}`, network.id)
  await settled(revision, spec.tenant)
}

async function remove(name: string, tenant?: string): Promise<void> {
  const { revision } = await fixture.cluster.removeNetwork({ id: ids.get(`${name} ${tenant}`)!, force: true })
  await settled(revision, tenant)
}

async function setClosed(name: string, closed: boolean): Promise<void> {
  await settled((await fixture.cluster.updateNetwork({ id: ids.get(`${name} undefined`)!, closed })).revision)
}

let isDown = false
/** Stops the daemon, does what happens `meanwhile`, and starts it again. */
async function restart(meanwhile: () => unknown = () => {}): Promise<void> {
  await node.stop()
  isDown = true
  await meanwhile()
  isDown = false
  node.start()
  const { workloads, endpoints, synced } = node.agent
  await synced
  await workloads.manager.lifecycle.restoreNamespaces()
  await endpoints.manager.withdrawVanished(true)
  await workloads.manager.lifecycle.resume()
  await settled(clusterState().revision)
}

function losePower(): void {
  node.kernel.apply([{ op: "netns-del", ns: "/run/netns/ovl-db" }], "best-effort")
  rmSync(join(node.runDir, "workloads/db"), { recursive: true })
}

const eventually = (holds: () => boolean) => until(holds, () => `${holds}: ${JSON.stringify(problems())}`)

describe("a workload", () => {
  test("is named while its network is gone, and gets it back with address, interface, aliases and ports", async () => {
    await create("red")
    await run({ name: "first" })
    await run({ aliases: ["sql"], publish: ["8080:80"] })
    await node.agent.workloads.manager.remove({ name: "first" }, { force: true })
    const { ip, ifname, aliases, ports, egress } = endpoints()[0]!
    await remove("red")
    expect(problems()[0]).toMatchObject({
      code: "workload_incomplete",
      message: "workload db waits for network red, which no longer exists",
    })
    await create("red")
    expect(endpoints()).toMatchObject([{ ip, ifname, aliases, ports, egress: { ifname: egress!.ifname } }])
    expect(problems()).toEqual([])
  })

  test.each([
    ["a restart of the daemon", () => {}],
    ["a reboot", losePower],
  ])("gets its address back after %s, also if the node missed the removal", async (_, event) => {
    await create("red")
    await run({ name: "first" })
    await run({ restart: "always" })
    await node.agent.workloads.manager.remove({ name: "first" }, { force: true })
    await restart(() => remove("red").then(event))
    expect(codes()).toEqual(["workload_incomplete"])
    await restart(() => create("red").then(event))
    await eventually(() => endpoints().length === 1)
    expect({ ip: endpoints()[0]!.ip, problems: problems() }).toEqual({ ip: "10.65.1.3/24", problems: [] })
  })

  test.each([
    ["alone", false],
    ["with a route", true],
  ])(
    "keeps its address if another endpoint is first on the network that an undo brings back %s",
    async (_, hasRoute) => {
      await create("red")
      await run({ restart: "always" })
      const { id, vni } = networkNamed("red")
      if (hasRoute) await fixture.cluster.addRoute({ networkId: id, to: "172.30.0.0/24", via: "db" })
      await remove("red")
      const other = await fixture.client("c2", "192.168.1.53")
      await restart(async () => {
        await create("red", { vni })
        await other.agent.state.replica.waitForRevision(fixture.store.revision)
        await other.agent.workloads.manager.run({ networks: ["red"], name: "early", detach: true })
      })
      await eventually(() => endpoints().length === 1)
      expect({ db: endpoints()[0]!.ip, early: endpoints("early")[0]!.ip }).toEqual({
        db: "10.65.1.2/24",
        early: "10.65.1.3/24",
      })
    },
  )

  test("gets each of its networks back, also after a connect to another one", async () => {
    for (const name of ["red", "blue", "green"]) await create(name)
    await run({ networks: ["red", "blue"] })
    for (const name of ["red", "blue"]) await remove(name)
    await connect("green")
    await create("blue")
    expect({ joined: joined().sort(), codes: codes() }).toEqual({
      joined: ["blue", "green"],
      codes: ["workload_incomplete"],
    })
    await create("red")
    expect({ joined: joined().sort(), codes: codes() }).toEqual({ joined: ["blue", "green", "red"], codes: [] })
  })

  test("starts without a lost network once it was connected to another one", async () => {
    for (const name of ["red", "green"]) await create(name)
    await run()
    await remove("red")
    await connect("green")
    await node.agent.workloads.manager.stop(DB, { graceMs: 0 })
    expect(await node.agent.workloads.manager.startAgain(DB)).toMatchObject([{ code: "workload_incomplete" }])
    expect(joined()).toEqual(["green"])
  })

  test("stays off a network that overlaps the one to which it was moved", async () => {
    await create("red")
    await create("green", { subnets: [{ subnet: SUBNETS.red! }] })
    await run()
    await remove("red")
    await connect("green")
    await create("red")
    expect(joined()).toEqual(["green"])
    expect(problems()).toMatchObject([{ message: expect.stringContaining("overlaps") }])
  })

  test("says so until a connect if its requested address is not possible any more", async () => {
    await create("red")
    await run({ ip: "10.65.1.77" })
    await remove("red")
    await create("red", { subnets: [{ subnet: "10.65.9.0/24" }] })
    await restart()
    expect(problems()).toMatchObject([
      { message: "workload db has 10.65.9.2 on red: 10.65.1.77 is not available any more" },
    ])
    await connect("red")
    await node.agent.workloads.manager.stop(DB, { graceMs: 0 })
    expect(await node.agent.workloads.manager.startAgain(DB)).toEqual([])
  })

  test("comes back without an address and a port that were taken meanwhile, and says so", async () => {
    await create("red", { closed: true })
    await run({ publish: ["8080:80"] })
    await remove("red")
    await create("red")
    await run({ name: "taker", publish: ["8080:80"] })
    await setClosed("red", true)
    expect({ ip: endpoints()[0]?.ip, codes: codes() }).toEqual({
      ip: "10.65.1.3/24",
      codes: ["workload_address_changed", "workload_incomplete"],
    })
  })

  test.each([
    ["no", []],
    ["unless-stopped", ["stopped workload db waits for network red, which no longer exists"]],
  ])("that is stopped, with the restart policy %s, starts on the network that returns", async (restart, messages) => {
    await create("red")
    await run({ restart })
    await node.agent.workloads.manager.stop(DB, { graceMs: 0 })
    await remove("red")
    expect(problems().map(({ message }) => message)).toEqual(messages)
    await create("red")
    expect({ warnings: await node.agent.workloads.manager.startAgain(DB), joined: joined() }).toEqual({
      warnings: [],
      joined: ["red"],
    })
  })

  test("never joins another tenant's network of that name", async () => {
    await fixture.cluster.createTenant({ name: "acme" })
    await create("red", { tenant: "acme" })
    await run({}, "acme")
    await remove("red", "acme")
    await create("red")
    await settled(clusterState().revision, "acme")
    expect({ own: endpoints("db", "acme"), problems: problems() }).toMatchObject({
      own: [],
      problems: [{ tenant: "acme" }],
    })
    await create("red", { tenant: "acme" })
    expect(endpoints("db", "acme")).toHaveLength(1)
  })
})

test.each([
  { closing: { closed: true }, hasRebooted: false },
  { closing: { closed: true }, hasRebooted: true },
  { closing: { closedEgress: true }, hasRebooted: false },
])("a workload stays off an open successor after a closing that its node missed: %j", async (each) => {
  await create("red")
  await run({ restart: "always" })
  const { id } = networkNamed("red")
  await restart(async () => {
    if (each.hasRebooted) losePower()
    // Without its cache the node gets a snapshot, as after a long absence, and not each change.
    rmSync(join(node.dataDir, "catalog.json"), { force: true })
    await fixture.cluster.updateNetwork({ id, ...each.closing })
    for (const step of [remove, create, remove, create]) await step("red")
  })
  await eventually(() => codes().includes("network_not_closed"))
  expect(joined()).toEqual([])
  await fixture.cluster.updateNetwork({ id: networkNamed("red").id, ...each.closing })
  await eventually(() => joined().includes("red"))
})

test("the cursors of removed networks are bounded, and one with other subnets inherits none", async () => {
  const { cluster, store } = fixture
  await create("red")
  await run()
  const { vni } = networkNamed("red")
  await remove("red")
  const former = store.get(FORMER_CURSORS_PREFIX + vni)!
  for (let other = 1; other <= FORMER_CURSORS_MAX; other++)
    await store.transact({ operations: [{ op: "put", key: FORMER_CURSORS_PREFIX + other, value: former.value }] })
  await create("red", { vni, subnets: [{ subnet: "10.65.0.0/16" }] })
  await run({ name: "next" })
  expect(endpoints("next")[0]!.ip).toBe("10.65.0.2/16")
  await cluster.removeNetwork({ id: networkNamed("red").id, force: true })
  const kept = store.range(FORMER_CURSORS_PREFIX).entries.map(({ key }) => Number(key.split("/").at(-1)))
  expect({ count: kept.length, hasOldest: kept.includes(1), hasNewest: kept.includes(vni) }).toEqual({
    count: FORMER_CURSORS_MAX,
    hasOldest: false,
    hasNewest: true,
  })
})

describe("a network that was closed and returns open", () => {
  beforeEach(async () => {
    await create("red")
    await run({ restart: "always", ip: "10.65.1.77" })
    await setClosed("red", true)
    await remove("red")
    await create("red")
  })

  test("is not joined, also after a restart and a reboot, until it is closed", async () => {
    for (const event of [() => {}, losePower]) {
      await restart(event)
      expect({ joined: joined(), codes: codes() }).toEqual({ joined: [], codes: ["network_not_closed"] })
    }
    await setClosed("red", true)
    await eventually(() => joined().length === 1)
  })

  test("is not joined by a start, and the hint for a stopped workload accepts it", async () => {
    await node.agent.workloads.manager.stop(DB, { graceMs: 0 })
    await expect(node.agent.workloads.manager.startAgain(DB)).rejects.toMatchObject({ code: "network_not_closed" })
    expect(problems()[0]?.hint).toContain("ovl network disconnect red db && ovl start db && ovl network connect red db")
    await node.agent.workloads.connections.disconnect(networkNamed("red"), "db")
    await node.agent.workloads.manager.startAgain(DB)
    await connect("red")
    expect({ joined: joined(), problems: problems() }).toEqual({ joined: ["red"], problems: [] })
  })

  test("is joined by a connect, with the former address", async () => {
    expect(await connect("red")).toMatchObject({ ip: "10.65.1.77/24" })
    expect(problems()).toEqual([])
    await expect(connect("red")).rejects.toMatchObject({ code: "already_connected" })
  })
})

test("a network that was internal and returns with egress is joined only by a connect", async () => {
  await create("red", { internal: true })
  await run({ restart: "always" })
  await remove("red")
  expect(problems()[0]?.hint).toContain("when red is created again with --internal")
  await create("red")
  for (const event of [() => {}, losePower]) {
    expect({ joined: joined(), codes: codes() }).toEqual({ joined: [], codes: ["network_not_internal"] })
    await restart(event)
  }
  await node.agent.workloads.manager.stop(DB, { graceMs: 0 })
  await expect(node.agent.workloads.manager.startAgain(DB)).rejects.toMatchObject({ code: "network_not_internal" })
  await node.agent.workloads.connections.disconnect(networkNamed("red"), "db")
  await node.agent.workloads.manager.startAgain(DB)
  await connect("red")
  expect({ joined: joined(), problems: problems() }).toEqual({ joined: ["red"], problems: [] })
})

test("a network whose egress was closed is joined again only with closed egress", async () => {
  await create("red", { closedEgress: true })
  await run()
  await remove("red")
  await create("red")
  expect({ joined: joined(), codes: codes() }).toEqual({ joined: [], codes: ["network_not_closed"] })
  await remove("red")
  await create("red", { closedEgress: true })
  await eventually(() => joined().length === 1)
})

describe.each(["red blue", "blue red"])("a workload on %s, whose egress only red has closed,", (order) => {
  const carriers = () => endpoints().filter(({ egress }) => egress)
  const hasEgressAndPort = () => endpoints().some(({ egress, ports }) => egress && ports?.length)
  beforeEach(async () => {
    await create("red", { closedEgress: true })
    await create("blue")
    await run({ networks: order.split(" "), publish: ["8080:80"] })
    await remove("red")
  })

  test("has no egress until red is back", async () => {
    expect(carriers()).toEqual([])
    expect(problems().at(-1)?.message).toContain("while it lacks network red")
    await create("red", { closedEgress: true })
    await eventually(hasEgressAndPort)
  })

  test("gets open egress when it stops waiting for red", async () => {
    await node.agent.workloads.connections.disconnectRemoved("red", DB)
    await eventually(hasEgressAndPort)
  })

  test("gets no egress by a connect to a further network, and all of it back with red", async () => {
    await create("inner", { internal: true, subnets: [{ subnet: "10.99.0.0/24" }] })
    await connect("inner")
    expect(carriers()).toEqual([])
    await create("red", { closedEgress: true })
    await eventually(hasEgressAndPort)
  })

  test("joins blue only after red", async () => {
    await remove("blue")
    await create("blue")
    expect(joined()).toEqual([])
    await create("red", { closedEgress: true })
    await eventually(() => joined().length === 2)
  })

  test("does not start on blue alone if red returns open", async () => {
    await create("red")
    await node.agent.workloads.manager.stop(DB, { graceMs: 0 })
    await expect(node.agent.workloads.manager.startAgain(DB)).rejects.toMatchObject({ code: "network_not_closed" })
  })
})

test("a network that was opened before its removal may return open", async () => {
  await create("red", { closed: true })
  await run()
  await setClosed("red", false)
  await remove("red")
  await create("red")
  expect(joined()).toEqual(["red"])
})

test("a network that version 0.4 has seen last may have been closed", async () => {
  await create("red")
  await run()
  await remove("red")
  const path = join(node.runDir, "workloads/db/workload.json")
  await restart(() => {
    const record = JSON.parse(readFileSync(path, "utf8"), (key, value) =>
      /^(closed|lost)$/.test(key) ? undefined : value,
    )
    writeFileSync(path, JSON.stringify(record))
  })
  await create("red")
  expect({ joined: joined(), codes: codes() }).toEqual({ joined: [], codes: ["network_not_closed"] })
})

describe("a disconnect is not undone", () => {
  beforeEach(async () => {
    for (const name of ["red", "blue"]) await create(name)
    await run({ networks: ["red", "blue"] })
  })

  test("that comes before the removal", async () => {
    await node.agent.workloads.connections.disconnect(networkNamed("blue"), "db")
    await remove("blue")
    await create("blue")
    expect({ joined: joined(), problems: problems() }).toEqual({ joined: ["red"], problems: [] })
  })

  test("that comes while the network is gone", async () => {
    await remove("blue")
    expect(await node.agent.workloads.connections.disconnectRemoved("blue", DB)).toBe(true)
    await restart(() => create("blue"))
    expect({ joined: joined(), problems: problems() }).toEqual({ joined: ["red"], problems: [] })
  })
})

test.each([
  [{}, "10.65.1.2/24"],
  [{ ip: "10.65.1.9" }, "10.65.1.9/24"],
])("a connect with %o still succeeds once after the workload has joined by itself", async (options, ip) => {
  await create("red")
  await run({ publish: ["8080:80"] })
  await remove("red")
  await create("red")
  await connect("red", options)
  expect(endpoints()).toMatchObject([{ ip, ports: [{ hostPort: 8080 }] }])
  await expect(connect("red")).rejects.toMatchObject({ code: "already_connected" })
})

describe("an attached namespace", () => {
  beforeEach(async () => {
    await create("red", { closed: true })
    node.guest("own")
    await node.attach("red", "own")
  })

  test("is named after a restart too, until it is attached again", async () => {
    await restart(() => remove("red"))
    await restart(() => create("red"))
    expect(problems()).toMatchObject([
      {
        message: "namespace own is disconnected from network red, which was removed; the new red lacks --closed",
        hint: expect.stringContaining("`ovl attach --network red --netns /run/netns/own --name own`"),
      },
    ])
    await node.attach("red", "own")
    expect(problems()).toEqual([])
  })

  test.each([
    ["the namespace has ended", () => node.kernel.apply([{ op: "netns-del", ns: "/run/netns/own" }], "best-effort")],
    ["a disconnect", () => node.agent.workloads.connections.disconnectRemoved("red", { name: "own" })],
  ])("is not named after %s", async (_, end) => {
    await remove("red")
    expect(codes()).toEqual(["endpoint_network_removed"])
    await end()
    expect(problems()).toEqual([])
  })

  test("is named with --internal if the new network has egress", async () => {
    await create("blue", { internal: true })
    node.guest("inner")
    await node.attach("blue", "inner")
    await remove("blue")
    await create("blue")
    expect(problems()).toMatchObject([{ message: expect.stringContaining("the new blue lacks --internal") }])
  })

  test("is not named if it was detached first", async () => {
    await node.agent.endpoints.manager.detach("own")
    await remove("red")
    expect(problems()).toEqual([])
  })

  test("stays disconnected if the file of the warnings is damaged", async () => {
    await remove("red")
    await restart(() => writeFileSync(join(node.dataDir, "lost-attachments.json"), "{"))
    await create("red")
    expect({ own: endpoints("own"), damaged: node.agent.stateFiles.damaged.problems().length }).toEqual({
      own: [],
      damaged: 1,
    })
  })
})
