/** `make test SUITE=etcd`: servers that stop, are cut off or lose answers, and keys that are changed by hand. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { cpSync } from "node:fs"
import type { EtcdStore } from "../../../src/store/etcd/open.ts"
import { claimPrefix } from "../../../src/store/etcd/prefix.ts"
import { codesOf, EtcdServers, expectSameState, hasProblems, write } from "../../contract/store-etcd.ts"
import { codeOf, prefix, put } from "../../contract/store-fixture.ts"
import { NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { describeUnless } from "../../support/needs.ts"
import { eventually, simulateLatency, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"
import { isAppend, Relay } from "./relay.ts"

const leaseSeconds = 5
const leads = (server: EtcdStore) => until(() => server.store.status().leader, "it leads")
const largeValue = (i: number) => `${i}`.padEnd(500_000, "x")

describeUnless(NO_ETCD)("servers on etcd", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    // Less than etcd's defaults, which are 1.5 MiB and 128.
    etcd = await TestEtcd.start({ flags: ["--max-request-bytes=1048576", "--max-txn-ops=8"] })
  })
  afterAll(() => etcd.close())

  const through = (servers: EtcdServers, ...relays: Relay[]) => ({
    etcd: { ...servers.etcd, endpoints: relays.map(({ url }) => url) },
  })
  const keysIn = async (folder: string) =>
    (await etcd.ctl(`get --keys-only --prefix ${folder}`)).split("\n").filter(Boolean)

  /** Overwrites a few keys until the leader has written so many snapshots. */
  async function fill(leader: EtcdStore, snapshots: number): Promise<void> {
    for (let round = 1; round <= snapshots; round++) {
      for (let i = 0; i < 9; i++) await write(leader, `large/${i % 3}`, largeValue(10 * round + i))
      await until(() => leader.counters().snapshotsSent >= round && leader.counters().logBytes < 2 ** 22, "a snapshot")
    }
  }

  test("commands that wait share a transaction, and a cluster at rest writes nothing", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", { ...through(servers, relay), leaseSeconds })
    await write(a, "first")
    const seen = { appends: 0, checks: 0 }
    relay.fate = (path, body) => {
      seen.appends += Number(isAppend(path, body))
      seen.checks += Number(path === "/metrics")
      return "pass"
    }
    await Promise.all(Array.from({ length: 200 }, (_, i) => write(a, `k${i}`)))
    expect(seen.appends).toBe(1)
    const revision = async () => JSON.parse(await etcd.ctl("get -w json none")).header.revision as number
    const before = await revision()
    const checks = seen.checks
    await until(() => seen.checks > checks, "a check of the space")
    expect(await revision()).toBe(before)
  })

  test("writes go to etcd's leader, and stay with another member once it has failed", async () => {
    const three = await TestEtcd.start({ members: 3 })
    await using _ = { [Symbol.asyncDispose]: () => three.close() }
    await using servers = new EtcdServers(three)
    const metrics = await Promise.all(three.endpoints.map(async (url) => (await fetch(`${url}/metrics`)).text()))
    const at = metrics.findIndex((text) => text.includes("etcd_server_is_leader 1"))
    using follower = new Relay(three.endpoints[(at + 1) % 3]!)
    using leader = new Relay(three.endpoints[at]!)
    const asked: string[] = []
    leader.onAnswer = (path) => void asked.push(path)
    const a = await servers.start("a", { ...through(servers, follower, leader), leaseSeconds })
    await until(() => asked.includes("/v3/kv/range"), "the leader is asked")

    let checks = 0
    let refused = 0
    follower.onAnswer = (path) => {
      checks += Number(path === "/metrics")
    }
    leader.fate = (path) => {
      refused += Number(path !== "/metrics")
      return path === "/metrics" ? "pass" : "refuse"
    }
    await write(a, "one")
    await until(() => checks > 0, "a check of the follower")
    refused = 0
    await until(() => checks > 2, "two further checks")
    expect(refused).toBe(0)
  })

  test("a follower gets changes by its watch, and by reading if the watch hangs", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a")
    relay.fate = (path) => (path === "/v3/watch" ? "hang" : "pass")
    const blind = await servers.start("blind", through(servers, relay))
    expect(await blind.store.reached((await write(a, "one")).revision, 20_000)).toBe(true)

    using second = new Relay(etcd.endpoints[0]!)
    const b = await servers.start("b", through(servers, second))
    await b.store.reached((await write(a, "two")).revision, 20_000)
    await b.store.barrier()
    second.fate = (path) => (path === "/v3/kv/range" ? "refuse" : "pass")
    await hasProblems(b, ["etcd_unreachable"])
    expect(await b.store.reached((await write(a, "three")).revision, 10_000)).toBe(true)
  })

  test("a watch that has reached its age is replaced without waiting for the next read", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    await servers.start("a")
    let watches = 0
    relay.fate = (path) => {
      watches += Number(path === "/v3/watch")
      return path === "/v3/watch" ? "hang" : watches > 0 ? "refuse" : "pass"
    }
    await servers.start("b", { ...through(servers, relay), leaseSeconds })
    await until(() => watches > 1, "a second watch", 60_000)
  })

  test("a write that may still arrive is not reported as refused", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    await write(a, "before")
    const { promise: released, resolve: release } = Promise.withResolvers<"pass">()
    let delayed = ""
    relay.fate = async (path, body) => {
      if (!isAppend(path, body)) return released
      if (delayed) return "pass"
      delayed = body
      await etcd.ctl(`del ${servers.prefix}/@meta/head`)
      return "refuse"
    }
    // The second attempt finds no head. When that is repaired, the first one fits again.
    relay.onAnswer = (path, body) => isAppend(path, body) && release("pass")
    expect(await codeOf(write(a, "late"))).toBe("outcome_unknown")
    await relay.deliverLate(delayed)
    await until(() => a.store.status().term === 2 && a.store.status().leader, "it leads in a new term")
    await write(a, "after")
    await expectSameState(a, await servers.start("b"))
  })

  test("a write whose answer is lost is done once", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    let appends = 0
    relay.fate = (path, body) => (isAppend(path, body) && appends++ % 2 === 0 ? "lose answer" : "pass")
    for (let i = 1; i <= 10; i++) {
      const operations = [put(`k${i}`, largeValue(i))]
      const result = await a.store.transact({ compare: [{ key: `k${i}`, modRevision: 0 }], operations })
      expect(result).toMatchObject({ succeeded: true, revision: i })
    }
    await expectSameState(a, await servers.start("b"))
    expect(a.store.status().term).toBe(1)
  })

  test("the write that exceeds the quota is reported as done", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    await write(a, "before")
    relay.fate = (path, body) => (isAppend(path, body) ? "exceed quota" : "pass")
    expect(await write(a, "last")).toMatchObject({ succeeded: true, revision: 2 })
  })

  test("the delayed write of a former leader is refused", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    await write(a, "before")
    const { promise: released, resolve: release } = Promise.withResolvers<"pass">()
    relay.fate = () => released
    const late = codeOf(write(a, "late"))
    await etcd.ctl(`del ${servers.prefix}/@meta/servers/a`)
    const b = await servers.start("b")
    expect([a.store.status().leader, b.store.status().leader]).toEqual([true, true])
    release("pass")
    expect(await late).toBe("leader_changed")
    await expectSameState(a, b)
    expect([a.store.get("late"), a.store.status().leader, a.store.status().term]).toEqual([undefined, false, 2])
  })

  test("a leader without its lease writes nothing, even before another is elected", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    await write(a, "before")
    const { promise: released, resolve: release } = Promise.withResolvers<"pass">()
    relay.fate = async (path, body) => {
      if (!isAppend(path, body)) return released
      relay.fate = () => released
      await etcd.ctl(`del ${servers.prefix}/@meta/servers/a`)
      return "pass"
    }
    relay.onAnswer = (path, body) => isAppend(path, body) && release("pass")
    expect(await codeOf(write(a, "late"))).toBe("leader_changed")
    await until(() => a.store.status().term === 2, "it is elected again")
    expect(a.store.get("late")).toBeUndefined()
  })

  test("a leader that is cut off within a large command steps down, and no part of the command is applied", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", { ...through(servers, relay), leaseSeconds })
    const b = await servers.start("b")
    await write(a, "before")
    let appends = 0
    relay.fate = (path, body) => {
      appends += Number(isAppend(path, body))
      return appends > 3 ? "hang" : "pass"
    }
    const operations = Array.from({ length: 16 }, (_, i) => put(`large/${i}`, largeValue(i)))
    expect(await codeOf(a.store.transact({ operations }))).toBe("outcome_unknown")
    expect([a.store.status().leader, await codeOf(a.store.barrier())]).toEqual([false, "no_leader"])
    await hasProblems(a, ["etcd_unreachable"])
    await leads(b)
    await write(b, "after")
    relay.fate = () => "pass"
    await hasProblems(a, [])
    await expectSameState(a, b, await servers.start("c"))
    expect(a.store.range("").entries.map(({ key }) => key)).toEqual(["after", "before"])
    expect((await b.store.transact({ operations })).succeeded).toBe(true)
    await expectSameState(a, b)
  })

  test("a server that returns after a crash leads at once, and has what its disk lacked", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const crashed = await servers.start("a", through(servers, relay))
    await write(crashed, "flushed")
    await until(() => crashed.counters().commits > 0, "a flush")
    cpSync(servers.dirOf("a"), servers.dirOf("copy"), { recursive: true })
    await write(crashed, "not flushed")
    relay.fate = () => "refuse"
    await crashed.store.close()
    const leases = await etcd.ctl("lease list")
    const a = await servers.start("a", { dir: servers.dirOf("copy") })
    expect(a.store.status()).toMatchObject({ leader: true, term: 2 })
    expect(a.store.range("").entries.length).toBe(2)
    expect(await etcd.ctl("lease list")).not.toContain(leases.trim().split("\n").at(-1)!)
  })

  test("a server resumes within a batch that has commands on very many keys", async () => {
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a")
    const many = (folder: string) => Array.from({ length: 3_000 }, (_, i) => put(`${folder}/${i}`))
    const stop = a.store.watch(
      "",
      0,
      ({ revision }) => revision === 1 && cpSync(servers.dirOf("a"), servers.dirOf("b"), { recursive: true }),
      () => {},
    )
    const batch = [many("x"), [put("between")], many("y"), [prefix("x/")], [put("last")]]
    await Promise.all(batch.map((operations) => a.store.transact({ operations })))
    stop.close()
    const b = await servers.open("b")
    expect(b.store.revision).toBeWithin(1, 5)
    await b.ready()
    await expectSameState(a, b)
    expect(b.store.revision).toBe(5)
  })

  test("a transfer to a server that is gone fails, and the lead returns", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", { leaseSeconds })
    expect(await codeOf(a.replication.transfer(null))).toBe("transfer_failed")
    await servers.start("b", { ...through(servers, relay), leaseSeconds })
    relay.fate = () => "refuse"
    // Its watch still tells it of the election, but it cannot write.
    expect(await codeOf(a.replication.transfer("b"))).toBe("transfer_failed")
    await leads(a)
    await write(a, "k")
  })

  test("a server that stops while it takes a lease leaves no key", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    await servers.start("a")
    const { promise: registered, resolve } = Promise.withResolvers<void>()
    relay.fate = async (path, body) => {
      if (path !== "/v3/kv/txn") return "pass"
      await relay.deliverLate(body).then(resolve)
      return "hang"
    }
    const b = await servers.open("b", through(servers, relay))
    await registered
    await b.store.close()
    const isGone = async () => !(await keysIn(`${servers.prefix}/@meta/servers/`)).some((key) => key.endsWith("/b"))
    await eventually("its key is gone", isGone, WAIT_TIMEOUT_MS)
  })

  test("a server that is no member gives up its lease", async () => {
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { isInCluster: (store) => !store.get("removed") })
    const b = await servers.start("b")
    await write(a, "removed")
    await leads(b)
    expect(a.replication.status()).toMatchObject({ role: "outsider", leader: null })
    expect(await keysIn(`${servers.prefix}/@meta/servers/`)).toEqual([`${servers.prefix}/@meta/servers/b`])
    await a.ready()
  })

  test("snapshots bound the keys in etcd, and serve a server that was away and one with an empty store", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a")
    await write(a, "deleted")
    await (await servers.start("away")).store.close()
    await a.store.transact({ operations: [prefix("deleted")] })
    await fill(a, 3)
    await write(a, "after")
    await etcd.ctl(`compact ${JSON.parse(await etcd.ctl("get -w json none")).header.revision}`)
    const { promise: released, resolve: release } = Promise.withResolvers<"pass">()
    relay.fate = (path, body) =>
      path === "/v3/kv/range" && atob(JSON.parse(body).key).includes("@state/") ? released : "pass"
    const away = await servers.open("away", through(servers, relay))
    await hasProblems(away, ["etcd_behind"])
    expect(away.store.get("deleted")).toBeDefined()
    release("pass")
    await away.ready()
    await expectSameState(a, away, await servers.start("empty"))
    expect(away.counters().snapshotsInstalled).toBe(1)
    expect((await keysIn(`${servers.prefix}/@log/`)).length).toBeLessThan(25)
    const states = (await keysIn(`${servers.prefix}/@state/`)).map((key) => key.split("/").at(-2))
    expect(new Set(states).size).toBe(1)
  })

  test("a snapshot of a later term serves the servers that stopped within an earlier one and at its end", async () => {
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a")
    await (await servers.start("away")).store.close()
    await write(a, "k")
    await a.store.close()
    const b = await servers.start("b")
    await fill(b, 2)
    const oldest = async () => (await keysIn(`${servers.prefix}/@log/`))[0]!
    await eventually("records are deleted", async () => Number((await oldest()).slice(-16)) > 10, WAIT_TIMEOUT_MS)
    const returned = [await servers.start("away"), await servers.start("a")]
    await expectSameState(b, ...returned)
    expect(returned.map((server) => server.counters().snapshotsInstalled)).toEqual([1, 1])
  })

  test("large records after many small ones are read in pages of about 1 MiB at most", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a")
    for (let i = 0; i < 60; i++) await write(a, "small")
    for (let i = 0; i < 7; i++) await write(a, "large", largeValue(i))
    await expectSameState(a, await servers.start("b", through(servers, relay)))
    expect(relay.longestRead).toBeWithin(2 ** 18, 1.1 * 2 ** 20)
  })

  test("a deletion of old chunks that arrives late spares the next snapshot", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    const deletions: string[] = []
    relay.fate = async (_, body): Promise<"pass"> => {
      // The second transaction that deletes is the one that switches to the new snapshot.
      if (body.includes("request_delete_range") && deletions.push(body) === 2) await relay.deliverLate(deletions[0]!)
      return "pass"
    }
    await fill(a, 1)
    await relay.deliverLate(deletions[0]!)
    const snapshot = await etcd.ctl(`get --print-value-only ${servers.prefix}/@meta/snapshot`)
    expect(snapshot).toContain(`"chunks":${(await keysIn(`${servers.prefix}/@state/`)).length},`)
  })

  test("a leader stays if another server is faster to repair the head", async () => {
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", through(servers, relay))
    await write(a, "k")
    await (await servers.start("b")).store.close()
    relay.fate = async (path): Promise<"pass"> => {
      if (path !== "/v3/kv/txn") return "pass"
      relay.fate = () => "pass"
      await (await servers.open("b")).ready()
      return "pass"
    }
    await etcd.ctl(`del ${servers.prefix}/@meta/head`)
    await a.store.barrier()
    await write(a, "after")
    expect(a.store.status().term).toBe(1)
  })

  for (const verb of ["del", "put"])
    test(`each kind of key is repaired after \`etcdctl ${verb}\``, async () => {
      await using servers = new EtcdServers(etcd)
      const log = { repairs: [] as string[] }
      const warn = (_: string, fields?: { damage?: string }) => fields?.damage && log.repairs.push(fields.damage)
      const a = await servers.start("a", { leaseSeconds, log: { debug() {}, info() {}, error() {}, warn } as never })
      for (const folder of ["log/", "state/", "meta/snapshot", "meta/head", "meta/cluster", "log/"]) {
        await leads(a)
        await write(a, folder)
        const key = (await keysIn(`${servers.prefix}/@${folder}`)).at(-1)!
        await etcd.ctl(verb === "del" ? [verb, key] : [verb, key, "by hand"])
        await until(() => log.repairs.some((damage) => damage.includes(key)), `${key} is repaired`)
        const fresh = await servers.start("fresh")
        await expectSameState(a, fresh)
        await fresh.store.close()
        servers.wipe("fresh")
      }
      await hasProblems(a, ["etcd_repaired"])
    })

  test("a server does not skip a record that is missing, and does not lead without it", async () => {
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a")
    for (const key of ["one", "two"]) await write(a, key)
    await a.store.close()
    const key = (await keysIn(`${servers.prefix}/@log/`)).at(-2)!
    await etcd.ctl(["del", key])
    const b = await servers.open("b")
    expect(await codeOf(b.ready())).toBe("etcd_damaged")
    expect([b.problems()[0]?.message, b.store.revision]).toEqual([expect.stringContaining(key), 0])
    expect(await codeOf(write(b, "k"))).toBe("not_leader")
    const back = await servers.start("a")
    await hasProblems(b, [])
    await expectSameState(back, b)
  })

  test("a server keeps its copy and writes nothing when its prefix is emptied, or used anew", async () => {
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a")
    await write(a, "kept")
    expect(await codeOf(claimPrefix(servers.etcd, servers.clusterId, "replace"))).toBe("cluster_running")
    expect(await codeOf(claimPrefix(servers.etcd, "other", "replace"))).toBe("etcd_prefix_used")
    await etcd.ctl(`del --prefix ${servers.prefix}/`)
    await hasProblems(a, ["etcd_damaged"])
    expect([await codeOf(write(a, "k")), await keysIn(`${servers.prefix}/`)]).toEqual(["not_leader", []])
    await write(await servers.start("b"), "new")
    await hasProblems(a, ["etcd_prefix_used"])
    expect(a.store.range("").entries.map(({ key }) => key)).toEqual(["kept"])
  })

  test("a restore replaces the cluster's own keys, and none of a cluster below its prefix", async () => {
    await using outer = new EtcdServers(etcd)
    await using inner = new EtcdServers(etcd, `${outer.prefix}/log`, "cluster-2")
    const a = await outer.start("a")
    const b = await inner.start("b")
    for (const server of [a, b]) await write(server, server.name)
    await a.store.close()
    await claimPrefix(outer.etcd, outer.clusterId, "replace")
    expect((await outer.start("restored")).store.revision).toBe(0)
    expect(await codeOf((await outer.open("a")).ready())).toBe("etcd_prefix_used")
    await expectSameState(b, await inner.start("c"))
    expect([b.store.revision, codesOf(b).includes("etcd_repaired")]).toEqual([1, false])
  })

  test("a restore does not delete keys whose cluster is unknown, and its hint works", async () => {
    await using servers = new EtcdServers(etcd)
    await (await servers.start("a")).store.close()
    await etcd.ctl(`del ${servers.prefix}/@meta/cluster`)
    const restore = () => claimPrefix(servers.etcd, servers.clusterId, "replace")
    const { code, hint } = await restore().catch((error) => error)
    expect(code).toBe("etcd_damaged")
    await etcd.ctl(/`etcdctl (.*?)`/.exec(hint)![1]!)
    await restore()
  })

  test("a slow etcd is reported, and an address that hangs is left", async () => {
    await using servers = new EtcdServers(etcd)
    using first = new Relay(etcd.endpoints[0]!)
    using second = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", { ...through(servers, first, second), leaseSeconds: 10 })
    first.fate = (path) => (path === "/v3/kv/txn" ? simulateLatency(250).then(() => "pass" as const) : "pass")
    for (const key of ["1", "2", "3"]) await write(a, key)
    expect(codesOf(a)).toEqual(["etcd_slow"])
    first.fate = () => "hang"
    await write(a, "4")
    await until(() => codesOf(a).length === 0, "no problem is left")
    expect(a.store.status().term).toBe(1)
  })
})
