/** `make test SUITE=limits`: the most endpoints of one network on one node, each selected by a rule of its own. */
// Runs alone: it prints how long names take
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { type Client, createClient } from "../../../src/client/client.ts"
import { Bystanders } from "../../support/bystanders.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { inParallel } from "../../support/in-parallel.ts"
import { hiddenNamespaces, inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(850_000)
const PATIENCE_MS = 300_000
const ENDPOINTS = 1_000

describeAsRoot("the most endpoints of a network on a node", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let api: Client
  let bystanders: Bystanders
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    api = createClient({ socket: client.machine.file("/run/ovl/ovl.sock") })
    bystanders = Bystanders.start(cluster.nodes)
  })
  afterAll(() => cluster.close())

  const ovl = (node: TestNode, line: string, input?: string) => node.ovl(line, { timeoutMs: PATIENCE_MS, input })
  const ping = () => server.exec("asker", `ping -c1 -W5 w${ENDPOINTS - 1}`)

  test("they are attached, and one more is refused", async () => {
    const rules = Array.from({ length: ENDPOINTS }, (_, n) => ({ from: "asker", to: `w${n}` }))
    ovl(
      server,
      "apply --quiet -",
      JSON.stringify({ networks: { red: { subnet: ["10.65.0.0/16", "fd00:65::/64"], rules } } }),
    )
    const attaches = rules.map(
      ({ to: name }) =>
        () =>
          api.run({ networks: ["red"], name, detach: true }),
    )
    await bystanders.during("attaches", () => inParallel(attaches, 16))
    const { stderr } = await bystanders.during("refusal", () => client.try("run -d --network red"))
    expect(stderr).toContain(`${ENDPOINTS}`)
    await bystanders.during("first attach on another node", () => ovl(server, "run -d --network red --name asker"))
    await bystanders.during("closing", () => ovl(server, "network update red --closed"))
    ping()
  })

  test("they are listed, compared and repaired", async () => {
    await bystanders.during("listing", () => {
      expect(ovl(client, "endpoint ls --network red -q").split("\n")).toHaveLength(ENDPOINTS + 1)
      ovl(client, "ps")
    })
    await bystanders.during("comparison", () => ovl(client, "network inspect red --kernel"))
    for (const fault of ["nft flush ruleset", "ip link del vxlan1"])
      await bystanders.during(`repair after ${fault}`, async () => {
        const { repairs } = client.status().kernel
        inNetns(client, client.hidden("red"), fault)
        await until(() => client.status().kernel.repairs > repairs, "a repair", PATIENCE_MS)
        ovl(client, "network inspect red --kernel")
      })
    await bystanders.during("reconcile after the repair", () => bystanders.awaitScrub(client))
    await bystanders.during("scrub", () => bystanders.awaitScrub(client))
    ping()
  })

  test("the daemon restarts, and the network is removed", async () => {
    await bystanders.during("restart", () => bystanders.restart(client, () => client.resume()))
    ping()
    await bystanders.during("removal", async () => {
      ovl(server, "network rm --force red")
      await until(() => hiddenNamespaces(client).length === 1, "only the bystanders' network is left", PATIENCE_MS)
    })
  })
})
