/** Containers over an upgrade from 0.2.0. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, isRoot, NOT_ROOT } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.2.0") : { missing: NOT_ROOT }

describeUnless("missing" in released ? released.missing : null)("containers and 0.2.0", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["node"], start: false })
    node = cluster.node("node")
    node.program = "path" in released ? [released.path] : []
    await node.serve()
    node.ovl("network create red")
  })
  afterAll(() => cluster.close())

  function add(id: string): void {
    node.machine.run(`ip netns add ${id}`)
    const env = { CNI_COMMAND: "ADD", CNI_CONTAINERID: id, CNI_NETNS: `/run/netns/${id}`, CNI_IFNAME: "eth0" }
    node.machine.run([...node.program], { env, input: JSON.stringify({ cniVersion: "1.0.0", name: "red" }) })
  }

  const mtuOf = (id: string) => Number(node.machine.run(`ip netns exec ${id} cat /sys/class/net/eth0/mtu`))

  test("an interface of the release gets a new MTU only if it has the former one", async () => {
    for (const id of ["plain", "tuned"]) add(id)
    await node.stop()
    node.machine.sh("ip -n tuned link set eth0 mtu 1300; ip link set eth0 mtu 1400")
    node.program = ovlCommand()
    await node.resume()
    await until(() => mtuOf("plain") === 1350, "the MTU is lower")
    expect(mtuOf("tuned")).toBe(1300)
  })
})
