/** `make test SUITE=limits`: the most networks of a cluster. */
// Runs alone: it prints how long names take
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { type Client, createClient } from "../../../src/client/client.ts"
import { NETWORKS_MAX } from "../../../src/cluster/limits.ts"
import { Bystanders } from "../../support/bystanders.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(850_000)
const PATIENCE_MS = 300_000
const NETWORKS_PER_FILE = 256
/** The others name their subnets, as the default pool has only 65,536. */
const FROM_THE_POOL = 10_000

describeAsRoot("the most networks", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let api: Client
  let bystanders: Bystanders
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    api = createClient({ socket: server.machine.file("/run/ovl/ovl.sock") })
    bystanders = Bystanders.start(cluster.nodes)
  })
  afterAll(() => cluster.close())

  const ovl = (node: TestNode, line: string) => node.ovl(line, { timeoutMs: PATIENCE_MS })
  const ping = () => client.exec("far", "ping -c1 -W5 near")

  async function create(first: number, end: number): Promise<void> {
    const settingsOf = (n: number) =>
      n < FROM_THE_POOL ? {} : { subnet: `${11 + (n >> 16)}.${(n >> 8) & 255}.${n & 255}.0/24` }
    for (let at = first; at < end; at += NETWORKS_PER_FILE) {
      const numbers = Array.from({ length: Math.min(NETWORKS_PER_FILE, end - at) }, (_, n) => at + n)
      await api.applyFile({ networks: Object.fromEntries(numbers.map((n) => [`net${n}`, settingsOf(n)])) })
    }
  }

  test("they are created, and one more is refused", async () => {
    await bystanders.during("files with default subnets", () => create(0, FROM_THE_POOL))
    // Beside that of the bystanders, and the last one.
    await bystanders.during("files with subnets", () => create(FROM_THE_POOL, NETWORKS_MAX - 2))
    await bystanders.during("the last network", () => ovl(client, "network create last"))
    const { stderr } = await bystanders.during("refusal", () => client.try("network create more"))
    expect(stderr).toContain(`${NETWORKS_MAX} networks`)
  })

  test("a network gets members, and is closed", async () => {
    await bystanders.during("first attach", () => {
      ovl(server, "run -d --name near --network last")
      ovl(client, "run -d --name far --network last")
    })
    await bystanders.during("closing", () => {
      ovl(server, "rule add last --from far --to near")
      ovl(server, "network update last --closed")
    })
    ping()
    await bystanders.during("scrub", () => bystanders.awaitScrub(client))
  })

  test("they are listed and exported", async () => {
    for (const node of [server, client])
      await bystanders.during(`listing on the ${node.name}`, () =>
        expect(ovl(node, "network ls -q").split("\n")).toHaveLength(NETWORKS_MAX),
      )
    await bystanders.during("export", async () =>
      expect(Object.keys((await api.exportFile()).networks!)).toHaveLength(NETWORKS_MAX),
    )
  })

  test("a node joins, and daemons restart", async () => {
    const third = await cluster.addNode("third")
    await bystanders.during("join", async () => {
      await third.join(server)
      ovl(third, "network inspect last")
    })
    await bystanders.during("restart of the client", () => bystanders.restart(client, () => client.resume()))
    await bystanders.during("restart of the server", () => bystanders.restart(server, () => server.serve()))
    ping()
  })

  test("removed networks make room for another", async () => {
    await bystanders.during("removal", () => ovl(client, "network rm --force last net0 net1"))
    await bystanders.during("a new network", () => ovl(client, "network create more"))
  })
})
