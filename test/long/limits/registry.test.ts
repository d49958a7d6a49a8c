/** `make test SUITE=limits`: the most instances and checks on a node of Consul's registry, and the most external nodes. */
// Runs alone: it prints how long names take
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { EXTERNAL_NODES_MAX, INSTANCE_CHECKS_MAX, NODE_ENTRIES_MAX } from "../../../src/model/registry/records.ts"
import { Bystanders } from "../../support/bystanders.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { HttpConnection, type HttpResponse } from "../../support/http-connection.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { checkId, registerInstances } from "../../support/registry-load.ts"

setDefaultTimeout(1_800_000)
const PATIENCE_MS = 300_000
const CONNECTIONS = 16
/** The other instances have one check each, or none. */
const WITH_A_CHECK = NODE_ENTRIES_MAX - INSTANCE_CHECKS_MAX

const agentOf = ({ machine }: TestNode) => ({ namespace: machine.netns, port: 8500 })

async function ask(node: TestNode, path: string, body?: object): Promise<HttpResponse> {
  const connection = new HttpConnection(agentOf(node))
  const request = { method: body ? "PUT" : "GET", target: `/v1/${path}`, body: body ? JSON.stringify(body) : "" }
  return connection.request(request, PATIENCE_MS).finally(() => connection.close())
}

async function putEach(node: TestNode, path: string, count: number, bodyOf: (at: number) => object): Promise<void> {
  let next = 0
  const putSome = async () => {
    const connection = new HttpConnection(agentOf(node))
    while (next < count) await connection.ask("PUT", `/v1/${path}`, JSON.stringify(bodyOf(next++)))
    connection.close()
  }
  await Promise.all(Array.from({ length: CONNECTIONS }, putSome))
}

async function countOf(node: TestNode, path: string): Promise<number> {
  const { status, body } = await ask(node, path)
  expect(status, `${path}: ${body.slice(0, 200)}`).toBe(200)
  return Object.keys(JSON.parse(body)).length
}

function withChecks(Name: string, count: number) {
  return { Name, Checks: Array.from({ length: count }, () => ({ TTL: "1h", Status: "passing" })) }
}

function externalNode(at: number) {
  return { Node: `external${at}`, Address: "10.2.0.1", Service: { Service: "db", Port: 5432 } }
}

describeAsRoot("the registry at its limits", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let bystanders: Bystanders
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    bystanders = Bystanders.start(cluster.nodes)
  })
  afterAll(() => cluster.close())

  const refusal = async (node: TestNode, path: string, body: object) => {
    const answer = await ask(node, path, body)
    return `${answer.status} ${answer.body}`
  }

  test("a node takes the most instances and checks, and no more", async () => {
    const register = "agent/service/register"
    expect(await refusal(client, register, withChecks("big", INSTANCE_CHECKS_MAX + 1))).toMatch(/^400 .*\b128\b/)
    await bystanders.during("instances", async () => {
      await putEach(client, register, 1, () => withChecks("big", INSTANCE_CHECKS_MAX))
      await registerInstances(agentOf(client), ["web"], WITH_A_CHECK)
      await putEach(client, register, INSTANCE_CHECKS_MAX - 1, (at) => ({ Name: `plain${at}` }))
    })
    await bystanders.during("refusals", async () => {
      expect(await refusal(client, register, { Name: "more" })).toMatch(/^400 .*10000 instances/)
      expect(await refusal(client, "agent/check/register", { Name: "more", TTL: "1h" })).toMatch(/^400 .*10000 checks/)
    })
  })

  test("the cluster takes the most external nodes, and no more", async () => {
    await bystanders.during("external nodes", () =>
      putEach(server, "catalog/register", EXTERNAL_NODES_MAX, externalNode),
    )
    expect(await refusal(client, "catalog/register", externalNode(-1))).toMatch(/^400 .*10000 external nodes/)
  })

  const expectListed = async (passing: number) => {
    const counts = {
      "agent/services": NODE_ENTRIES_MAX,
      "agent/checks": NODE_ENTRIES_MAX,
      "health/service/web?passing": passing,
      "health/service/db": EXTERNAL_NODES_MAX,
      "health/node/client": NODE_ENTRIES_MAX + 1,
      "catalog/nodes": EXTERNAL_NODES_MAX + 2,
      "catalog/services": INSTANCE_CHECKS_MAX + 3,
    }
    for (const [path, count] of Object.entries(counts)) expect(await countOf(client, path), path).toBe(count)
  }

  test("all are listed, also after a change and after restarts", async () => {
    await bystanders.during("listing", () => expectListed(WITH_A_CHECK))
    expect((await ask(client, `agent/check/fail/${checkId("web", WITH_A_CHECK - 1)}`, {})).status).toBe(200)
    await bystanders.during("restart of the client", async () => {
      await bystanders.restart(client, () => client.resume())
      await expectListed(WITH_A_CHECK - 1)
    })
    await bystanders.during("restart of the server", async () => {
      await bystanders.restart(server, () => server.serve())
      expect(await countOf(server, "health/service/web?passing")).toBe(WITH_A_CHECK - 1)
    })
  })

  test("the external nodes are removed, and the node with its instances", async () => {
    await bystanders.during("removal of external nodes", () =>
      putEach(server, "catalog/deregister", EXTERNAL_NODES_MAX, (at) => ({ Node: `external${at}` })),
    )
    await bystanders.during("removal of the node", async () => {
      await bystanders.stopAsking(client)
      client.ovl("leave", { timeoutMs: PATIENCE_MS })
    })
    expect([await countOf(server, "catalog/nodes"), await countOf(server, "catalog/services")]).toEqual([1, 1])
  })
})
