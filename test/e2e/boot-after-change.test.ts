/** A client node loses power as soon as a command has returned, and boots while no server answers. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(60_000)

const CONNECT = "network connect back web --ifname back0"
const ATTACH_HOST = "attach --network back --host"
const ATTACH_GUEST = "attach --network back --tap vm0 --name vm"

describeAsRoot("a boot without a server", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    node = cluster.node("n2")
    node.ovl("network create front")
    node.ovl("network create back")
    node.ovl("run -d --network front --restart always --name web -- sleep 1000")
  })
  afterEach(() => cluster.close())

  async function loseAndRegainPower(): Promise<void> {
    await reboot(node)
    node.machine.sh("ip link del vm0 || true; ip link del ovlh-back || true")
    await cluster.node("n1").stop()
    await node.resume()
    await until(() => node.get<WorkloadView[]>("workloads")[0]?.pid != null, "the workload runs")
  }
  const succeeds = (command: string) => node.machine.try(command).status === 0

  const CHANGES = [
    { add: CONNECT, remove: "network disconnect back web", show: "ip -n ovl-web link show back0" },
    { add: ATTACH_HOST, remove: "detach n2", show: "ip link show ovlh-back" },
    { add: ATTACH_GUEST, remove: "detach vm", show: "ip link show vm0" },
  ]

  test.each(CHANGES)("has the interface of `$add`", async ({ add, show }) => {
    node.ovl(add)
    await loseAndRegainPower()
    expect(succeeds(show)).toBe(true)
  })

  test.each(CHANGES)("lacks the interface after `$remove`", async ({ add, remove, show }) => {
    node.ovl(add)
    // A daemon that stops saves its cluster state.
    await node.stop()
    await node.resume()
    expect(succeeds(show)).toBe(true)
    node.ovl(remove)
    await loseAndRegainPower()
    expect(succeeds(show)).toBe(false)
  })
})
