/** etcd is restored from an old backup, and a server with an empty store leads from that state. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { EndpointView } from "../../../src/model/endpoints/endpoint.ts"
import type { TestNode } from "../../support/cluster.ts"
import { NO_ETCD } from "../../support/etcd.ts"
import {
  type EtcdSite,
  healthy,
  joinWords,
  keepTalking,
  problemsOf,
  reports,
  startEtcdSite,
  storeAt,
} from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { http, succeeds } from "../../support/servers.ts"
import { eventually, until } from "../../support/wait.ts"

const STORE = storeAt("/ovl")
const LOST = "etcd_changes_lost"
const TIMEOUT_MS = 120_000

const wipe = (node: TestNode, names = ["store"]) => {
  for (const name of names) rmSync(join(node.dataDir, name), { recursive: true })
}
const lists = (server: TestNode, tenant: string, names: string[]) => {
  const listed = () => server.get<EndpointView[]>(`endpoints?tenant=${tenant}`).map(({ name }) => name)
  return until(
    () => listed().sort().join() === names.join(),
    () => `${server.name} lists ${names}, not ${listed()}`,
  )
}

describeUnless(NOT_ROOT, NO_ETCD)("a restored etcd", () => {
  let site: EtcdSite
  let s1: TestNode
  let s2: TestNode
  let c1: TestNode
  let c2: TestNode
  let old: string
  let ping: ReturnType<typeof keepTalking>

  beforeAll(async () => {
    site = await startEtcdSite(["s1", "s2", "c1", "c2"])
    ;[s1, s2, c1, c2] = site.cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    old = join(site.cluster.scratch, "old")
    await s1.serve({ extra: STORE })
    await s2.launch(joinWords(s2, s1, STORE))
    for (const client of [c1, c2]) await client.join(s1)
    s1.ovl("network create red")
    c1.ovl("run -d --network red --name removed")
    await site.etcd.ctl(`snapshot save ${old}`)
    c1.ovl("rm --force removed")
    s1.ovl("network create blue")
    for (const node of [s1, c1, c2]) node.ovl(`run -d --network blue --name on-${node.name}`)
    ping = keepTalking(c1, "on-c1", s1.endpoint("on-s1").ip!.split("/")[0]!)
  }, TIMEOUT_MS)
  afterAll(() => site[Symbol.asyncDispose]())

  test("no node reports a loss when a server loads its store from an intact etcd", async () => {
    await s2.stop()
    await s1.stop()
    wipe(s1)
    await s1.resume()
    await s2.resume()
    for (const node of [s1, s2, c1, c2]) await succeeds(node, `network create by-${node.name}`)
    expect([s1, s2, c1, c2].flatMap(problemsOf)).not.toContain(LOST)
  })

  test(
    "the server's own node and a running client report their endpoints again, while the other server keeps its copy",
    async () => {
      s1.ovl("kv put late acknowledged")
      await c2.stop()
      await s1.stop()
      wipe(s1)
      await eventually("s2 has the key", async () => (await http(s2, "GET", "/v1/kv/late?raw")) !== null, TIMEOUT_MS)
      await site.etcd.restore(old)
      await reports(s2, "etcd_rewound")
      await s1.resume()
      for (const node of [s1, c1]) await reports(node, LOST)
      await succeeds(c1, "kv put other history")
      expect(s1.try("kv get late").status).toBe(3)
      expect(problemsOf(s2)).toContain("etcd_rewound")
    },
    TIMEOUT_MS,
  )

  test(
    "a client that starts when its revision has been used again does not resume from it",
    async () => {
      for (let i = 0; i < 100; i++) expect(await http(s1, "PUT", "/v1/kv/count", `${i}`)).toStartWith("true")
      await c2.resume()
      await reports(c2, LOST)
      await until(() => !problemsOf(c2).includes("endpoints_unreported"), "c2 has reported its endpoint")
      await lists(s1, "default", ["on-c1", "on-c2", "on-s1"])
      expect(c2.ovl("network ls").match(/by-/)).toBeNull()
      c2.ovl("run -d --network blue --name new")
      await succeeds(c1, "exec on-c1 ping -c1 -W1 new")
      await succeeds(s1, "exec on-s1 ping -c1 -W1 on-c2")
    },
    TIMEOUT_MS,
  )

  test(
    "the hint brings back the lost changes from the other server, and clears the warning",
    async () => {
      const backup = join(site.cluster.scratch, "backup")
      const key = join(site.cluster.scratch, "key")
      const identity = await generateIdentity()
      writeFileSync(key, identity)
      s2.ovl(["backup", "save", backup, "--stale", "--recipient", await identityToRecipient(identity)])
      for (const server of [s1, s2]) {
        await server.stop()
        wipe(server, ["node.json", "store"])
      }
      await s2.serve({ extra: [...STORE, "--restore", backup, "--passphrase-file", key] })
      await s1.launch(joinWords(s1, s2, STORE))
      expect((await succeeds(c1, "kv get late")).stdout.trim()).toBe("acknowledged")
      await lists(s2, "default", ["new", "on-c1", "on-c2", "on-s1"])
      await healthy(s1, s2, c1, c2)
      await until(() => ![s1, s2, c1, c2].flatMap(problemsOf).includes(LOST), "no node reports the loss")
    },
    TIMEOUT_MS,
  )

  test("no packet was lost", async () => {
    expect(await ping.stop()).toBe(0)
  })
})

describeUnless(
  NOT_ROOT,
  NO_ETCD,
  notInstalled("wireguard-go"),
)("a restored etcd with tenants", () => {
  test(
    "a limited node and a second server with an empty store report their endpoints again",
    async () => {
      await using site = await startEtcdSite(["s1", "s2", "laptop"])
      const [s1, s2, laptop] = site.cluster.nodes as [TestNode, TestNode, TestNode]
      const old = join(site.cluster.scratch, "old")
      await s1.serve({ extra: STORE })
      await s2.launch(joinWords(s2, s1, STORE))
      s1.ovl("tenant create acme")
      s1.ovl("network create --tenant acme red")
      const token = s1.ovl("token create --limited --tenant acme")
      await laptop.launch(["join", s1.address, "--token", token, "--name", laptop.name, "--advertise", laptop.address])
      await site.etcd.ctl(`snapshot save ${old}`)
      for (const node of [s2, laptop]) node.ovl(`run -d --tenant acme --network red --name on-${node.name}`)
      await s1.stop()
      wipe(s1)
      await site.etcd.restore(old)
      await reports(s2, "etcd_rewound")
      await s1.resume()
      await reports(laptop, LOST)
      await s2.stop("SIGKILL")
      wipe(s2)
      await s2.resume()
      await reports(s2, LOST)
      await healthy(s1, s2, laptop)
      await until(() => ![s2, laptop].flatMap(problemsOf).includes("endpoints_unreported"), "both have reported")
      await lists(s1, "acme", ["on-laptop", "on-s2"])
      await succeeds(laptop, "exec --tenant acme on-laptop ping -c1 -W1 on-s2")
    },
    TIMEOUT_MS,
  )
})
