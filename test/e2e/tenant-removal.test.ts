/** Quotas and `tenant rm` with daemons: a server, a client, and two limited nodes. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TenantView } from "../../src/model/tenants/tenant.ts"
import { WATCH_HISTORY_MAX_EVENTS } from "../../src/store/limits.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { untilFailed } from "../support/takeover.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(120_000)

describeAsRoot("the end of a class", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let laptop: TestNode
  let absent: TestNode
  let token: string

  const namespaces = ({ machine }: TestNode): string[] => machine.run("ls /run/netns").match(/ovl-\S+/g) ?? []
  const usage = (node: TestNode) => node.get<TenantView>("tenants/class")

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client", "laptop", "absent"], start: false })
    ;[server, client, laptop, absent] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    await server.serve()
    await client.join(server)
    server.ovl("tenant create class --max-services 1 --max-kv-bytes 1k")
    server.ovl("tenant create other")
    for (const tenant of ["class", "other"]) server.ovl(`network create red --tenant ${tenant}`)
    const limited = server.ovl("token create --limited --tenant class")
    for (const node of [laptop, absent])
      await node.launch(["join", server.address, "--token", limited, "--name", node.name, "--advertise", node.address])
    for (const node of [laptop, absent]) node.ovl(`run -d --network red --name ${node.name}-job`)
    client.ovl("run -d --tenant other --network red --name kept")
    const slowToEnd = ["sh", "-c", "trap 'sleep 2; exit' TERM; while sleep 0.2; do :; done"]
    client.ovl([..."run -d --tenant class --network red --name web --restart always --".split(" "), ...slowToEnd])
    server.ovl("service create web --tenant class --network red --port 80 --check none")
    server.ovl("rule add red --tenant class --from any --to web")
    laptop.ovl(`kv put tenants/class/a ${"v".repeat(985)}`)
    token = server.ovl("token create --access write --tenant class")
  })
  afterAll(async () => {
    for (const node of cluster.nodes) node.try("down")
    await cluster.close()
  })

  test("quotas and usage hold on every kind of node, also after a restart", async () => {
    await server.stop()
    await server.resume()
    await until(() => [client, laptop].every((node) => node.try("kv get tenants/class/a").status === 0), "they follow")
    for (const node of [server, client, laptop]) {
      expect(usage(node)).toMatchObject({ services: 1, rules: 1, keys: 1, kvBytes: 1_000, maxKvBytes: 1_024 })
      expect(node.try("kv put tenants/class/b 0123456789")).toMatchObject({ status: 4 })
    }
    expect(client.try("service create db --tenant class --network red --port 80").stderr).toContain("quota of services")
    expect(client.ovl("tenant ls")).toMatch(/^class +1 +3 +1 of 1 +1 +0 +1 +1000 of 1k +0 /m)
  })

  test("a dry run names what would go or why it is refused, and no variable forces", () => {
    const before = usage(server)
    const { ends } = JSON.parse(client.ovl("tenant rm class -f --dry-run --json")) as { ends: string[] }
    const named = [
      "1 key below",
      "node laptop",
      `token ${token.split(".")[2]}`,
      "network red.class",
      "web@class on client",
    ]
    for (const text of [...named, "service web", "rule "]) expect(ends.join()).toContain(text)
    expect(ends.join()).not.toContain("other")
    const statuses = ["class", "default --force", "none --force"].map(
      (rest) => client.try(`tenant rm --dry-run ${rest}`).status,
    )
    expect(statuses).toEqual([4, 4, 3])
    expect(Object.values(client.try("tenant rm --dry-run class")).join()).not.toContain("would remove")
    expect(client.try("tenant rm class", { env: { OVL_FORCE: "1", OVL_TENANT_RM_FORCE: "1" } }).status).toBe(4)
    expect(usage(server)).toEqual(before)
  })

  test("force returns when the live nodes have removed the workloads, and names the node that is down", async () => {
    await absent.stop()
    await untilFailed(server, absent)
    const { status, stderr } = server.try("tenant rm class --force")
    expect([client, laptop].map(namespaces)).toEqual([["ovl-kept@other"], []])
    expect(status).toBe(0)
    expect(stderr).toMatch(/down still have its workloads and records: absent$/m)
    expect(stderr).toMatch(/ovl node rm (laptop absent|absent laptop)/)
    expect(server.try(`--api-url http://127.0.0.1:8500 --api-token ${token} network ls`).status).toBe(5)
    expect(server.try("kv get tenants/class/a").status).toBe(3)
    await until(() => server.daemon!.stderr.includes('object="class --force"'), "the audit log has the option")
  })

  test("a later tenant of the name gets neither the nodes nor their workloads", async () => {
    server.ovl("tenant create class")
    server.ovl("network create red --tenant class")
    await absent.resume()
    await until(() => namespaces(absent).length === 0, "the node has removed the workload")
    for (const node of [laptop, absent]) {
      expect(node.ovl("tenant ls -q")).toBe("")
      await until(() => node.try("status").status === 0, `${node.name} is healthy`)
      expect(node.try("run -d --tenant class --network red").status).toBe(3)
      expect(node.try("kv put tenants/class/a b").status).toBe(5)
    }
    server.ovl("node update laptop --access limited --tenant class")
    laptop.ovl("run -d --network red --name again")
  })

  test("force also removes more keys than the watches of a store can deliver", () => {
    const file = join(cluster.scratch, "keys.json")
    const keys = Array.from({ length: WATCH_HISTORY_MAX_EVENTS + 1 }, (_, at) => `tenants/class/${at}`)
    writeFileSync(file, JSON.stringify(keys.map((key) => ({ key, flags: 0, value: "" }))))
    server.ovl(`kv import ${file}`)
    expect(usage(client).keys).toBe(keys.length)
    server.ovl("tenant rm class --force")
    expect(namespaces(laptop)).toEqual([])
    server.ovl("tenant create class")
    expect(usage(client)).toMatchObject({ networks: 0, keys: 0, kvBytes: 0 })
  })

  test("without force, a node whose daemon has just stopped is waited for and named", async () => {
    server.ovl("network rm red --tenant other --force")
    await client.stop()
    const { status, stderr } = server.try("tenant rm other")
    expect([status, stderr]).toEqual([0, expect.stringMatching(/failed nodes lack the change: client$/m)])
  })
})
