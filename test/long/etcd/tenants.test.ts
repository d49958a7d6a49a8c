/** Tenants, their tokens and a limited node, with the store in etcd. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { rmSync } from "node:fs"
import { join } from "node:path"
import type { TestNode } from "../../support/cluster.ts"
import { NO_ETCD } from "../../support/etcd.ts"
import { type EtcdSite, healthy, joinWords, refusal, startEtcdSite, storeAt } from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { succeeds } from "../../support/servers.ts"

const STORE = storeAt("/ovl")

describeUnless(
  NOT_ROOT,
  NO_ETCD,
  notInstalled("wireguard-go", "curl"),
)("tenants on etcd", () => {
  let site: EtcdSite
  let s1: TestNode
  let s2: TestNode
  let laptop: TestNode

  const expectLimited = async () => {
    await succeeds(laptop, "exec --tenant acme web ping -c1 -W1 db")
    expect(laptop.ovl("tenant ls -q")).toBe("acme")
    expect(refusal(laptop.try("token create --json"))).toBe("5 node_limited")
  }

  beforeAll(async () => {
    site = await startEtcdSite(["s1", "s2", "laptop"])
    ;[s1, s2, laptop] = site.cluster.nodes as [TestNode, TestNode, TestNode]
    await s1.serve({ extra: STORE })
    await s2.launch(joinWords(s2, s1, STORE))
    for (const tenant of ["acme", "globex"]) {
      s2.ovl(`tenant create ${tenant}`)
      s2.ovl(`network create --tenant ${tenant} red --subnet 10.0.0.0/24`)
      s2.ovl(`run -d --tenant ${tenant} --network red --name db`)
    }
  })
  afterAll(() => site[Symbol.asyncDispose]())

  test("a limited node joins through a follower, and has its tenant only", async () => {
    const token = s2.ovl("token create --limited --tenant acme")
    await laptop.launch(["join", s2.address, "--token", token, "--name", laptop.name, "--advertise", laptop.address])
    laptop.ovl("run -d --tenant acme --network red --name web")
    await expectLimited()
    expect(refusal(s1.try("tenant rm globex --json"))).toStartWith("4 ")
  })

  test("a workload on a follower locks a key of its network through the gateway", () => {
    s2.ovl("network update --tenant globex red --consul write")
    const put = (path: string) => s2.ovl(`exec --tenant globex db -- curl -s -X PUT http://10.0.0.1:8500/v1/${path}`)
    const lock = () => put(`kv/tenants/globex/networks/red/leader?acquire=${JSON.parse(put("session/create")).ID}`)
    expect({ first: lock(), second: lock() }).toEqual({ first: "true", second: "false" })
    expect(JSON.parse(s2.ovl("exec --tenant globex db -- curl -s 10.0.0.1:8500/v1/session/list"))).toHaveLength(2)
    s1.ovl("kv delete tenants/globex/networks/red/leader")
  })

  test("it stays limited under a server that has loaded its store from etcd", async () => {
    await s2.stop()
    rmSync(join(s2.dataDir, "store"), { recursive: true })
    await s2.resume()
    await s1.stop()
    await succeeds(laptop, "run -d --tenant acme --network red --name second")
    await expectLimited()
    await s1.resume()
    await healthy(s1, s2, laptop)
  })

  test("it is moved to another tenant", async () => {
    s2.ovl("node update laptop --access limited --tenant globex")
    expect(laptop.ovl("tenant ls -q")).toBe("globex")
    expect(s1.ovl("endpoint ls --tenant acme -q").split("\n")).toHaveLength(1)
  })

  test("a quota of keys holds through each server and after the loss of one, and force ends the tenant", async () => {
    const put = (node: TestNode) => node.try("kv put tenants/globex/b v").status
    s1.ovl("tenant update globex --max-kv-bytes 30")
    s1.ovl("kv put tenants/globex/a v")
    expect([s1, s2, laptop].map(put)).toEqual([4, 4, 4])
    const leader = s1.nodes().find((node) => node.leader)!.name
    const [lost, left] = leader === s1.name ? [s1, s2] : [s2, s1]
    await lost.stop()
    await succeeds(left, "kv put tenants/globex/a w")
    expect(put(left)).toBe(4)
    await lost.resume()
    await healthy(s1, s2, laptop)
    lost.ovl("tenant rm globex --force")
    expect(s2.machine.run("ls /run/netns").match(/ovl-\S+/g)).toEqual(["ovl-db@acme"])
    expect([left.try("kv get tenants/globex/a").status, laptop.ovl("tenant ls -q")]).toEqual([3, ""])
  })
})
