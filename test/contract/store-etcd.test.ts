/** The store on a real etcd, in short. test/long/etcd has the whole contract and the faults. */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "bun:test"
import { silentLog } from "../../src/base/log.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { claimPrefix, inspectPrefix } from "../../src/store/etcd/prefix.ts"
import { openStandaloneStore } from "../../src/store/open.ts"
import { NO_ETCD, TestEtcd } from "../support/etcd.ts"
import { describeUnless } from "../support/needs.ts"
import { checkProperties, EtcdServers, etcdHarness, expectSameState, write } from "./store-etcd.ts"
import { codeOf, put, StoreFixture } from "./store-fixture.ts"
import { liveContract } from "./store-live.ts"

describeUnless(NO_ETCD)("the store on etcd", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    etcd = await TestEtcd.start()
  })
  afterAll(() => etcd.close())

  describe("keeps the contract of", () => {
    const at = new StoreFixture()
    beforeEach(() => at.setUp(etcdHarness(etcd)))
    afterEach(() => at.tearDown())
    liveContract(at)
  })

  test("behaves like the model", () => checkProperties(() => etcdHarness(etcd), 2))

  test("has one leader, whose term rises with a transfer, and the same state on all servers", async () => {
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a")
    const b = await servers.start("b")
    const large = Array.from({ length: 4 }, (_, i) => put(`large/${i}`, `${i}`.repeat(500_000)))
    await a.store.transact({ operations: large })
    expect(await codeOf(write(b, "k"))).toBe("not_leader")
    await a.replication.transfer(null)
    expect(await codeOf(write(a, "k"))).toBe("not_leader")
    await write(b, "k")
    await expectSameState(a, b)
    expect(a.store.range("").entries.length).toBe(5)
    expect(a.replication.status()).toMatchObject({ role: "follower", leader: "b", term: 2 })
  })

  test("gives a prefix to one cluster, also if it begins with another's", async () => {
    const claim = (prefix: string, id: string) => codeOf(claimPrefix(etcd.settings(prefix), id, "keep"))
    const codes = await Promise.all([claim("/p", "1"), claim("/p", "2")])
    expect(codes.toSorted()).toEqual(["etcd_prefix_used", "ok"])
    expect(await inspectPrefix(etcd.settings("/p"))).toBe(codes[0] === "ok" ? "1" : "2")
    for (const prefix of ["/p/log/x", "/p/log", "/p/meta", "/pq"]) expect(await claim(prefix, prefix)).toBe("ok")
  })

  test("and the embedded store refuse each other's files", async () => {
    await using servers = new EtcdServers(etcd)
    const embedded = (name: string) =>
      openStandaloneStore({ dir: servers.dirOf(name), clock: systemClock, log: silentLog })
    await (await servers.start("a")).store.close()
    await (await embedded("b")).close()
    expect([await codeOf(embedded("a")), await codeOf(servers.open("b"))]).toEqual(["data_foreign", "data_foreign"])
  })
})
