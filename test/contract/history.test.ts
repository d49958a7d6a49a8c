/** The history on a store in memory: what it records, its bounds and gaps, and who may read it. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { VERSION } from "../../src/base/version.ts"
import { OvlError } from "../../src/base/errors.ts"
import { entriesWithPrefix } from "../../src/cluster/records.ts"
import { createNetwork } from "../../src/cluster/networks/creation.ts"
import { removeNetwork } from "../../src/cluster/networks/removal.ts"
import { updateNetwork } from "../../src/cluster/networks/update.ts"
import type { ChangeBatch } from "../../src/model/cluster-state.ts"
import { LATEST_NONCE_KEY, NONCES_PREFIX } from "../../src/model/store/keys.ts"
import { HISTORY_MAX_BYTES, HISTORY_MAX_CHANGES, REMOVED_TENANTS_KEPT_MAX } from "../../src/model/history/limits.ts"
import { objectText } from "../../src/model/history/object-text.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { transactionCommand } from "../../src/store/state/commands.ts"
import type { Transaction } from "../../src/store/store.ts"
import { type Harness, joinRequest, localHarness, networkSpec, outcome } from "./cluster-harness.ts"
import { entriesOf, olderLeader, pastFile, presentFile, runUndo, dropStoredField } from "./history-fixture.ts"

const RED = {
  subnet: "10.1.0.0/24",
  closed: true,
  rules: [{ from: "web", to: "db", port: 5432 }],
  routes: [{ to: "10.9.0.0/16", via: "gw" }],
  services: { web: { port: 80 } },
}

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
})
afterEach(() => h.close())

const idOf = (name: string, tenant = "default") => h.local.storedClusterState().of(tenant).get("networks", name).id
const applyRed = (tenant = "default") => h.local.applyFile({ name: "shop", networks: { red: RED }, tenant })
const commands = async (tenant?: string) => (await entriesOf(h.local, tenant)).map(({ command }) => command)
const storedText = () =>
  Array.from(entriesWithPrefix(h.store, "ovl/history/"), ({ key, value }) => key + Buffer.from(value)).join("\n")

/** Lets a second pass before and after the time that it returns. */
function moment(): string {
  h.clock.advance(1_000)
  const time = new Date(h.clock.now()).toISOString()
  h.clock.advance(1_000)
  return time
}

/** Calls `inspect` with each transaction before the store gets it. */
function watchTransactions(inspect: (transaction: Transaction) => void): void {
  const transact = h.store.transact.bind(h.store)
  h.store.transact = async (transaction) => {
    inspect(transaction)
    return transact(transaction)
  }
}

test("a past file names the node of a route, although the node was removed since", async () => {
  await h.local.join(await joinRequest(h.local, { name: "pi", address: "192.168.1.60", version: VERSION }))
  await applyRed()
  const { route } = await h.local.addRoute({ networkId: idOf("red"), to: "192.168.7.0/24", nodes: ["pi"] })
  const time = moment()
  await h.local.removeNode({ id: route.nodeIds![0]!, leave: false })
  expect(await pastFile(h.local, time)).toContain("node: pi")
  await h.local.removeRoute({ id: route.id })
  expect(await pastFile(h.local, time)).toContain("node: pi")
})

