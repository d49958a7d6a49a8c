/** Hosts with a preshared token on bad days. */
import { expect, test } from "bun:test"
import { rmSync } from "node:fs"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { startEtcdSite, storeAt } from "../support/etcd-servers.ts"
import { NO_ETCD } from "../support/etcd.ts"
import { requireRelease } from "../support/harness.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { raftOf } from "../support/servers.ts"
import { unattendedHosts, untilReady, untilWaits } from "../support/unattended.ts"
import { until } from "../support/wait.ts"

type Hosts = [TestNode, TestNode, TestNode, TestNode]

function withHosts(count: number, use: (hosts: Hosts, cluster: TestCluster) => Promise<void>): Promise<void> {
  const nodes = ["n1", "n2", "n3", "n4"].slice(0, count)
  return withCluster({ nodes, start: false }, (cluster) => use(cluster.nodes as Hosts, cluster))
}

async function wipe(node: TestNode): Promise<void> {
  await node.stop("SIGKILL")
  rmSync(node.dataDir, { recursive: true })
}

describeAsRoot("with a preshared token", () => {
  test("hosts join after the loss of the founder, which returns to the same cluster when it is rebuilt", () =>
    withHosts(4, async ([n1, n2, n3, n4], cluster) => {
      const { start } = unattendedHosts(cluster, [n1.address, n2.address, n3.address])
      for (const node of [n1, n2, n3]) await start(node)
      await untilReady(n1, n2, n3)
      await until(() => raftOf(n1).servers.filter(({ role }) => role !== "learner").length === 3)
      await wipe(n1)
      await start(n4)
      await untilReady(n4)
      await start(n1)
      await untilWaits(n1, "node n1: the name is taken")
      await until(() => n2.try("node rm n1").status === 0)
      await untilReady(n1)
      expect(n1.status()).toMatchObject({ node: { role: "server" }, cluster: { id: n2.status().cluster.id } })
    }))

  test("of two hosts with the founder's name, only the listed one founds, although it starts later", () =>
    withHosts(2, async ([n1, twin], cluster) => {
      const { start } = unattendedHosts(cluster, [n1.address])
      await start(twin, "n1")
      await untilWaits(twin, "no address of SERVER leads to this host")
      await start(n1)
      await untilReady(n1)
      await untilWaits(twin, "node n1: the name is taken")
      expect(n1.nodes().map(({ address }) => address)).toEqual([n1.address])
    }))

  test("a server of 0.5.0 at the founder's address does not end the trying", () =>
    withHosts(2, async ([n1, n2], cluster) => {
      const { start } = unattendedHosts(cluster, [n1.address])
      n1.program = [requireRelease("0.5.0")]
      await n1.serve()
      await start(n2)
      await untilWaits(n2, "it has sent no proof of the token")
      await wipe(n1)
      n1.program = n2.program
      await start(n1)
      await untilReady(n1, n2)
      expect(n1.nodes().map(({ name }) => name)).toEqual(["n1", "n2"])
    }))

  test("a waiting host gives up when the token expires", () =>
    withHosts(2, async ([n1, n2]) => {
      const env = { OVL_TOKEN: n2.ovl("token generate --ttl 5s") }
      const { ended } = await n2.start(["join", n1.address], { env })
      expect(await ended).toMatchObject({ status: 5, stderr: expect.stringContaining("expired at") })
    }))

  testUnless(NO_ETCD)("servers on etcd form one cluster, and a rotation of its authority ends the token", async () => {
    await using site = await startEtcdSite(["n1", "n2", "n3"])
    const [n1, n2, n3] = site.cluster.nodes as Hosts
    const store = storeAt("/ovl/a")
    const { start } = unattendedHosts(site.cluster, [n1.address, n2.address], store)
    for (const node of [n2, n1]) await start(node)
    await untilReady(n1, n2)
    await until(() => n1.nodes().filter(({ state }) => state === "alive").length === 2)
    expect(n1.status().cluster).toMatchObject({ servers: 2, store: store[1] })
    n1.ovl("authority rotate")
    await start(n3)
    await untilWaits(n3, "it does not have the token")
  })
})
