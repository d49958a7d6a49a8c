/** Three servers and a client exchange their addresses. Servers at several sites are in test/long/server-sites.test.ts. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { OUTSIDE_UNDERLAY, type TestCluster } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { allVote, raftOf, startServers, succeeds } from "../support/servers.ts"
import { pings, readdress } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

describeAsRoot("nodes that move", () => {
  let cluster: TestCluster

  beforeAll(async () => {
    cluster = await startServers(["s1", "s2", "s3"], ["c1"])
    const s1 = cluster.node("s1")
    const c1 = cluster.node("c1")
    await c1.join(s1)
    c1.ovl("network create red")
    for (const node of [c1, s1]) await succeeds(node, `run -d --network red --name ${node.name}`)
  })
  afterAll(() => cluster?.close())

  function renumber(addresses: string[]): void {
    for (const { machine } of cluster.nodes) machine.run("ip -4 addr flush dev eth0")
    for (const [n, { machine }] of cluster.nodes.entries()) readdress(machine, addresses[n]!, OUTSIDE_UNDERLAY)
  }

  async function expectHealed(addresses: string[]): Promise<void> {
    const c1 = cluster.node("c1")
    const wanted = cluster.nodes.map(({ name }, n) => `${name} ${addresses[n]}`).sort()
    const recorded = () => c1.nodes().map(({ name, address }) => `${name} ${address}`)
    await until(
      () => recorded().join() === wanted.join(),
      () => `the records follow: ${recorded()}`,
    )
    await allVote(cluster.nodes.slice(0, 3))
    for (const node of cluster.nodes) await succeeds(node, `kv put written ${node.name}`)
    expect(raftOf(c1).servers.map(({ address }) => address)).toEqual(
      addresses.slice(0, 3).map((host) => `${host}:8300`),
    )
    await until(() => pings(c1, "c1", "s1"), "the workloads reach each other")
  }

  test("rotate their addresses while they run", async () => {
    const addresses = cluster.nodes.map((_, n) => cluster.nodes[(n + 1) % cluster.nodes.length]!.address)
    renumber(addresses)
    await expectHealed(addresses)
  })

  test("all start with new addresses, each knowing that of one server", async () => {
    await Promise.all(cluster.nodes.map((node) => node.stop("SIGKILL")))
    const addresses = cluster.nodes.map((_, n) => `192.168.1.${101 + n}`)
    renumber(addresses)
    await Promise.all(cluster.nodes.map((node, n) => node.launch(["join", ...addresses.slice(0, n).slice(-1)])))
    await expectHealed(addresses)
  })
})