describe("a removal", () => {
  test("with --force is one change with its author and all removed content, which its undo brings back", async () => {
    await applyRed()
    const before = await presentFile(h.local)
    const author = { node: "swarm-01", user: "root" }
    const { undo } = await h.local.removeNetwork({ id: idOf("red"), force: true, author })
    const { objects, ...removal } = (await entriesOf(h.local)).at(-1)!
    expect(removal).toMatchObject({ change: 2, command: "network rm", author, undo })
    expect(objects.map(objectText)).toEqual([
      "- network red (subnet: 10.1.0.0/24, gateway: 10.1.0.1, vni: 256, closed: true)",
      "- service web in red (port: 80, select: web, check: tcp, interval: 2s, vip: 10.1.0.254)",
      "- rule web to db on 5432/tcp in red",
      "- route to 10.9.0.0/16 in red (via: gw)",
    ])
    expect(undo).toBe("ovl undo 2")
    await runUndo(h.local, undo!)
    expect(await presentFile(h.local)).toBe(before)
  })

  test("that another change interrupts has one undo for all its parts", async () => {
    await applyRed()
    await h.local.createNetwork({ name: "blue" })
    const red = await pastFile(h.local, moment(), "default", ["red"])
    await Promise.all([
      h.local.removeNetwork({ id: idOf("red"), force: true }),
      h.local.addRule({ networkId: idOf("blue"), from: "a", to: "b" }),
    ])
    const undo = "ovl undo 3"
    expect((await entriesOf(h.local)).slice(2)).toMatchObject([
      { command: "network rm", undo },
      { command: "rule add" },
      { command: "network rm", undo },
    ])
    await runUndo(h.local, undo)
    expect(await pastFile(h.local, moment(), "default", ["red"])).toBe(red)
  })

  test("of all that a file owns names its undo in the warning", async () => {
    await applyRed()
    const { problems } = await h.local.applyFile({ name: "shop", prune: true })
    expect(problems?.map(({ hint }) => hint)).toEqual([
      "if the file was cut off, apply a whole copy of it, or undo this: `ovl undo 2`",
    ])
  })

  test("that 0.5.0 has stored has no undo once that would also take back a later removal", async () => {
    await applyRed()
    const clusterState = h.local.storedClusterState()
    await h.local.removeRule({ id: [...clusterState.records("rules").keys()][0]! })
    await h.local.addRule({ networkId: idOf("red"), from: "a", to: "b" })
    await dropStoredField(h.store, "hasUndoCommand")
    const afterAddition = (await entriesOf(h.local))[1]!.undo
    await h.local.removeService({ id: clusterState.get("services", "web").id })
    expect({ afterAddition, afterRemoval: (await entriesOf(h.local))[1]!.undo }).toEqual({
      afterAddition: "ovl export red --at 2 | ovl apply -",
      afterRemoval: null,
    })
  })
})

test("a change and its history are one transaction, and a dry run, a refusal and a repetition leave none", async () => {
  let transactions = 0
  watchTransactions(() => transactions++)
  await h.local.applyFile({ name: "shop", networks: { red: RED }, dryRun: true })
  await applyRed()
  await applyRed()
  await outcome(h.local.createNetwork(networkSpec("red")))
  expect({ transactions, commands: await commands() }).toEqual({ transactions: 1, commands: ["apply"] })
})

test("the stages of a service and services from labels are neither changes nor gaps", async () => {
  await applyRed()
  await h.local.updateService({ id: h.local.storedClusterState().get("services", "web").id, select: "other" })
  await h.local.createService({ name: "auto", networkId: idOf("red"), ports: ["80"], fromLabels: true })
  await h.clock.pass(30_000)
  const services = [...h.local.storedClusterState().records("services").values()]
  expect({ staged: services.map(({ previous, leaving }) => previous ?? leaving), commands: await commands() }).toEqual({
    staged: [undefined],
    commands: ["apply", "service update"],
  })
})

test("no subscriber receives the history", async () => {
  await applyRed()
  await h.local.removeNetwork({ id: idOf("red"), force: true })
  const batches: ChangeBatch[] = []
  const subscription = h.local.follow(
    0,
    (batch) => batches.push(batch),
    () => {},
  )
  await h.local.createNetwork({ name: "blue", author: { node: "swarm-01", user: "somebody" } })
  await h.clock.pass(100)
  subscription.close()
  expect(JSON.stringify(batches).match(/"blue"|"red"|somebody/g)).toEqual(['"blue"'])
})

test("a token in a label is stored as its id", async () => {
  const { token, id } = await h.local.createToken({})
  await h.local.createNetwork({ name: "red", labels: { oops: token } })
  expect(storedText()).toContain(`[token:${id}]`)
  expect(storedText()).not.toContain(token.split(".").at(-1)!)
})

