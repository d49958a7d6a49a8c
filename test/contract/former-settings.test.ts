/** The settings of `network update` pass from a network that Docker removes to Docker's next network of that name. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { FORMER_SETTINGS_MAX } from "../../src/cluster/networks/former-settings.ts"
import { entriesWithPrefix } from "../../src/cluster/records.ts"
import type { NetworkUpdate } from "../../src/model/networks/network.ts"
import { formerSettingsPrefix } from "../../src/model/store/keys.ts"
import { DRIVER } from "../../src/plugins/docker/docker-api.ts"
import { specOf } from "../../src/plugins/docker/networks/network-spec.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { type Harness, localHarness } from "./cluster-harness.ts"

const UPDATE = {
  secure: true,
  flows: true,
  egressFlows: true,
  labelRules: true,
  proxyLabels: false,
  consul: "write",
  consulPrefix: "apps/shop/",
} as const

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
})
afterEach(() => h.close())

const idOf = (name: string) => h.local.storedClusterState().get("networks", name).id
const update = (settings: NetworkUpdate, name = "shop") => h.local.updateNetwork({ id: idOf(name), ...settings })
const down = (name = "shop") => h.local.removeNetwork({ id: idOf(name), force: false, prune: { exceptNode: h.node } })

async function up(Options: Record<string, string> = {}, Name = "shop", tenant = "default") {
  const asked = { Id: "", Name, Driver: DRIVER, Options, Labels: {}, IPAM: { Driver: DRIVER } }
  return (await h.local.createNetwork({ ...specOf(asked, []), tenant })).network
}

test("all settings outlast every removal by Docker, and an edit applies beside them", async () => {
  await up()
  await update(UPDATE)
  await down()
  await up()
  await down()
  expect(await up({ mtu: "1300" })).toMatchObject({ ...UPDATE, wasUnencrypted: true, mtu: 1300 })
})

test("an edited driver option overrides the update of its setting", async () => {
  await up({ "proxy-labels": "false" })
  await update({ proxyLabels: true })
  await down()
  const unchanged = (await up({ "proxy-labels": "false" })).proxyLabels
  await update({ proxyLabels: false })
  await down()
  const edited = (await up({ "proxy-labels": "true" })).proxyLabels
  expect({ unchanged, edited }).toEqual({ unchanged: true, edited: true })
})

test("what driver options have set goes with them", async () => {
  await up({ closed: "true", encrypted: "true", "proxy-labels": "false" })
  await update({ flows: true })
  await down()
  const network = await up()
  expect(network).toMatchObject({ flows: true, secure: false, proxyLabels: "default" })
  expect(network).not.toContainAnyKeys(["closed", "labelRules"])
})

test("a file that closes its network closes it again after an update has opened it", async () => {
  await up({ closed: "true" })
  await update({ closed: false })
  await down()
  expect((await up({ closed: "true" })).closed).toBe(true)
})

test.each<[string, () => Promise<unknown>]>([
  ["`network rm`", () => h.local.removeNetwork({ id: idOf("shop"), force: false })],
  [
    "`network rm` after Docker's removal",
    () => down().then(() => h.local.forgetSettings({ name: "shop", tenant: "default" })),
  ],
  [
    "another network of that name",
    async () => {
      await down()
      const { network } = await h.local.createNetwork({ name: "shop" })
      expect(network.consul).toBeUndefined()
      await h.local.removeNetwork({ id: network.id, force: false })
    },
  ],
])("%s drops the settings", async (_, drop) => {
  await up()
  await update({ consul: "write" })
  await drop()
  expect((await up()).consul).toBeUndefined()
})

test("settings that a leader of 0.5.0 has left behind go with the network that it created", async () => {
  await up()
  await update({ consul: "write" })
  await down()
  const left = [...entriesWithPrefix(h.store, formerSettingsPrefix("default"))]
  await up()
  await update({ consul: "off" })
  await h.store.transact({ operations: left.map(({ key, value }) => ({ op: "put", key, value })) })
  await down()
  expect((await up()).consul).toBeUndefined()
})

test("beyond the bound the oldest settings are dropped, but no encryption and none of another tenant", async () => {
  await h.local.createTenant({ name: "acme" })
  const { id } = await up({}, "shop", "acme")
  await h.local.updateNetwork({ id, flows: true })
  await h.local.removeNetwork({ id, force: false, prune: { exceptNode: h.node } })
  for (let n = 0; n <= FORMER_SETTINGS_MAX; n++) {
    await up({}, `n${n}`)
    await update({ flows: true, secure: n === 0 }, `n${n}`)
    await down(`n${n}`)
  }
  const secure = await up({}, "n0")
  const oldest = await up({}, "n1")
  const next = await up({}, "n2")
  const other = await up({}, "shop", "acme")
  expect({ secure: secure.secure, oldest: oldest.flows, next: next.flows, other: other.flows }).toEqual({
    other: true,
    secure: true,
    oldest: undefined,
    next: true,
  })
})
