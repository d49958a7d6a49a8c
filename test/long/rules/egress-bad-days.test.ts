/** Closed egress and rules from labels on two clients, while the servers fail. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { RuleView } from "../../../src/model/rules/rule.ts"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { answering, inWorkload, MIRRORS, NAS, Outside } from "../../support/outside.ts"
import { http, leaderOf, startServers, succeeds } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)

const API = "api.example.test"
const OTHER = "other.example.test"

async function withClients(
  servers: string[],
  use: (cluster: TestCluster, one: TestNode, two: TestNode) => Promise<void>,
): Promise<void> {
  const cluster = await startServers(servers, ["one", "two"])
  try {
    await Outside.start(cluster)
    const one = cluster.node("one")
    const two = cluster.node("two")
    for (const client of [one, two]) await client.join(cluster.node("s1"))
    one.ovl("network create red --closed-egress --label-rules")
    await use(cluster, one, two)
  } finally {
    await cluster.close()
  }
}

function run(node: TestNode, workload: string, allowedName: string): void {
  node.ovl(`run -d --network red --name ${workload} --label ovl.rule.out.to=dns:${allowedName}`)
}

function rulesBecome(node: TestNode, ...names: string[]): Promise<void> {
  const targets = () => node.get<RuleView[]>("rules").map(({ to }) => to.slice("dns:".length))
  return until(
    () => Bun.deepEquals(targets().sort(), names),
    () => `the rules allow ${names}, not ${targets()}`,
  )
}

function expectOnly(node: TestNode, workload: string, name: string): void {
  const refused = [API, OTHER, NAS, MIRRORS[0]].filter((each) => each !== name).map((each) => `${each}:443`)
  expect(answering(inWorkload(node, workload), [`${name}:443`], refused)).toEqual([`${name}:443`])
}

describeAsRoot("rules from labels", () => {
  test("last until their last client on any node has ended, also under a new leader", () =>
    withClients(["s1", "s2", "s3"], async (cluster, one, two) => {
      run(one, "first", API)
      run(two, "second", API)
      await rulesBecome(two, API)
      await cluster.powerOff(await leaderOf(cluster.nodes.slice(0, 3)))
      for (const client of [one, two]) await succeeds(client, "kv put has-leader yes")
      one.ovl("rm -f first")
      run(one, "third", OTHER)
      await rulesBecome(one, API, OTHER)
      expectOnly(one, "third", OTHER)
      expectOnly(two, "second", API)
      two.ovl("rm -f second")
      await rulesBecome(one, OTHER)
    }))

  test("hold without a server, and follow the running workloads after a restore", () =>
    withClients(["s1"], async (cluster, one, two) => {
      const server = cluster.node("s1")
      const file = join(cluster.scratch, "backup")
      const key = join(cluster.scratch, "key")
      const identity = await generateIdentity()
      writeFileSync(key, identity)
      run(one, "earlier", API)
      await rulesBecome(server, API)
      server.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
      one.ovl("rm -f earlier")
      run(two, "later", OTHER)
      await rulesBecome(two, OTHER)
      await server.stop("SIGKILL")
      expectOnly(two, "later", OTHER)
      rmSync(server.dataDir, { recursive: true })
      await server.serve({ extra: ["--restore", file, "--passphrase-file", key] })
      await rulesBecome(server, OTHER)
      await rulesBecome(two, OTHER)
      expectOnly(two, "later", OTHER)
    }))

  test("are all in force when an attach is answered", () =>
    withClients(["s1"], async (_, one) => {
      const labels = Array.from({ length: 30 }, (_, n) => [`ovl.rule.r${n}.to`, `dns:n${n}.test`])
      const spec = { networks: ["red"], name: "job", detach: true, labels: Object.fromEntries(labels) }
      one.ovl("run -d --network red --name neighbour")
      await http(one, "POST", "/api/v1/workloads", JSON.stringify(spec))
      expect(JSON.parse((await http(one, "GET", "/api/v1/rules"))!)).toHaveLength(labels.length)
    }))
})