describe("the bounds", () => {
  test("drop the oldest changes of that tenant alone, at the same cost for each change", async () => {
    await h.local.createTenant({ name: "acme" })
    await applyRed("acme")
    await applyRed()
    const early = moment()
    const sizes: number[] = []
    // Only some transactions of a burst have a nonce against reverted disks.
    const isOfMark = (key: string) => key.startsWith(NONCES_PREFIX) || key === LATEST_NONCE_KEY
    watchTransactions(({ operations }) =>
      sizes.push(operations.filter((each) => !("key" in each && isOfMark(each.key))).length),
    )
    for (let n = 0; n < HISTORY_MAX_CHANGES + 5; n++)
      await h.local.updateNetwork({ id: idOf("red"), flows: n % 2 === 0 })
    const entries = await entriesOf(h.local)
    expect({
      kept: [entries.length, entries[0]!.change],
      growth: Math.max(...sizes) - sizes[0]!,
      ofAcme: await commands("acme"),
      byNumber: await outcome(pastFile(h.local, 6)),
      byTime: await outcome(pastFile(h.local, early)),
      oldest: await outcome(pastFile(h.local, 7)),
    }).toEqual({
      kept: [HISTORY_MAX_CHANGES, 7],
      growth: 1,
      ofAcme: ["apply"],
      byNumber: "not_found history_missing: the state before change 6 is not known: the history begins with change 7",
      byTime: `not_found history_missing: the state at ${early} is not known: the history begins at 2026-01-01T00:00:02.000Z`,
      oldest: "ok",
    })
  })

  const bigLabels = (fill: string) => Object.fromEntries(Array.from({ length: 60 }, (_, n) => [n, fill.repeat(1_000)]))

  test("hold for bytes too", async () => {
    const { network } = await h.local.createNetwork({ name: "red" })
    for (let n = 0; n < 50; n++) await h.local.updateNetwork({ id: network.id, labels: bigLabels(`${n % 10}`) })
    expect(storedText().length).toBeWithin(0.9 * HISTORY_MAX_BYTES, HISTORY_MAX_BYTES)
  })

  test("refuse no change that is larger than they are, which is a gap of that tenant alone", async () => {
    await h.local.createTenant({ name: "acme" })
    await applyRed("acme")
    await applyRed()
    const networks = Object.fromEntries(Array.from({ length: 75 }, (_, n) => [`n${n}`, { labels: bigLabels("x") }]))
    await h.local.applyFile({ networks })
    expect({
      networks: h.local.storedClusterState().networks.size,
      own: await commands(),
      other: await commands("acme"),
    }).toEqual({
      networks: 77,
      own: ["apply", "gap"],
      other: ["apply"],
    })
  })

  test("keep the histories of the tenants that were removed last", async () => {
    for (let n = 0; n < REMOVED_TENANTS_KEPT_MAX + 2; n++) {
      await h.local.createTenant({ name: `t${n}` })
      await h.local.createNetwork({ name: "red", tenant: `t${n}` })
      await h.local.removeTenant({ name: `t${n}`, force: true })
      moment()
    }
    expect({ isStored: storedText().includes("/t0"), next: await commands("t1") }).toEqual({
      isStored: false,
      next: ["network create", "tenant rm"],
    })
  })
})

describe("without room in the store", () => {
  test("on a full disk a removal works, and is a gap", async () => {
    await applyRed()
    watchTransactions((transaction) => {
      if (transactionCommand(transaction, 0).space !== "none") throw new OvlError("store_full", "the disk is full")
    })
    await h.local.removeRule({ id: [...h.local.storedClusterState().records("rules").keys()][0]! })
    expect({
      rules: h.local.storedClusterState().records("rules").size,
      commands: await commands(),
      earlier: await outcome(pastFile(h.local, 1)),
    }).toEqual({ rules: 0, commands: ["apply", "gap"], earlier: expect.stringContaining("the history has a gap") })
  })

  test("a transaction that only fits without its history is made", async () => {
    watchTransactions(({ operations }) => {
      if (operations.some((each) => "key" in each && each.key.startsWith("ovl/history/")))
        throw new OvlError("transaction_too_large", "too many operations")
    })
    expect({ applied: await outcome(applyRed()), commands: await commands() }).toEqual({
      applied: "ok",
      commands: ["gap"],
    })
  })
})

