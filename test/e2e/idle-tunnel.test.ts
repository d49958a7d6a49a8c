/** What two nodes of a secure network send to each other while their workloads are silent. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { PATH_CHECK_INTERVAL_MS } from "../../src/agent/reachability/path-monitor.ts"
import { PROBE_INTERVAL_MS } from "../../src/agent/tunnel/pair-paths.ts"
import { TUNNEL_PORT } from "../../src/model/tunnel/addresses.ts"
import { PROBE_MAGIC } from "../../src/model/tunnel/passthrough.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { pings } from "../support/tunnel.ts"
import { becomesTrue, measureFor, pace } from "../support/wait.ts"

/** Each node checks VXLAN in the tunnel at least once in this time. */
const WINDOW_MS = PATH_CHECK_INTERVAL_MS + 1_000
/** A node sends its own probes and answers those of its peer. */
const IDLE_PROBES_MAX = 2 * Math.ceil(WINDOW_MS / PROBE_INTERVAL_MS.idle)

describeAsRoot("the tunnel of a secure network", () => {
  let cluster: TestCluster
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
  })
  afterAll(() => cluster.close())

  test("is probed at the idle interval although the daemons check VXLAN in it, and faster under traffic", async () => {
    const [one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create vault --secure")
    one.ovl("run -d --network vault --name a")
    two.ovl("run -d --network vault --name b")
    one.machine.sh(`nft 'add table ip count; add chain ip count out { type filter hook output priority 0; }
      add rule ip count out udp dport ${TUNNEL_PORT} @th,64,32 ${PROBE_MAGIC} counter'`)
    const sent = () => Number(/packets (\d+)/.exec(one.machine.run("nft list table ip count"))![1])
    const counts: number[] = []
    const isIdle = async () => {
      const before = sent()
      await measureFor(WINDOW_MS)
      counts.push(sent() - before)
      return counts.at(-1)! <= IDLE_PROBES_MAX
    }
    // A probe that is answered late, as on a busy machine, is followed by fast ones. So one quiet window suffices.
    expect(await becomesTrue(isIdle, 60_000), `probes in each window: ${counts}`).toBe(true)
    const before = sent()
    for (let second = 0; second < 4; second++) {
      expect(pings(one, "a", "b")).toBe(true)
      await pace(1_000)
    }
    expect(sent() - before).toBeGreaterThan(IDLE_PROBES_MAX)
  }, 120_000)
})
