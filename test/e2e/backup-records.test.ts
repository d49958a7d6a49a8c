/** The record of the last backup on three servers. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import type { TestCluster, TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { leaderOf, startServers } from "../support/servers.ts"
import { until } from "../support/wait.ts"

const RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

describeAsRoot("three servers and a client", () => {
  let cluster: TestCluster
  let servers: TestNode[]
  let client: TestNode

  beforeAll(async () => {
    cluster = await startServers(["s1", "s2", "s3"], ["c1"])
    servers = ["s1", "s2", "s3"].map((name) => cluster.node(name))
    client = cluster.node("c1")
    await client.join(servers[0]!)
  }, 120_000)
  afterAll(() => cluster.close())

  const saveOn = (node: TestNode) =>
    node.json<{ time: string }>(`backup save ${join(cluster.scratch, "cluster.age")} --recipient ${RECIPIENT}`).time
  const allHave = (nodes: TestNode[], time: string) =>
    until(() => nodes.every((node) => node.status().lastBackup === time), `all servers have the backup of ${time}`)

  test("every server has the last backup, whichever node saved it, also after the loss of the leader", async () => {
    await allHave(servers, saveOn(client))
    const leader = await leaderOf(servers)
    const others = servers.filter((node) => node !== leader)
    const time = saveOn(others[0]!)
    await leader.stop("SIGKILL")
    await leaderOf(others)
    await leader.resume()
    await allHave(servers, time)
    for (const node of servers) expect(node.ovl("metrics")).toMatch(/^ovl_backup_age_seconds \d+$/m)
  }, 120_000)
})
