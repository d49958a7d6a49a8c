/** Servers whose store is in etcd. test/long/etcd has the faults, the logins and the moves between stores. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync, rmSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { TestNode } from "../support/cluster.ts"
import { NO_ETCD } from "../support/etcd.ts"
import {
  ETCD_ADDRESS,
  type EtcdSite,
  healthy,
  joinWords,
  refusal,
  reports,
  startEtcdSite,
  storeAt,
} from "../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import { http, raftOf } from "../support/servers.ts"
import { until } from "../support/wait.ts"

const STORE = storeAt("/ovl/a")

describeUnless(NOT_ROOT, NO_ETCD)("two servers on etcd", () => {
  let site: EtcdSite
  let s1: TestNode
  let s2: TestNode

  beforeAll(async () => {
    site = await startEtcdSite(["s1", "s2"])
    ;[s1, s2] = site.cluster.nodes as [TestNode, TestNode]
    await s1.serve({ extra: STORE })
  })
  afterAll(() => site[Symbol.asyncDispose]())

  test("a new data directory can only join, and only with the cluster's store", async () => {
    expect(refusal(s2.try(["serve", ...STORE, "--json"]))).toBe("4 etcd_prefix_used")
    const words = joinWords(s2, s1)
    expect(refusal(s2.try([...words, "--json"]))).toBe("4 store_differs")
    expect(existsSync(join(s2.dataDir, "store"))).toBe(false)
    await s2.launch([...words, ...STORE])
    s2.ovl("kv put colour red")
    await healthy(s1)
    expect(s1.status()).toMatchObject({ problems: [], cluster: { servers: 2, store: STORE[1] } })
  })

  test("both servers have the time of a backup that one of them has saved", async () => {
    const recipient = await identityToRecipient(await generateIdentity())
    const file = join(site.cluster.scratch, "cluster.age")
    const { time } = s2.json<{ time: string }>(`backup save ${file} --recipient ${recipient}`)
    await until(() => [s1, s2].every((node) => node.status().lastBackup === time), "both have recorded it")
  })

  test("the other server undoes a removal of more objects than a transaction of etcd may have", () => {
    const rules = Array.from({ length: 300 }, (_, n) => ({ from: `a${n}`, to: "b" }))
    s1.ovl("apply -", { input: JSON.stringify({ networks: { red: { rules, names: { "*.lan": { to: "b" } } } } }) })
    const before = s1.ovl("export")
    s1.ovl("network rm red")
    s2.ovl("apply -", { input: s2.ovl("export red --at 2") })
    expect({ file: s2.ovl("export"), changes: s2.ovl("history -q") }).toEqual({ file: before, changes: "1\n2\n3" })
  })

  test("one server continues alone, and the other returns with an empty store", async () => {
    await s1.stop()
    s2.ovl("kv put colour green")
    await reports(s2, "voter_lost")
    expect(raftOf(s2).servers.map(({ role, state }) => `${role} ${state}`)).toEqual(["voter failed", "leader alive"])
    rmSync(join(s1.dataDir, "store"), { recursive: true })
    await s1.resume()
    expect(await http(s1, "GET", "/v1/kv/colour?stale&raw")).toBe("green")
  })

  test("the data directory refuses another store", async () => {
    await s1.stop()
    for (const url of ["embedded", `etcd://${ETCD_ADDRESS}/ovl/b`])
      expect(refusal(s1.try(`serve --store ${url} --json`))).toBe("4 store_differs")
  })
})
