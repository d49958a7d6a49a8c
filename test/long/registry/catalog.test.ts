/** `make test SUITE=registry`: the catalog's reads on three servers and a client, also with 10,000 instances and 1,000 watchers. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { HealthJson } from "../../../src/api/consul/catalog/formats.ts"
import { raiseOpenFilesLimit } from "../../../src/linux/process/process.ts"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { HttpConnection } from "../../support/http-connection.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { checkId, registerInstances, Watcher } from "../../support/registry-load.ts"
import { startServers } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(300_000)
const SERVICES = Array.from({ length: 1_000 }, (_, at) => `s${at}`)

const agentOf = ({ machine }: TestNode) => ({ namespace: machine.netns, port: 8500 })

async function request(node: TestNode, method: string, path: string) {
  const connection = new HttpConnection(agentOf(node))
  const answer = await connection.request({ method, target: `/v1/${path}`, body: "" }, 60_000)
  connection.close()
  expect(answer.status, answer.body.slice(0, 200)).toBe(200)
  return { index: Number(answer.headers.get("x-consul-index")), body: answer.body }
}

const read = (node: TestNode, path: string) => request(node, "GET", path)
const elements = async (node: TestNode, path: string) => JSON.parse((await read(node, path)).body) as HealthJson[]

describeAsRoot("the catalog of a cluster", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  beforeAll(async () => {
    raiseOpenFilesLimit()
    cluster = await startServers(["s1", "s2", "s3"], ["c"])
    ;[server, client] = [cluster.node("s2"), cluster.node("c")]
    await client.join(server)
  })
  afterAll(() => cluster?.close())

  test("every node reads its own writes, also by a stale read", async () => {
    for (const node of cluster.nodes) {
      const name = `of-${node.name}`
      const passing = async () => (await elements(node, `health/service/${name}?passing&stale`)).length
      for (let round = 0; round < 10; round++) {
        await registerInstances(agentOf(node), [name], 1)
        expect(await passing()).toBe(1)
        await request(node, "PUT", `agent/check/fail/${checkId(name, 0)}`)
        expect(await passing()).toBe(0)
        await request(node, "PUT", `agent/service/deregister/${name}-0`)
        expect(await elements(node, `catalog/service/${name}?stale`)).toEqual([])
      }
    }
  })

  test("the index of a service without instances is the same on every node, and after a restart", async () => {
    await registerInstances(agentOf(client), ["gone"], 1)
    const present = await read(client, "health/service/gone")
    await request(client, "PUT", "agent/service/deregister/gone-0")
    const removed = await read(client, "health/service/gone")
    expect([removed.body, removed.index > present.index]).toEqual(["[]", true])
    await registerInstances(agentOf(client), ["later"], 1)
    await request(client, "PUT", "agent/service/deregister/later-0")
    await cluster.node("s3").stop()
    await cluster.node("s3").resume()
    for (const node of cluster.nodes) expect(await read(node, "health/service/gone")).toEqual(removed)
  })

  test("of 1,000 watchers of 10,000 instances, a failed check wakes only its own; nothing else is written", async () => {
    await registerInstances(agentOf(server), SERVICES, 5)
    await registerInstances(agentOf(client), SERVICES, 5, 5)
    expect(await elements(client, "health/state/passing?filter=Type==ttl")).toHaveLength(10_000)
    const targets = SERVICES.map((name) => `/v1/health/service/${name}?passing`)
    const watchers = [
      ...(await Watcher.open(agentOf(server), targets.slice(0, 500))),
      ...(await Watcher.open(agentOf(client), targets.slice(500))),
    ]
    const woken: string[] = []
    for (const [at, watcher] of watchers.entries())
      watcher.next().then(
        ({ body }) => woken.push(`${SERVICES[at]} ${(JSON.parse(body) as unknown[]).length}`),
        () => woken.push(`${SERVICES[at]} failed`),
      )
    const { index } = server.status().cluster
    for (const name of SERVICES) await request(client, "PUT", `agent/check/pass/${checkId(name, 5)}?note=${name}`)
    await read(client, "catalog/services?consistent")
    expect([server.status().cluster.index, woken]).toEqual([index, []])

    await request(client, "PUT", `agent/check/fail/${checkId("s7", 5)}`)
    await request(server, "PUT", `agent/check/fail/${checkId("s700", 0)}`)
    await until(() => woken.length >= 2, "two watchers are answered")
    expect(woken.sort()).toEqual(["s7 9", "s700 9"])

    await request(server, "PUT", "agent/maintenance?enable=true")
    await until(() => woken.length === SERVICES.length, "all watchers are answered")
    expect(woken.slice(2).filter((each) => !each.endsWith(" 5"))).toEqual([])
    for (const each of watchers) each.close()
  })
})
