/** A server that was removed or has left: what it says, what it keeps, and that no client follows it. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { existsSync } from "node:fs"
import { identityOf } from "../../support/authority.ts"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { healthy, refusal, reports } from "../../support/etcd-servers.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { allVote, joinServer, startServers, succeeds } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)

describeAsRoot("a removed server", () => {
  let cluster: TestCluster
  let first: TestNode
  let second: TestNode
  let removed: TestNode
  let client: TestNode

  beforeAll(async () => {
    cluster = await startServers(["s1", "s2", "s3"], ["c1"])
    ;[first, second, removed, client] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    await client.join(removed)
    await until(() => identityOf(client).knownServers?.length === 3)
  })
  afterAll(() => cluster.close())

  test("says so while it runs, and refuses a recovery", async () => {
    first.ovl("node rm s3")
    await reports(removed, "not_member")
    expect(removed.try("status").status).toBe(7)
    expect(refusal(removed.try("raft recover --yes --json"))).toBe("4 superseded")
  })

  test("refuses a recovery of its data directory while the others answer", async () => {
    await removed.stop()
    expect(refusal(removed.try("raft recover --yes --json"))).toBe("4 superseded")
  })

  test("is not followed after a recovery, even while no other server runs and after the client's restart", async () => {
    first.ovl("kv put after removal")
    await Promise.all([first.stop(), second.stop()])
    removed.ovl("raft recover --yes")
    await removed.resume()
    await client.resume()
    await until(() => client.try("status").stdout.includes("server s3 was removed from the cluster"))
    await Promise.all([first.serve(), second.resume()])
    expect((await succeeds(client, "kv get after")).stdout.trim()).toBe("removal")
  })

  test("one that leaves keeps no file", async () => {
    await removed.stop()
    removed.ovl("down --all")
    await joinServer(removed, first)
    await allVote([first, second, removed])
    removed.ovl("leave")
    expect(existsSync(removed.dataDir)).toBe(false)
    await healthy(client)
  })
})
