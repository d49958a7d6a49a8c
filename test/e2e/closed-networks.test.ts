/** Closed networks in the kernel, on two nodes. test/long/rules/ has the slower cases. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { inNetns } from "../support/kernel-view.ts"
import { describeAsRoot } from "../support/needs.ts"
import { RuleWalk } from "../support/rule-walk.ts"
import { seededRandom } from "../support/seed.ts"
import { namespaceText, ServicePeer, targetsOf } from "../support/service-peer.ts"
import { until } from "../support/wait.ts"

const addressesAt = (host: number) => [`10.65.10.${host}`, `fd00:65::${host}`] as const
const at = (host: number) => `--network red --ip ${addressesAt(host)[0]} --ip6 ${addressesAt(host)[1]}`
const TO_DB = targetsOf(addressesAt(3), 5432)
const FROM_DB = TO_DB.map(() => "db")
const ENDED = ["ECONNRESET", "timeout", "ECONNRESET", "timeout"]

describeAsRoot("a closed network", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let web: ServicePeer
  let whileOpen: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64 --internal")
    web = await ServicePeer.run(one, "web", at(2))
    await ServicePeer.run(two, "db", at(3), [5432, 22])
    whileOpen = namespaceText(one, "red")
  })
  afterAll(() => cluster.close())

  const inRed = (command: string) => inNetns(one, one.hidden("red"), command)
  const allow = (to: string, port: number) =>
    two.json<{ id: string }>(`rule add red --from web --to ${to} --port ${port} --port ${port}/udp`).id

  test("closing keeps the allowed connections, and a removed rule ends only its own", async () => {
    const toDb = await web.open(TO_DB)
    const toSsh = await web.open(targetsOf(addressesAt(3), 22))
    allow("db", 5432)
    const id = allow("db", 22)
    two.ovl("network update red --closed")
    expect([await toDb(), await toSsh()]).toEqual([FROM_DB, FROM_DB])
    two.ovl(`rule rm ${id}`)
    expect(await web.briefly(toSsh)).toEqual(ENDED)
    expect(await toDb()).toEqual(FROM_DB)
    expect([one, two].map((node) => node.status().kernel)).toMatchObject(Array(2).fill({ inSync: true, repairs: 0 }))
  })

  test("fragments, errors and names pass", async () => {
    for (const [address] of TO_DB) expect((await web.ask([address, 5432, "udp"], 1, 5_000))[0]).toStartWith("db ")
    allow("db", 6000)
    for (const target of targetsOf(addressesAt(3), 6000)) expect(await web.ask(target)).toEqual(["ECONNREFUSED"])
    expect(one.exec("web", "getent ahostsv4 db")).toContain(addressesAt(3)[0])
  })

  test("flushed tables are restored and reported", async () => {
    const exchange = await web.open(TO_DB)
    inRed("nft delete table bridge ovl_gate; flush table inet ovl_rules")
    await until(() => one.status().kernel.repairs === 2)
    expect(one.ovl("network inspect red --kernel")).toMatch(/ok .*table inet ovl_rules with 2 rules/)
    expect(await exchange()).toEqual(FROM_DB)
  })

  test("an exported file adopts the rules under traffic, and says even with -q that it opens the network", async () => {
    const id = allow("db", 22)
    const toDb = await web.open(TO_DB)
    const toSsh = await web.open(targetsOf(addressesAt(3), 22))
    const file = `name: all\n${two.ovl("export").replace(/^.*22\/udp.*\n/m, "")}`
    expect(one.ovl("apply - --prune", { input: file })).toMatch(/^\? rule web to db on 22\/tcp/m)
    expect(await toSsh()).toEqual(FROM_DB)
    one.ovl("apply - --adopt --prune", { input: file })
    expect([await toDb(), await web.briefly(toSsh)]).toEqual([FROM_DB, ENDED])
    expect(two.ovl("rule ls red")).not.toContain(id)
    const { status, stderr } = one.try("apply - -q --dry-run", { input: file.replace(/^ *closed: true\n/m, "") })
    expect([status, stderr]).toEqual([
      0,
      expect.stringContaining("network red: the file allows connections without a rule"),
    ])
  })

  test("opening keeps the connections, and leaves the namespace as it was", async () => {
    const exchange = await web.open(TO_DB)
    two.ovl("network update red --open")
    expect(await exchange()).toEqual(FROM_DB)
    expect(namespaceText(one, "red")).toBe(whileOpen)
    expect(inRed("cat /proc/net/nf_conntrack")).toBe("")
  })

  test("with random rules and members, every connection has the fate that a model gives it", async () => {
    const walk = new RuleWalk(cluster.nodes, seededRandom())
    await walk.run(8)
    expect(walk.counts.refused).toBeGreaterThan(0)
  })
})
