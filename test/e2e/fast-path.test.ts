/** Traffic beside a service, and allowed TCP on a closed network, does not enter the bridge. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { flowsOf } from "../support/flows.ts"
import { describeAsRoot } from "../support/needs.ts"
import { ServicePeer, type Target, targetsOf } from "../support/service-peer.ts"
import { bridgedFrames, hasFastPath } from "../support/fast-path.ts"

setDefaultTimeout(60_000)
const at = (host: number) => [`10.65.10.${host}`, `fd00:65::${host}`]
const NEAR = at(3)
const FAR = at(4)
const VIP = at(100)
const tcpOnly = (targets: Target[]) => targets.filter(([, , protocol]) => protocol === "tcp")

describeAsRoot("the fast path", () => {
  let cluster: TestCluster
  let nodes: [TestNode, TestNode]
  let web: ServicePeer
  let netns: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    nodes = cluster.nodes as typeof nodes
    nodes[0].ovl("network create red --internal --subnet 10.65.10.0/24 --subnet fd00:65::/64")
    const start = (node: TestNode, name: string, [ip, ip6]: string[]) =>
      ServicePeer.run(node, name, `--network red --ip ${ip} --ip6 ${ip6}`, [8080, 22])
    web = await start(nodes[0], "web", at(2))
    await start(nodes[0], "near", NEAR)
    await start(nodes[1], "far", FAR)
    netns = nodes[0].hidden("red")
  })
  afterAll(() => cluster.close())

  /** Of three connections to each target, which must all be answered. */
  const bridged = (targets: Target[]) =>
    bridgedFrames(nodes, netns, async () => {
      for (const target of targets)
        for (const answer of await web.ask(target, 3)) expect(answer).toMatch(/^(near|far) /)
    })

  test("takes all TCP but a service's own, and that on the member's node", async () => {
    expect(nodes[0].status().forwarding).toBeUndefined()
    const vips = VIP.map((vip) => `--vip ${vip}`).join(" ")
    nodes[0].ovl(`service create api --network red --select far --port 80:8080 --port 80:8080/udp --check none ${vips}`)
    await hasFastPath(nodes, "red")
    expect(nodes[0].ovl("status")).toMatch(/^frames +by the shortcut: red$/m)
    expect(await bridged([...targetsOf(NEAR, 8080), ...tcpOnly(targetsOf(FAR, 22))])).toEqual([0, 0])
    // A datagram passes the bridge of the node that receives it.
    expect(await bridged([[FAR[0]!, 22, "udp"]])).toEqual([3, 3])
    for (const target of [...targetsOf(VIP, 80), ...targetsOf(FAR, 8080)]) {
      const [atClient, atMember] = await bridged([target])
      expect([atClient! >= 6, atMember], target.join()).toEqual([true, target[2] === "udp" ? 3 : 0])
    }
  })

  test("on a closed network takes the TCP that a rule has allowed once, counts it, and lets a removal reset it", async () => {
    nodes[0].ovl("network update red --closed")
    const { id } = nodes[0].json<{ id: string }>("rule add red --from web --to any --port 22")
    await hasFastPath(nodes, "red")
    const targets = tcpOnly(targetsOf([...NEAR, ...FAR], 22))
    expect(await bridged(targets)).not.toContain(0)
    expect(await bridged(targets)).toEqual([0, 0])
    const exchange = await web.open(targets)
    expect(await exchange()).toEqual(["near", "near", "far", "far"])
    expect(flowsOf(nodes[0], "red").lines.sort()).toEqual(["web far 22/tcp allowed 14", "web near 22/tcp allowed 14"])
    nodes[0].ovl(`rule rm ${id}`)
    expect(await web.briefly(exchange)).toEqual(Array(4).fill("ECONNRESET"))
    for (const target of targets) expect(await web.briefly(() => web.ask(target))).toEqual(["timeout"])
    for (const node of nodes) expect(node.ovl("network inspect red --kernel")).toMatch(/ok .*table netdev ovl/)
  })
})
