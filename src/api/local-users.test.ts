import { expect, test } from "bun:test"
import { ADMITTED_KEPT_MS, LocalUsers, REFUSED_KEPT_MS, REFUSED_USERS_MAX, REPORTED_MS } from "./local-users.ts"

const POSTGRES = 70_001
const ALICE = 70_002
const NAMELESS = 70_003
const NAMES: Record<number, string> = { [POSTGRES]: "postgres", [ALICE]: "alice" }

function hostWith(listed: string[]) {
  const host = { now: 0, members: [] as number[], isDown: false, lookups: 0 }
  const accounts = {
    async uidsOf(names: readonly string[]) {
      host.lookups++
      if (host.isDown) throw new Error("no answer")
      return names.includes("postgres") ? [POSTGRES] : []
    },
    accountOf: async (uid: number) => ({ name: NAMES[uid], groups: host.members.includes(uid) ? ["ovl"] : ["ovl2"] }),
  }
  const users = new LocalUsers(listed, { monotonic: () => host.now }, accounts)
  return { host, users, admits: async (uid: number | null) => (await users.refusalOf(uid, "read")) === null }
}

test("root and a listed uid are admitted without a lookup, and a socket without an owner is not", async () => {
  const { host, admits } = hostWith([String(NAMELESS)])
  const admitted = { root: await admits(0), listed: await admits(NAMELESS), unknown: await admits(null) }
  expect({ ...admitted, lookups: host.lookups }).toEqual({ root: true, listed: true, unknown: false, lookups: 0 })
})

test("concurrent requests of a user share one lookup, which admits no other user", async () => {
  const { host, users, admits } = hostWith(["postgres"])
  expect(await Promise.all([admits(POSTGRES), admits(POSTGRES)])).toEqual([true, true])
  const now = { postgres: users.admitsNow(POSTGRES), alice: users.admitsNow(ALICE) }
  expect({ ...now, lookups: host.lookups }).toEqual({ postgres: true, alice: false, lookups: 1 })
})

test("a user gains and loses access with the group ovl", async () => {
  const { host, admits } = hostWith([])
  const before = await admits(ALICE)
  host.members = [ALICE]
  host.now += REFUSED_KEPT_MS
  const asMember = await admits(ALICE)
  host.members = []
  host.now += ADMITTED_KEPT_MS
  expect({ before, asMember, after: await admits(ALICE) }).toEqual({ before: false, asMember: true, after: false })
})

test("while lookups fail, an admitted user stays admitted and a new one is refused", async () => {
  const { host, admits } = hostWith(["postgres"])
  await admits(POSTGRES)
  Object.assign(host, { isDown: true, members: [ALICE], now: ADMITTED_KEPT_MS })
  expect({ postgres: await admits(POSTGRES), alice: await admits(ALICE) }).toEqual({ postgres: true, alice: false })
})

test("a warning names the refused users until ten minutes after their last refusal", async () => {
  const { host, users, admits } = hostWith(["postgres"])
  for (const uid of [POSTGRES, ALICE, NAMELESS, null]) await admits(uid)
  expect(users.problems()).toMatchObject([{ level: "warning", message: expect.stringMatching(/: 70003, alice$/) }])
  host.now += REPORTED_MS + REFUSED_KEPT_MS
  expect(users.problems()).toEqual([])
})

test("the hint keeps the users that are listed already", async () => {
  const { users, admits } = hostWith(["postgres"])
  await admits(ALICE)
  expect(users.problems()[0]!.hint).toMatch(/http-users:? postgres,alice/)
})

test("a thousand refused uids are neither all looked up at once nor all kept, and displace no admitted user", async () => {
  const { host, users, admits } = hostWith(["postgres"])
  await admits(POSTGRES)
  const uids = Array.from({ length: 1_000 }, (_, at) => 100_000 + at)
  await Promise.all(uids.map(admits))
  expect(host.lookups).toBeLessThan(10)
  for (const uid of uids) await admits(uid)
  expect(users.problems()[0]!.message).toEndWith(`and ${REFUSED_USERS_MAX - 20} more`)
  expect(users.admitsNow(POSTGRES)).toBe(true)
})
