/** Tests the watch by which the soak and the chaos test look for false alarms. */
import { expect } from "bun:test"
import { watchAlarms } from "../../support/alarm-watch.ts"
import { withCluster } from "../../support/cluster.ts"
import { NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { blockThread, untilSync } from "../../support/wait.ts"

testUnless(NOT_ROOT, notInstalled("nft"))("a failure is seen once, also while the harness is blocked", () =>
  withCluster({ nodes: ["n1", "n2"] }, async (cluster) => {
    const node = cluster.node("n1")
    node.ovl("network create red")
    node.ovl("run -d --network red --name a")
    const egress = () => node.status().observations?.find((each) => each.function === "egress")?.state
    untilSync(() => egress() === "working")
    const endWatch = watchAlarms(cluster.nodes)
    node.machine.run(["nft", "table inet own { chain own { type filter hook forward priority 0; policy drop; }; }"])
    untilSync(() => egress() === "failing")
    blockThread(10_000)
    node.machine.run("nft delete table inet own")
    untilSync(() => egress() !== "failing")
    const { lines, working } = await endWatch()
    expect(lines).toEqual([expect.stringMatching(/^\S+ n1: egress /)])
    expect(working.store).toBeGreaterThan(0)
  }),
)
