/** Faults of etcd as `ovl status` shows them on a server and a client, and their remedies, while workloads talk. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "../../support/cluster.ts"
import { NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { healthy, keepTalking, problemsOf, reports, storeAt } from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT } from "../../support/needs.ts"
import { http, succeeds } from "../../support/servers.ts"
import { eventually, until } from "../../support/wait.ts"

const STORE = storeAt("/ovl")
const QUOTA_BYTES = 16 << 20
const FAULT_TIMEOUT_MS = 120_000

describeUnless(NOT_ROOT, NO_ETCD)("faults of etcd", () => {
  let cluster: TestCluster
  let etcd: TestEtcd
  let s1: TestNode
  let c1: TestNode
  let ping: ReturnType<typeof keepTalking>

  const bothReport = async (code: string) => {
    for (const node of [s1, c1]) await reports(node, code)
  }
  const revision = async () => Number(/"revision":(\d+)/.exec(await etcd.ctl("get /none -w json"))![1])
  const fault = (title: string, body: () => Promise<void>) =>
    test(
      title,
      async () => {
        await body()
        await succeeds(c1, ["kv", "put", "after", title])
        await healthy(s1, c1)
      },
      FAULT_TIMEOUT_MS,
    )

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["s1", "c1"], start: false })
    ;[s1, c1] = cluster.nodes as [TestNode, TestNode]
    const members = [
      { host: cluster.outside, address: OUTSIDE_UNDERLAY },
      { host: c1.machine, address: c1.address },
    ]
    etcd = await TestEtcd.start({ members, flags: [`--quota-backend-bytes=${QUOTA_BYTES}`] })
    await s1.serve({ extra: STORE })
    await c1.join(s1)
    s1.ovl("network create red --subnet 10.65.10.0/24")
    for (const node of [s1, c1]) node.ovl(`run -d --network red --name on-${node.name}`)
    ping = keepTalking(c1, "on-c1", "10.65.10.2")
  }, FAULT_TIMEOUT_MS)
  afterAll(() => etcd.close().finally(() => cluster.close()))

  fault("without a quorum, changes exit 6", async () => {
    await etcd.members[1]!.kill()
    await bothReport("etcd_no_quorum")
    expect([c1.try("kv put a b").status, s1.try("status").status]).toEqual([6, 7])
    expect(s1.ovl("metrics")).toContain('ovl_problems{code="etcd_no_quorum"} 1')
    expect(s1.try("doctor -v").stdout).toMatch(/^FAILED +daemon +etcd_no_quorum/m)
    etcd.members[1]!.start()
  })

  fault("a server starts on its own copy while etcd is down, but not without one", async () => {
    await etcd.members[0]!.kill()
    await s1.stop()
    await s1.resume()
    await bothReport("etcd_unreachable")
    expect(await http(s1, "GET", "/v1/kv/after?stale&raw")).toStartWith("without a quorum")
    await s1.stop()
    rmSync(join(s1.dataDir, "store"), { recursive: true })
    expect(s1.try("join")).toMatchObject({ status: 6, stderr: expect.stringContaining("etcd") })
    etcd.members[0]!.start()
    await etcd.healthy()
    await s1.resume()
  })

  fault("a key that is deleted by hand is replaced", async () => {
    await etcd.ctl("del /ovl/@meta/head")
    await reports(s1, "etcd_repaired")
  })

  fault("an etcd that nobody compacts is reported before it is full, and then as full", async () => {
    const write = () => s1.try("kv put large -", { input: "x".repeat(500_000) }).status === 0
    for (let at = 0; at < 10; at++) expect(write()).toBe(true)
    await bothReport("etcd_not_compacted")
    await until(() => !write(), "a write is refused", FAULT_TIMEOUT_MS)
    await bothReport("etcd_full")
    await etcd.ctl(`compact --physical ${await revision()}`)
    await etcd.ctl("defrag --cluster")
    await etcd.ctl("alarm disarm")
  })

  fault("with --store-compact, ovl compacts it", async () => {
    await s1.stop()
    const before = await revision()
    await s1.resume({ extra: ["--store-compact", "10s"] })
    const isCompacted = () =>
      etcd.ctl(`get /none --rev ${before}`).then(
        () => false,
        (error) => /compacted/.test(error),
      )
    await eventually("the history is compacted", isCompacted, FAULT_TIMEOUT_MS)
    expect(problemsOf(s1)).not.toContain("etcd_not_compacted")
  })

  fault("after etcd is restored from an old backup, the server's own copy continues the cluster", async () => {
    const [old, backup, key] = ["old", "backup", "key"].map((name) => join(cluster.scratch, name)) as [
      string,
      string,
      string,
    ]
    await etcd.ctl(`snapshot save ${old}`)
    c1.ovl("kv put late acknowledged")
    await etcd.restore(old)
    await bothReport("etcd_rewound")
    const identity = await generateIdentity()
    writeFileSync(key, identity)
    const save = ["backup", "save", backup, "--recipient", await identityToRecipient(identity)]
    expect([s1.try("kv put a b").status, s1.try(save).status]).toEqual([6, 6])
    s1.ovl([...save, "--stale"])
    await s1.stop()
    for (const name of ["node.json", "store"]) rmSync(join(s1.dataDir, name), { recursive: true })
    const isFree = async () => (await etcd.ctl("lease list")).startsWith("found 0")
    await eventually("the restored lease expires", isFree, FAULT_TIMEOUT_MS)
    await s1.serve({ extra: [...STORE, "--restore", backup, "--passphrase-file", key] })
    expect((await succeeds(c1, "kv get late")).stdout.trim()).toBe("acknowledged")
  })

  test("no packet was lost", async () => {
    expect(await ping.stop()).toBe(0)
  })
})
