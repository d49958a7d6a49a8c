/** `ovl kv`, snapshots and Consul's locks between a server and a client. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { http } from "../support/servers.ts"

describeAsRoot("the key-value store", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
  })
  afterAll(() => cluster.close())

  test("a key that one node writes is read, listed and deleted on the other", () => {
    client.ovl(["kv", "put", "shop/title", "Grüße aus dem Laden"])
    const read = { value: server.ovl("kv get shop/title"), keys: server.ovl("kv ls shop/") }
    expect(read).toEqual({ value: "Grüße aus dem Laden", keys: "shop/title" })
    server.ovl("kv del shop/title")
    expect(client.try("kv get shop/title").status).toBe(3)
  })

  test("a watch on the client goes on after a restart of the server", async () => {
    server.ovl("kv put watched/first one")
    const watch = client.machine.start([...client.program, "kv", "watch", "--recurse", "--initial", "watched/"])
    await watch.waitForOutput("watched/first")
    await server.stop()
    await server.resume()
    server.ovl("wait --for leader")
    server.ovl("kv put watched/second two")
    await watch.waitForOutput("watched/second")
    server.ovl("kv del watched/first")
    await watch.waitForOutput("delete")
    watch.signal("SIGTERM")
    const lines = (await watch.ended).stdout.trimEnd().split("\n")
    expect(lines.map((line) => line.trim().split(/\s+/).slice(1).join(" "))).toEqual([
      "put watched/first one",
      "put watched/second two",
      "delete watched/first",
    ])
  })

  test("an export of one node is imported on the other", () => {
    server.ovl("kv put moved/key value")
    const exported = server.ovl("kv export moved/")
    server.ovl("kv del --recurse moved/")
    client.ovl("kv import -", { input: exported })
    expect(server.ovl("kv get moved/key")).toBe("value")
  })

  test("a lock has one holder among the nodes, and is free when its session ends", async () => {
    const sessionOn = async (node: TestNode) =>
      (JSON.parse((await http(node, "PUT", "/v1/session/create", '{"LockDelay":"0s"}'))!) as { ID: string }).ID
    const first = await sessionOn(server)
    const second = await sessionOn(client)
    const acquire = (node: TestNode, session: string) => http(node, "PUT", `/v1/kv/lock?acquire=${session}`, "")
    const holder = await acquire(server, first)
    const whileHeld = await acquire(client, second)
    await http(server, "PUT", `/v1/session/destroy/${first}`)
    const afterwards = await acquire(client, second)
    expect({ holder, whileHeld, afterwards }).toEqual({ holder: "true", whileHeld: "false", afterwards: "true" })
  })

  test("a snapshot is checked, and brings back the keys as they were", () => {
    server.ovl("kv put saved/key before")
    client.ovl("snapshot save /run/keys.snap")
    server.ovl("kv put saved/key after")
    expect(client.ovl("snapshot inspect /run/keys.snap")).toMatch(/keys/i)
    client.ovl("snapshot restore /run/keys.snap")
    expect(server.ovl("kv get saved/key")).toBe("before")
  })
})
