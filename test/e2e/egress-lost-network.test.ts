/** A workload on an open network loses the one network that closes its egress. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { answering, API, inWorkload, Outside } from "../support/outside.ts"
import { until } from "../support/wait.ts"

describeUnless(NOT_ROOT, notInstalled("python3"))("the loss of a network with closed egress", () => {
  let cluster: TestCluster
  let node: TestNode

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    await Outside.start(cluster)
    node = cluster.node("n1")
    await node.serve()
    node.ovl("network create open")
  }, 60_000)
  afterAll(() => cluster.close())

  test("by a disconnect causes a warning", () => {
    node.ovl("network create left --closed-egress")
    node.ovl("run -d --network open,left --name job")
    expect(node.try("network disconnect left job").stderr).toContain("egress is open now, by other networks, for: job")
  }, 60_000)

  test("by its removal ends a workload's egress until it stops waiting, and warns of an attached namespace", async () => {
    node.ovl("network create shut --closed-egress")
    node.ovl("run -d --network open,shut --name app")
    node.machine.run("ip netns add box")
    node.ovl("attach --network open --netns /run/netns/box --name box")
    node.ovl("network connect shut box")
    const hasEgress = () => node.machine.run("ip -n ovl-app route").includes("default")
    expect(node.try("network rm --force --dry-run shut").stderr).toContain("closed egress of box")
    expect(node.try("network rm --force shut").stderr).toContain("by other networks, for: box\n")
    await until(() => !hasEgress())
    expect(answering(inWorkload(node, "app"), [], [`${API}:80`])).toEqual([])
    node.ovl("network disconnect shut app")
    await until(hasEgress)
    expect(answering(inWorkload(node, "app"), [`${API}:80`])).toEqual([`${API}:80`])
  }, 60_000)
})
