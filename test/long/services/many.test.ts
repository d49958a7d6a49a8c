/** `make test SUITE=services`: a thousand services, and a service with a thousand members. OVL_TEST_SERVICES changes the first number. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { type Client, createClient } from "../../../src/client/client.ts"
import type { KernelView } from "../../../src/model/kernel/kernel-view.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { inParallel } from "../../support/in-parallel.ts"
import { inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { ServicePeer } from "../../support/service-peer.ts"

setDefaultTimeout(800_000)
const SERVICES = Number(process.env.OVL_TEST_SERVICES ?? 1_000)
const MEMBERS = 1_000

function times(count: number, task: (at: number) => Promise<unknown>): Promise<void> {
  const tasks = Array.from({ length: count }, (_, at) => () => task(at))
  return inParallel(tasks, 16)
}

describeAsRoot("many services and members", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let api: Client
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
    api = createClient({ socket: two.machine.file("/run/ovl/ovl.sock") })
  })
  afterAll(() => cluster.close())

  const isInSync = (net: string) => one.get<{ kernel: KernelView }>(`networks/${net}?kernel=true`).kernel.inSync

  test("a node follows each new service, and a new node gets all of them", async () => {
    two.ovl("network create red --subnet 10.65.0.0/16 --internal")
    for (const name of ["a", "b"]) await ServicePeer.run(two, name, "--network red --alias web")
    const vips: string[] = []
    await times(SERVICES, async (at) => {
      const spec = { name: `s${at}`, network: "red", ports: ["80:8080"], select: "web", check: "none" }
      vips.push((await api.create("services", spec)).vip)
    })
    const client = await ServicePeer.run(one, "client", "--network red --ip 10.65.1.1")
    // In turn with another service, which must not share its counter.
    for (const answer of ["a 10.65.1.1", "b 10.65.1.1"])
      for (const vip of [vips[0]!, vips.at(-1)!]) expect(await client.ask([vip, 80, "tcp"])).toEqual([answer])
    two.ovl("stop a")
    two.ovl("service drain s0 b --undo")
    expect(await client.ask([vips.at(-1)!, 80, "tcp"], 2)).toEqual(["b 10.65.1.1", "b 10.65.1.1"])
    expect(isInSync("red")).toBe(true)
    for (const node of [one, two]) expect(node.status().kernel).toMatchObject({ inSync: true, repairs: 0 })
    two.ovl("network rm --force red")
  })

  test("each of many members gets one of as many flows", async () => {
    two.ovl("network create green --subnet 10.66.0.0/16 --internal")
    const client = await ServicePeer.run(one, "asker", "--network green")
    two.ovl("service create big --network green --port 53/udp --vip 10.66.9.9")
    await times(MEMBERS, (at) => api.run({ networks: ["green"], name: `m${at}`, aliases: ["big"], detach: true }))
    two.ovl("service drain big m0 --undo")
    // Nothing listens, so each member answers with an error.
    const exchange = await client.open(Array(MEMBERS).fill(["10.66.9.9", 53, "udp"]))
    inNetns(one, one.hidden("green"), "sysctl -w net.netfilter.nf_conntrack_udp_timeout=600")
    expect(new Set(await exchange())).toEqual(new Set(["ECONNREFUSED"]))
    const entries = inNetns(one, one.hidden("green"), "grep dst=10.66.9.9 /proc/net/nf_conntrack")
    expect(new Set(entries.match(/src=\S+ dst=\S+ sport=53 /g)).size).toBe(MEMBERS)
    expect(isInSync("green")).toBe(true)
  })
})
