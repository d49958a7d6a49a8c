/** `make test SUITE=etcd`: etcd loses members, fills up, is restored from a backup, or refuses a server. */
import { expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import type { EtcdStore } from "../../../src/store/etcd/open.ts"
import { inspectPrefix } from "../../../src/store/etcd/prefix.ts"
import type { EtcdCredentials } from "../../../src/store/etcd/settings.ts"
import { codesOf, EtcdServers, expectSameState, hasProblems, write } from "../../contract/store-etcd.ts"
import { codeOf } from "../../contract/store-fixture.ts"
import { ETCD_LOGIN, NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { describeUnless } from "../../support/needs.ts"
import { eventually, pace, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"

const leaseSeconds = 5
const QUOTA = "--quota-backend-bytes=16777216"
const value = (i: number) => `${i}`.padEnd(100_000, "x")
const revisionOf = async (etcd: TestEtcd) => JSON.parse(await etcd.ctl("get -w json none")).header.revision as number

/** Writes new keys at whichever server leads, until `stop`, and remembers each answer. */
class Writers {
  readonly answers = new Map<string, string>()
  #isStopped = false
  readonly #running: Promise<unknown>

  constructor(readonly servers: EtcdStore[]) {
    this.#running = Promise.all([1, 2, 3, 4].map((client) => this.#run(client)))
  }

  async makeProgress(): Promise<void> {
    const done = () => [...this.answers.values()].filter((code) => code === "ok").length
    const before = done()
    await until(() => done() > before + 20, "writes succeed", 2 * WAIT_TIMEOUT_MS)
  }

  /** Every acknowledged key exists, and none that was refused. */
  async stopAndCheck(): Promise<void> {
    this.#isStopped = true
    await this.#running
    await expectSameState(...this.servers)
    const exists = (key: string) => this.servers[0]!.store.get(key) !== undefined
    const known = [...this.answers].filter(([, code]) => code !== "outcome_unknown")
    expect(known.filter(([key, code]) => exists(key) !== (code === "ok"))).toEqual([])
  }

  async #run(client: number): Promise<void> {
    for (let i = 0; !this.#isStopped; i++) {
      const leader = this.servers.find(({ store }) => store.status().leader)
      if (leader) this.answers.set(`${client}/${i}`, await codeOf(write(leader, `${client}/${i}`)))
      await pace(10)
    }
  }
}

describeUnless(NO_ETCD)("the store on an etcd that", () => {
  test("loses each member in turn, then its quorum, keeps what was acknowledged", async () => {
    await using etcd = await TestEtcd.start({ members: 3, tls: "server", auth: true })
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { leaseSeconds })
    const b = await servers.start("b", { leaseSeconds })
    const writers = new Writers([a, b])
    for (const member of etcd.members) {
      member.signal("SIGSTOP")
      await writers.makeProgress()
      await member.kill()
      await writers.makeProgress()
      member.start()
      await etcd.healthy()
    }
    for (const member of etcd.members.slice(1)) await member.kill()
    for (const server of [a, b]) await hasProblems(server, ["etcd_no_quorum"])
    await until(() => [a, b].every(({ replication }) => replication.status().leader === null), "no server leads")
    expect(await codeOf(a.store.barrier())).toBe("no_leader")
    await etcd.members[0]!.kill()
    await hasProblems(a, ["etcd_unreachable"])
    for (const member of etcd.members) member.start()
    await writers.makeProgress()
    for (const server of [a, b]) await hasProblems(server, [])
    await writers.stopAndCheck()
  }, 300_000)

  test("is down opens on its local copy", async () => {
    await using etcd = await TestEtcd.start()
    await using servers = new EtcdServers(etcd)
    const before = await servers.start("a")
    await write(before, "k")
    await before.store.close()
    await etcd.members[0]!.kill()
    const a = await servers.open("a")
    expect([await codeOf(a.ready()), codesOf(a), a.store.revision]).toEqual([
      "etcd_unreachable",
      ["etcd_unreachable"],
      1,
    ])
    etcd.members[0]!.start()
    await until(() => a.store.status().leader, "it leads")
  })

  test("nobody compacts warns in time, refuses writes when it is full, and continues after the remedy", async () => {
    await using etcd = await TestEtcd.start({ flags: [QUOTA] })
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { leaseSeconds })
    const b = await servers.start("b", { leaseSeconds })
    let written = 0
    const fillTo = async (bytes: number) => {
      while (JSON.parse(await etcd.ctl("endpoint status -w json"))[0].Status.dbSize < bytes)
        for (const _ of [1, 2, 3]) await write(a, "k", value(++written))
    }
    await fillTo(4_300_000)
    await hasProblems(b, ["etcd_not_compacted"])
    await fillTo(13_500_000)
    await hasProblems(b, ["etcd_not_compacted", "etcd_space_low"])
    let code = "ok"
    while (code === "ok") code = await codeOf(write(a, "k", value(++written)))
    expect(code).toBe("etcd_full")
    await hasProblems(b, ["etcd_full", "etcd_not_compacted", "etcd_space_low"])
    await expectSameState(a, b)
    expect(b.store.revision).toBe(written - 1)
    for (const command of [`compact --physical ${await revisionOf(etcd)}`, "defrag", "alarm disarm"])
      await etcd.ctl(command)
    for (const server of [a, b]) await until(() => !codesOf(server).includes("etcd_full"), "it is not full")
    await write(a, "after")
    await expectSameState(a, b, await servers.start("c"))
  })

  test("it is told to compact has a history only of that time", async () => {
    await using etcd = await TestEtcd.start()
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { leaseSeconds, compactAfterMs: 1_000 })
    const revision = await revisionOf(etcd)
    await write(a, "k")
    const read = () => etcd.ctl(`get --rev ${revision} none`).catch((error: Error) => error.message)
    await eventually("compacted", async () => (await read()).includes("has been compacted"), WAIT_TIMEOUT_MS)
    await expectSameState(a, await servers.start("b"))
  })

  test("was restored from an older backup is not followed, also after it has grown again", async () => {
    await using etcd = await TestEtcd.start({ auth: true })
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { leaseSeconds })
    await write(a, "old")
    await etcd.ctl(`snapshot save ${etcd.dir}/backup`)
    // A token has the index of its login in etcd's log, which begins anew at a restore.
    for (let i = 0; i < 200; i++) await write(a, "old")
    await etcd.members[0]!.kill()
    etcd.members[0]!.start()
    await etcd.healthy()
    await until(() => a.store.status().leader, "it leads")
    await write(a, "lost")
    const stopped = await servers.start("stopped")
    await stopped.store.close()
    await etcd.restore(`${etcd.dir}/backup`)
    await hasProblems(a, ["etcd_rewound"])
    expect([await codeOf(write(a, "k")), await codeOf(a.store.barrier())]).toEqual(["not_leader", "no_leader"])

    const empty = await servers.start("empty")
    await until(() => empty.store.status().leader, "the server with an empty store leads")
    for (let i = 0; i < 250; i++) await write(empty, "other", `${i}`)
    const early = await servers.open("stopped")
    expect(await codeOf(early.ready())).toBe("etcd_rewound")
    await early.store.close()
    const hasFirstRecords = async () =>
      (await etcd.ctl(`get --keys-only ${servers.prefix}/@log/${"250".padStart(16, "0")}`)) !== ""
    for (let i = 0; await hasFirstRecords(); i++) await write(empty, "other", value(i).repeat(5))
    // Only a snapshot is left to compare with.
    for (const server of [a, await servers.open("stopped")]) {
      expect(await codeOf(server.ready())).toBe("etcd_rewound")
      expect(server.store.range("").entries.map(({ key }) => key)).toEqual(["lost", "old"])
    }
  })

  test("demands a login renews its token, and takes a new password without a restart", async () => {
    await using etcd = await TestEtcd.start({ auth: true })
    await using servers = new EtcdServers(etcd)
    let login = ETCD_LOGIN
    const a = await servers.start("a", { etcd: { ...servers.etcd, credentials: () => ({ login }) } })
    // A restart invalidates all tokens.
    await etcd.members[0]!.kill()
    etcd.members[0]!.start()
    await etcd.healthy()
    await write(a, "k")
    await etcd.ctl("user delete ovl")
    await hasProblems(a, ["etcd_refused"])
    for (const command of ["user add second:secret", "user grant-role second ovl"]) await etcd.ctl(command)
    login = { name: "second", password: "secret" }
    await until(() => a.store.status().leader, "it leads")
    await write(a, "again")
  })

  test("issues JSON web tokens is still used after a change of its roles", async () => {
    // Any file is a key for HMAC.
    const flags = [`--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key=${import.meta.path}`]
    await using etcd = await TestEtcd.start({ auth: true, flags })
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a")
    await etcd.ctl("role add unrelated")
    await a.store.barrier()
    await write(a, "k")
    expect(a.store.status().term).toBe(1)
  })

  test("refuses a server says why", async () => {
    await using etcd = await TestEtcd.start({ tls: "mutual", auth: true })
    const { tls, login } = etcd.settings("").credentials!()
    const [cert, key] = ["pem", "key"].map((ending) => readFileSync(`${etcd.dir}/named.${ending}`, "utf8"))
    const answer = (credentials: EtcdCredentials, prefix = "/ovl", endpoints = etcd.endpoints) =>
      inspectPrefix({ endpoints, prefix, credentials: () => credentials }).then(
        () => "ok",
        ({ code, message, hint }) => `${code}: ${message}; ${hint}`,
      )
    expect(await answer({ tls, login })).toBe("ok")
    expect(await answer({ tls })).toMatch(/^etcd_refused: .*--store-user/)
    expect(await answer({ tls, login: { name: "ovl", password: "wrong" } })).toMatch(/^etcd_refused: .*invalid user/)
    expect(await answer({ tls, login }, "/other")).toMatch(/^etcd_refused: .*`readwrite`/)
    expect(await answer({ tls: { ...tls, cert, key }, login })).toMatch(/^etcd_refused: .*without a common name/)
    expect(await answer({ tls: { ca: tls!.ca }, login })).toMatch(/^etcd_unreachable: .*--store-cert/)
    expect(await answer({ tls: { ...tls, ca: undefined }, login })).toMatch(/^etcd_unreachable: .*--store-ca/)
    const plain = etcd.endpoints.map((url) => url.replace("https", "http"))
    expect(await answer({ login }, "/ovl", plain)).toMatch(/^etcd_unreachable: (?!.*fetch).*--store-ca/)
  })
})
