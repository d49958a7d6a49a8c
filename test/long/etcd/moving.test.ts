/** Moves a cluster of two servers and a client into etcd and back, by the steps of docs/operate/etcd.md. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { TestNode } from "../../support/cluster.ts"
import { NO_ETCD } from "../../support/etcd.ts"
import {
  type EtcdSite,
  healthy,
  joinWords,
  keepTalking,
  refusal,
  startEtcdSite,
  storeAt,
} from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT } from "../../support/needs.ts"
import { allVote, succeeds } from "../../support/servers.ts"

const STORE = storeAt("/ovl/a")
const MOVE_TIMEOUT_MS = 120_000

describeUnless(NOT_ROOT, NO_ETCD)("moving between stores", () => {
  let site: EtcdSite
  let s1: TestNode
  let s2: TestNode
  let c1: TestNode
  let other: TestNode
  let save: string[]
  let restore: string[]

  const forget = ({ dataDir }: TestNode) => {
    for (const name of ["node.json", "store"]) rmSync(join(dataDir, name), { recursive: true })
  }

  beforeAll(async () => {
    site = await startEtcdSite(["s1", "s2", "c1", "other"])
    ;[s1, s2, c1, other] = site.cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    const [backup, key] = ["backup", "key"].map((name) => join(site.cluster.scratch, name)) as [string, string]
    const identity = await generateIdentity()
    writeFileSync(key, identity)
    save = ["backup", "save", backup, "--recipient", await identityToRecipient(identity)]
    restore = ["--restore", backup, "--passphrase-file", key]
    await s1.serve()
    await s2.launch(joinWords(s2, s1))
    await c1.join(s1)
    await allVote([s1, s2])
    s1.ovl("network create red --subnet 10.65.10.0/24")
    for (const node of [s1, s2, c1]) node.ovl(`run -d --network red --name on-${node.name} --restart always`)
    // More than one request of etcd takes.
    for (const at of [1, 2, 3, 4, 5]) s1.ovl(`kv put large/${at} -`, { input: "x".repeat(500_000) })
  }, MOVE_TIMEOUT_MS)
  afterAll(() => site[Symbol.asyncDispose]())

  test.each([
    ["into etcd", STORE],
    ["back", []],
    ["into the prefix that it had before", STORE],
  ])(
    "%s, without a lost packet",
    async (step, store) => {
      const nodes = [s1, s2, c1]
      const ids = s1.nodes().map(({ id }) => id)
      const pings = nodes.map((node, at) => keepTalking(node, `on-${node.name}`, `10.65.10.${2 + ((at + 1) % 3)}`))
      s1.ovl(["kv", "put", "step", step])
      s1.ovl(save)
      for (const server of [s2, s1]) await server.stop()
      for (const server of [s1, s2]) forget(server)
      await s1.serve({ extra: [...restore, ...store] })
      await s2.launch(joinWords(s2, s1, store))
      await allVote([s1, s2])
      await healthy(...nodes)
      await succeeds(c1, "run -d --network red --name fresh")
      expect(c1.exec("fresh", "ping -c1 -W2 on-s2")).toContain("1 received")
      c1.ovl("rm --force fresh")
      expect(c1.status().cluster.store).toBe(store[1] ?? "embedded")
      expect([s2.ovl("kv get step"), s2.ovl("kv get large/5").length]).toEqual([step, 500_000])
      expect(s1.nodes().map(({ id }) => id)).toEqual(ids)
      for (const node of nodes) expect(readdirSync(join(node.dataDir, "workloads"))).toHaveLength(1)
      expect(await Promise.all(pings.map((ping) => ping.stop()))).toEqual([0, 0, 0])
    },
    MOVE_TIMEOUT_MS,
  )

  test("a prefix with another cluster is refused, and that cluster is unharmed", async () => {
    await other.serve({ extra: storeAt("/ovl/other") })
    other.ovl("kv put whose other")
    for (const server of [s2, s1]) await server.stop()
    forget(s1)
    expect(refusal(s1.try(["serve", ...restore, ...storeAt("/ovl/other"), "--json"]))).toBe("4 etcd_prefix_used")
    expect(["store", "restore.part"].filter((name) => existsSync(join(s1.dataDir, name)))).toEqual([])
    expect(other.ovl("kv get whose")).toBe("other")
  })

  test("a server that the restore has left behind cannot continue, even with an empty store", async () => {
    await s1.serve({ extra: [...restore, ...STORE] })
    rmSync(join(s2.dataDir, "store"), { recursive: true })
    expect(refusal(s2.try("join --json"))).toBe("5 wrong_recovery_epoch")
  })

  test("its name is taken for another address, and for a data directory with a store", async () => {
    rmSync(join(s2.dataDir, "node.json"))
    expect(refusal(s2.try([...joinWords(s2, s1, STORE), "--json"]))).toBe("4 name_taken")
    const elsewhere = ["--name", "s2", "--data-dir", `${c1.dataDir}2`, "--run-dir", "/run/2", "--json"]
    await other.stop()
    expect(refusal(other.try([...joinWords(other, s1, STORE), ...elsewhere]))).toBe("4 name_taken")
  })

  test(
    "a restore ends tokens and nodes on request, and a new token's use is recorded",
    async () => {
      s1.ovl("token create")
      s1.ovl(save)
      await s1.stop()
      forget(s1)
      await s1.serve({ extra: [...restore, ...STORE, "--revoke-tokens", "--remove-node", "s2"] })
      expect([s1.ovl("token ls -q"), s1.ovl("node ls -q")]).toEqual(["", "c1\ns1"])
      const token = s1.ovl("token create --access read")
      s1.ovl(`--api-url http://127.0.0.1:8500 --api-token ${token} node ls`)
      await s1.resume()
      expect(s1.json("token ls")).toMatchObject([{ lastUsed: expect.any(String) }])
      await healthy(s1, c1)
      expect(s1.try(`token rm ${token}`)).toMatchObject({ status: 0, stderr: "" })
    },
    MOVE_TIMEOUT_MS,
  )
})
