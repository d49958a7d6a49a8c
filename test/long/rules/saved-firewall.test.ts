/** Saved rule sets with the tables of Docker's containers, of limited nodes and of a relay load on a host that has booted. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { DockerEdge } from "../../support/docker-edge.ts"
import { whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { TestHost } from "../../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { dropInput, untilRelayed } from "../../support/tunnel.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const WAYS = {
  "nft -f -": "echo flush ruleset; nft list ruleset",
  "iptables-restore": "iptables-save",
  "ip6tables-restore": "ip6tables-save",
}

/** Waits until the node has these tables, and loads each kind of saved file on a host without ovl's devices. */
async function expectToLoad({ name, machine }: TestNode, tables: readonly string[]): Promise<void> {
  const listed = () => machine.run("nft list tables")
  await until(
    () => tables.every((table) => listed().includes(`table ${table}\n`)),
    () => `${name} has ${tables}: ${listed()}`,
  )
  for (const [load, save] of Object.entries(WAYS)) {
    const booted = await TestHost.start("booted")
    const { status, stderr } = booted.try(load, { input: machine.sh(save) })
    await booted.close()
    expect({ name, load, errors: status === 0 ? "" : stderr }).toEqual({ name, load, errors: "" })
  }
}

describeUnless(NOT_ROOT, notInstalled("nft"))("a saved firewall loads at a boot", () => {
  testUnless(whyNoDocker())("with Docker's containers", async () => {
    const edge = await DockerEdge.start()
    try {
      await edge.createNetwork("shut", "--closed-egress --subnet 10.67.0.0/24 --subnet fd00:67::/64")
      edge.engine.docker("network create side")
      edge.engine.run("app", "--network shut -p 8080:80")
      edge.engine.run("both", "--network shut")
      edge.engine.docker("network connect side both")
      edge.node.ovl("service create site --network shut --select app --port 80 --check none -p 8090:80")
      await expectToLoad(edge.node, ["bridge ovl-containers", "inet ovl-gwbridge", "inet ovl-edge", "inet ovl-ingress"])
    } finally {
      await edge.close()
    }
  })

  test("on a limited node and on its server", () =>
    withCluster({ nodes: ["hub", "laptop"], start: false }, async (cluster) => {
      const [hub, laptop] = cluster.nodes as [TestNode, TestNode]
      await hub.serve()
      hub.ovl("tenant create acme")
      hub.ovl("network create red --tenant acme")
      await laptop.launch(["join", hub.address, "--token", hub.ovl("token create --limited --tenant acme")])
      for (const node of cluster.nodes) node.ovl(`run -d --tenant acme --network red --name ${node.name}`)
      hub.ovl("service create site --tenant acme --network red --select laptop --port 80 --check none -p 8090:80")
      await expectToLoad(hub, ["inet ovl-limited", "inet ovl-keep-limited", "inet ovl-wg"])
      await expectToLoad(laptop, ["inet ovl-wg"])
    }))

  test("on a relay and on its client", () =>
    withCluster({ nodes: ["hub", "a", "b"], start: false }, async (cluster) => {
      const [hub, a, b] = cluster.nodes as [TestNode, TestNode, TestNode]
      dropInput(b, `-p udp -s ${a.address}`)
      await hub.serve()
      hub.ovl("network create red --secure")
      for (const node of [a, b]) {
        await node.join(hub)
        await node.untilHasNetwork("red")
        node.ovl(`run -d --network red --name ${node.name}`)
      }
      await untilRelayed(a, b, "passthrough")
      await expectToLoad(hub, ["ip ovl-relay"])
      await expectToLoad(a, ["inet ovl-wg"])
    }))
})