describe("an older leader", () => {
  const older = () => olderLeader(h.local, h.store, h.clock)

  test("that changes a network leaves a gap, and no file from before it", async () => {
    await applyRed()
    const before = moment()
    await updateNetwork(older(), { id: idOf("red"), closed: false })
    const after = moment()
    const opened = await presentFile(h.local)
    const atOnce = await commands()
    await h.local.removeNetwork({ id: idOf("red"), force: true })
    expect({
      atOnce,
      later: await commands(),
      refused: [await outcome(pastFile(h.local, before)), await outcome(pastFile(h.local, 1))],
      files: [await pastFile(h.local, after), await pastFile(h.local, 2)],
    }).toEqual({
      atOnce: ["apply", "gap"],
      later: ["apply", "gap", "network rm"],
      refused: [expect.stringContaining("has a gap"), expect.stringContaining("has a gap")],
      files: [opened, opened],
    })
  })

  test("that creates and removes a network hides only the time in between", async () => {
    const empty = await presentFile(h.local)
    await applyRed()
    const { network } = await createNetwork(older(), { name: "brief" })
    const within = moment()
    await removeNetwork(older(), { id: network.id, force: false })
    expect({ within: await outcome(pastFile(h.local, within)), earlier: await pastFile(h.local, 1) }).toEqual({
      within: expect.stringContaining("has a gap"),
      earlier: empty,
    })
  })

  test("does not keep the first mistake after the upgrade from being undone", async () => {
    const { network } = await createNetwork(older(), { name: "red" })
    const time = moment()
    const file = await presentFile(h.local)
    await h.local.removeNetwork({ id: network.id, force: false })
    expect(await pastFile(h.local, time)).toBe(file)
  })
})

test("a recovery is a gap, since it may have lost changes", async () => {
  await applyRed()
  await h.local.completeRecovery(1)
  expect({ commands: await commands(), earlier: await outcome(pastFile(h.local, 1)) }).toEqual({
    commands: ["apply", "gap"],
    earlier: "ok",
  })
})

test("a point before the cluster, in the future or beyond the newest change is refused", async () => {
  await applyRed()
  const points = ["2025-12-31T23:59:59Z", "2026-01-02T00:00:00Z", 2, 0]
  const codes = await Promise.all(points.map(async (at) => (await outcome(pastFile(h.local, at))).split(/[ :]/)[1]))
  expect(codes).toEqual(["history_missing", "history_missing", "change_not_found", "change_not_found"])
})

describe("a removed tenant", () => {
  let file: string
  let time: string
  beforeEach(async () => {
    await h.local.createTenant({ name: "acme" })
    await applyRed("acme")
    ;[file, time] = [await presentFile(h.local, "acme"), moment()]
    await h.local.removeTenant({ name: "acme", force: true })
    moment()
  })

  test("is brought back by an administrator", async () => {
    const { undo } = (await entriesOf(h.local, "acme")).at(-1)!
    expect(undo).toBe("ovl tenant create acme && ovl --tenant acme export red --at 2 | ovl --tenant acme apply -")
    await runUndo(h.local, undo!)
    expect(await presentFile(h.local, "acme")).toBe(file)
  })

  test("is hidden from a new tenant of its name", async () => {
    await h.local.createTenant({ name: "acme" })
    await h.local.createNetwork({ name: "blue", tenant: "acme" })
    const own = { tenant: "acme", isAdministrator: false }
    const { entries } = await h.local.listHistory(own)
    expect({
      names: entries.flatMap(({ objects }) => objects.map(({ name }) => name)),
      byNumber: await outcome(h.local.exportAt({ ...own, at: 2 })),
      byTime: await outcome(h.local.exportAt({ ...own, at: time })),
      ofAllTenants: (await entriesOf(h.local, "*")).map(({ isTenantRemoved }) => isTenantRemoved),
    }).toEqual({
      names: ["blue"],
      byNumber: expect.stringContaining("history_missing"),
      byTime: expect.stringContaining("history_missing"),
      ofAllTenants: [true, true, undefined],
    })
  })
})
