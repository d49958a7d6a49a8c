/** Which backups the cluster records, and what its servers then say. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { existsSync } from "node:fs"
import { join } from "node:path"
import { OvlError } from "../../src/base/errors.ts"
import { VERSION } from "../../src/base/version.ts"
import { ovl } from "../../src/cli/testing.ts"
import { lastBackup } from "../../src/cluster/backups/last-backup.ts"
import { put } from "../../src/cluster/records.ts"
import { backupAge } from "../../src/daemon/backup/backup-age.ts"
import { AUTHORITY_KEY } from "../../src/model/store/keys.ts"
import { createAuthority } from "../../src/transport/tls/certificates.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"

const DAY_MS = 86_400_000
const RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

let api: Fixture
beforeEach(async () => {
  api = await openFixture({ version: VERSION })
})
afterEach(() => api.close())

function save(file = "cluster.age") {
  return ovl(["backup", "save", join(api.dir, file), "--recipient", RECIPIENT], { daemon: api.client })
}

function after(days: number, { isLabHost = false, of = api } = {}) {
  const clock = { now: () => Date.now() + days * DAY_MS }
  return backupAge({ store: of.store, clusterState: of.node.clusterState, clock, isLabHost })
}

const warningsAfter = (...given: Parameters<typeof after>) =>
  after(...given)
    .problems()
    .map(({ level, code }) => `${level} ${code}`)

test("a cluster without a backup is warned from its second day on, but not a lab", () => {
  expect({
    firstDay: warningsAfter(0.9),
    secondDay: warningsAfter(1.1),
    createdInTheFuture: warningsAfter(-30),
    lab: warningsAfter(30, { isLabHost: true }),
    measures: after(30).measures(),
  }).toEqual({
    firstDay: [],
    secondDay: ["warning backup_missing"],
    createdInTheFuture: ["warning backup_missing"],
    lab: [],
    measures: [],
  })
})

test("a backup is good for seven days, and the metric has its age", async () => {
  expect(await save()).toMatchObject({ status: 0, stderr: expect.stringMatching(/^saved /) })
  expect({ sixDays: warningsAfter(6), eightDays: warningsAfter(8), inTheFuture: warningsAfter(-30) }).toEqual({
    sixDays: [],
    eightDays: ["warning backup_outdated"],
    inTheFuture: ["warning backup_outdated"],
  })
  const [measure] = after(6).measures()
  expect(Math.round(measure!.values[0]![1] / 86_400)).toBe(6)
})

test("a backup of a replaced authority is outdated, also on the first day, until the next one is saved", async () => {
  await save()
  await api.store.transact({ operations: [put(AUTHORITY_KEY, await createAuthority())] })
  expect(after(0).problems()).toMatchObject([
    { code: "backup_outdated", message: expect.stringContaining("authority") },
  ])
  await save()
  expect(warningsAfter(2)).toEqual([])
})

test("a backup that was only read, cut off or not written is not recorded", async () => {
  const whole = Buffer.concat(await Array.fromAsync(await api.client.backup()))
  const unwritten = await save("absent/cluster.age")
  spyOn(api.client, "backup").mockImplementation(async () =>
    (async function* () {
      yield whole.subarray(0, -40)
    })(),
  )
  const cutOff = await save()
  expect({ unwritten: unwritten.status, cutOff: cutOff.status, recorded: lastBackup(api.store) }).toEqual({
    unwritten: 3,
    cutOff: 2,
    recorded: null,
  })
})

test("a save succeeds with a warning if its record fails", async () => {
  spyOn(api.client, "recordBackup").mockRejectedValue(new OvlError("no_leader", "refused"))
  const { status, stderr } = await save()
  const isSaved = existsSync(join(api.dir, "cluster.age"))
  expect({ status, isSaved, warns: stderr.includes("may not count it") }).toEqual({
    status: 0,
    isSaved: true,
    warns: true,
  })
})
