/** `make test SUITE=limits`: work on large values must not hold the leader's event loop until an election starts. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { RAFT_LOG_KEPT_BYTES } from "../../../src/store/limits.ts"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { leaderOf, raftOf, startServers } from "../../support/servers.ts"
import { eventually } from "../../support/wait.ts"
import { ask, PATIENCE_MS, VALUE } from "./large-requests.ts"

setDefaultTimeout(300_000)

describeAsRoot("the leader stays", () => {
  let cluster: TestCluster
  beforeAll(async () => {
    cluster = await startServers(["s1", "s2", "s3"])
  })
  afterAll(() => cluster.close())

  /** Writes `count` values below `prefix`, and expects no election from then until `work` is done. */
  async function withValues(prefix: string, count: number, work: (leader: TestNode) => Promise<void>): Promise<void> {
    const leader = await leaderOf(cluster.nodes.filter((node) => node.daemon !== null))
    for (let at = 0; at < count; at++)
      expect((await ask(leader, "PUT", `/v1/kv/${prefix}/${at}`, VALUE)).body).toBe("true")
    const { term } = raftOf(leader)
    await work(leader)
    // A write needs a majority, from which a deposed leader learns the new term.
    expect((await ask(leader, "PUT", "/v1/kv/last")).body).toBe("true")
    expect(raftOf(leader).term).toBe(term)
  }

  test("while it indents them", () =>
    withValues("pretty", 8, async (leader) => {
      expect(JSON.parse((await ask(leader, "GET", "/v1/kv/pretty/?recurse&pretty")).body)).toHaveLength(8)
    }))

  test("while it deletes hundreds of them", () =>
    withValues("tree", 800, async (leader) => {
      expect((await ask(leader, "DELETE", "/v1/kv/tree/?recurse")).body).toBe("true")
    }))

  test("while it sends them from its disk to a follower that has missed them", async () => {
    const first = await leaderOf(cluster.nodes)
    const follower = cluster.nodes.find((node) => node !== first)!
    await follower.stop()
    // With more, the follower might get a snapshot instead.
    await withValues("missed", RAFT_LOG_KEPT_BYTES / VALUE.length - 4, async () => {
      await follower.resume()
      const isCurrent = async () => (await ask(follower, "GET", "/v1/kv/missed/0")).status === 200
      await eventually("a current read", isCurrent, PATIENCE_MS)
    })
  })
})
