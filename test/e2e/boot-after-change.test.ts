/** A client node loses power as soon as a command has returned, and boots while no server answers. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(60_000)

const CONNECT = "network connect back web --ifname back0"
const ATTACH_HOST = "attach --network back --host"
const ATTACH_GUEST = "attach --network back --tap vm0 --name vm"

describeUnless(NOT_ROOT, notInstalled("nft"))("a boot without a server", () => {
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

  async function bootAlone(): Promise<void> {
    await reboot(node)
    node.machine.sh("ip link del vm0 || true; ip link del ovlh-back || true; nft flush ruleset")
    await cluster.node("n1").stop()
    await node.resume()
  }
  async function loseAndRegainPower(): Promise<void> {
    await bootAlone()
    await until(() => node.get<WorkloadView[]>("workloads")[0]?.pid != null, "the workload runs")
  }
  /** Makes the node save its cluster state, as a daemon does when it stops. */
  async function restart(): Promise<void> {
    await node.stop()
    await node.resume()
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

  const REMOVED_NETWORK = { ...CHANGES[1]!, remove: "network rm --force back" }

  test.each([...CHANGES, REMOVED_NETWORK])("lacks the interface after `$remove`", async ({ add, remove, show }) => {
    node.ovl(add)
    await restart()
    expect(succeeds(show)).toBe(true)
    node.ovl(remove)
    await loseAndRegainPower()
    expect(succeeds(show)).toBe(false)
  })

  test.each(["service update api --unpublish", "service rm api"])(
    "has no rule for the port after `%s`",
    async (close) => {
      const isPublished = () => /\b18081\b/.test(node.machine.run("nft list ruleset"))
      node.ovl("service create api --network front --select web --port 80 --check none -p 18081:80")
      await restart()
      expect(isPublished()).toBe(true)
      node.ovl(close)
      await loseAndRegainPower()
      expect(isPublished()).toBe(false)
    },
  )

  test("sends nothing past a new default route", async () => {
    const reachesOutside = () => node.try(`exec web ping -c1 -W1 ${OUTSIDE}`).status === 0
    await restart()
    expect(reachesOutside()).toBe(true)
    node.ovl("route add front --to default --via vpn --from web")
    await loseAndRegainPower()
    expect(reachesOutside()).toBe(false)
  })

  test("lacks an interface that was detached while the disk was full", async () => {
    const { machine, dataDir } = node
    node.ovl(ATTACH_HOST)
    await node.stop()
    machine.sh(
      `cp -a ${dataDir} /run/data && mount -t tmpfs -o size=4m,mode=700 small ${dataDir} && cp -a /run/data/. ${dataDir}`,
    )
    await node.resume()
    expect(machine.try(`cp /dev/zero ${dataDir}/filler`).stderr).toContain("No space left")
    node.ovl("detach n2")
    await bootAlone()
    expect(succeeds("ip link show ovlh-back")).toBe(false)
  })
})
