/** The address of a service in the kernel, on two nodes. test/long/services/ has the slower cases. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { inNetns, neighbourRows } from "../support/kernel-view.ts"
import { describeAsRoot } from "../support/needs.ts"
import { namespaceText, ServicePeer, type Target, targetsOf } from "../support/service-peer.ts"
import { until } from "../support/wait.ts"

const SUBNETS = "--subnet 10.65.10.0/24 --subnet fd00:65::/64 --internal"
const addressesAt = (host: number) => [`10.65.10.${host}`, `fd00:65::${host}`] as const
const at = (host: number, network = "red") =>
  `--network ${network} --ip ${addressesAt(host)[0]} --ip6 ${addressesAt(host)[1]}`
const VIPS = addressesAt(100)
const TARGETS = targetsOf(VIPS)
const REFUSED = "ECONNREFUSED"

describeAsRoot("the address of a service", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let client: ServicePeer
  let a: ServicePeer
  let withoutServices: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
    one.ovl(`network create red ${SUBNETS}`)
    client = await ServicePeer.run(one, "client", at(2))
    a = await ServicePeer.run(one, "a", `${at(3)} --alias web`)
    withoutServices = namespaceText(one, "red")
    one.ovl(
      `service create web --network red --port 80:8080 --port 80:8080/udp --check none --vip ${VIPS.join(" --vip ")}`,
    )
    await ServicePeer.run(two, "b", `${at(4)} --alias web`)
  })
  afterAll(() => cluster.close())

  const seenAs = (host: number, [address]: Target) => addressesAt(host)[address.includes(":") ? 1 : 0]
  const inRed = (command: string) => inNetns(one, one.hidden("red"), command)
  const kernel = () => one.get<{ kernel: { inSync: boolean } }>("networks/red?kernel=true").kernel

  test("connections go to the members in turn, which see the client's address", async () => {
    for (const target of TARGETS)
      expect(await client.ask(target, 4)).toEqual(["a", "a", "b", "b"].map((name) => `${name} ${seenAs(2, target)}`))
    expect(inRed("nft list map inet ovl ports4")).toContain(`${VIPS[0]} . tcp . 80 : 8080`)
    expect(neighbourRows(one, one.hidden("red"))).toContain(`${VIPS[1]} 02:42:0a:41:0a:64 PERMANENT`)
    expect([one, two].map((node) => node.status().kernel)).toMatchObject(Array(2).fill({ inSync: true, repairs: 0 }))
  })

  test("a member reaches its own service", async () => {
    for (const target of TARGETS)
      expect(await a.ask(target, 2)).toEqual([`a ${seenAs(100, target)}`, `b ${seenAs(3, target)}`])
  })

  test("datagrams of 5,000 bytes pass in both directions", async () => {
    for (const vip of VIPS)
      expect((await client.ask([vip, 80, "udp"], 2, 5_000)).map((answer) => answer[0])).toEqual(["a", "b"])
  })

  test("every attempt on another port is refused, and leaves no tracked connection", async () => {
    for (const target of targetsOf(VIPS, 81)) expect(await client.ask(target, 60)).toEqual(Array(60).fill(REFUSED))
    expect(inRed("cat /proc/net/nf_conntrack")).not.toContain("dport=81 ")
  })

  test("a drained member keeps its flows, and gets no new ones", async () => {
    const exchange = await client.open([...TARGETS, ...TARGETS])
    const before = await exchange()
    expect(before.toSorted().join("")).toBe("aaaabbbb")
    two.ovl("service drain web b")
    for (const target of TARGETS) expect(await client.ask(target, 2)).toEqual(Array(2).fill(`a ${seenAs(2, target)}`))
    expect(await exchange()).toEqual(before)
    const [, undo] = /no passing member left.*\nhint: ovl (.*)/.exec(two.try("service drain web a").stderr) ?? []
    expect(undo).toBe("service drain web.red a --undo")
    two.ovl(undo!)
    expect(two.try("service drain web b").stderr).toBe("")
    two.ovl("service drain web b --undo")
  })

  test("a flushed table is restored and reported, and no flow moves", async () => {
    const exchange = await client.open(TARGETS)
    const before = await exchange()
    inRed("nft delete table inet ovl")
    await until(() => one.status().kernel.repairs === 1)
    expect(kernel().inSync).toBe(true)
    expect(await exchange()).toEqual(before)
  })

  test("when a member is removed, UDP moves and TCP is reset", async () => {
    two.ovl("service update web --select b")
    const exchange = await client.open(TARGETS)
    expect(await exchange()).toEqual(["b", "b", "b", "b"])
    two.ovl("service update web --select a")
    const hasLeft = () => !inRed("ip neigh show dev br0").includes(`${addressesAt(4)[0]} `)
    await until(() => hasLeft() && !inRed("cat /proc/net/nf_conntrack").includes(`src=${addressesAt(4)[0]} `))
    await until(() => !inRed("cat /proc/net/nf_conntrack").includes("0000:0004 "))
    expect(await exchange()).toEqual(["ECONNRESET", "a", "ECONNRESET", "a"])
  })

  test("without a member every attempt is refused, and a refused flow works when one returns", async () => {
    two.ovl("service update web --select nobody")
    for (const target of TARGETS) expect(await client.ask(target, 2)).toEqual([REFUSED, REFUSED])
    const exchange = await client.open(TARGETS.filter(([, , protocol]) => protocol === "udp"))
    expect(await exchange()).toEqual([REFUSED, REFUSED])
    two.ovl("service update web --select a")
    expect(await exchange()).toEqual(["a", "a"])
  })

  test("after the last service the namespace is as before, and the next owner of the address gets its flows", async () => {
    const exchange = await client.open(TARGETS.filter(([, , protocol]) => protocol === "udp"))
    expect(await exchange()).toEqual(["a", "a"])
    two.ovl("stop b")
    two.ovl("service rm web")
    expect(namespaceText(one, "red")).toBe(withoutServices)
    expect(inRed("cat /proc/net/nf_conntrack")).toBe("")
    await ServicePeer.run(two, "successor", at(100), [80])
    expect(await exchange()).toEqual(["successor", "successor"])
    expect(one.status().kernel).toMatchObject({ inSync: true, repairs: 1 })
  })
})
