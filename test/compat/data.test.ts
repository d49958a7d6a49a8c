/** This build opens all data that the released build wrote, and the cluster keeps working. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { StatusView } from "../../src/model/node.ts"
import { becomesTrue } from "../../scripts/chaos/eventually.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/machine.ts"
import { describeAsRoot } from "../support/netns.ts"
import { http, leaderOf } from "../support/servers.ts"
import { CLIENT, type Fixture, nodesOf, readCluster, REMOVED, SERVERS } from "./cluster-data.ts"
import { openFixture, SNAPSHOT } from "./cluster-fixture.ts"
import { lostFrom } from "./json-fields.ts"

const FOLDER = join(import.meta.dir, "testdata/0.1.0")
const NEW = "new"

describeAsRoot("data of the released build", () => {
  let cluster: TestCluster
  let fixture: Fixture
  let servers: TestNode[]
  let client: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: [...SERVERS, CLIENT, REMOVED, NEW], start: false })
    fixture = openFixture(FOLDER, cluster)
    servers = nodesOf(cluster, SERVERS)
    client = cluster.node(CLIENT)
    await Promise.all(servers.map((server) => server.resume()))
    await leaderOf(servers)
  }, 180_000)
  afterAll(() => cluster.close())

  test("every server has every record, key, session, lock and token", async () => {
    for (const server of servers) {
      // The third server takes most of it from the log of the others.
      await until(() => server.status().health === "ok", `${server.name} is healthy`, 20_000)
      const lost = async () => lostFrom(fixture.cluster, await readCluster(server))
      await becomesTrue(async () => (await lost()).length === 0, 20_000)
      expect(await lost(), server.name).toEqual([])
    }
  })

  test("a lock is kept, and the end of a session deletes its key", async () => {
    const [one, two] = servers as [TestNode, TestNode]
    const { keeper, temporary } = fixture.sessions
    expect(await http(one, "PUT", `/v1/kv/locks/kept?acquire=${temporary}`, "x")).toBe("false")
    expect(await http(one, "PUT", `/v1/kv/locks/kept?acquire=${keeper}`, "s1")).toBe("true")
    expect(await http(two, "PUT", `/v1/session/destroy/${temporary}`)).toBe("true")
    expect(two.try("kv get locks/temporary").status).toBe(3)
  })

  test("the client resumes, and the endpoints of its ended workloads are freed", async () => {
    // Its name is taken for as long as its node is away.
    expect(servers[0]!.try("run -d --network plain --name web").status).toBe(4)
    await client.resume()
    await until(() => servers[0]!.json<unknown[]>("endpoint ls").length === 0, "all endpoints are freed")
  })

  test("a removed node is still refused", async () => {
    const removed = cluster.node(REMOVED)
    // It never gets ready.
    void removed.resume().catch(() => {})
    const codes = () => {
      const { status, stdout } = removed.try("status --json")
      return status === 7 ? (JSON.parse(stdout) as StatusView).problems.map(({ code }) => code) : []
    }
    await until(() => codes().includes("not_member"), "it says that it is no member")
    await removed.stop()
  })

  test("old tokens still admit new nodes, up to their use limit", async () => {
    const { tokens } = fixture
    const node = cluster.node(NEW)
    const join = ["join", servers[1]!.address, "--advertise", node.address, "--name", NEW]
    expect(node.try([...join, "--server", "--token", tokens.client]).status).toBe(5)
    await node.launch([...join, "--token", tokens.fiveUses])
    const left = servers[0]!.json<{ usesLeft: number | null }[]>("token ls").map(({ usesLeft }) => usesLeft)
    expect(left.filter((uses) => uses !== null)).toEqual([4])
  })

  test("workloads join an old network, reach each other by name, and get its next addresses", () => {
    const node = cluster.node(NEW)
    client.ovl("run -d --network full --name web")
    node.ovl("run -d --network full --name db")
    expect(client.exec("web", "ping -c 1 -W 5 db")).toContain("1 received")
    expect(node.exec("db", "ping -c 1 -W 5 web.full")).toContain("1 received")
  })

  test("a snapshot of the released build is restored whole", async () => {
    const [server] = servers as [TestNode]
    for (const prefix of ["config/", "many/"]) server.ovl(`kv del --recurse ${prefix}`)
    server.ovl(`snapshot restore ${join(FOLDER, SNAPSHOT)}`)
    const withoutIndexes = (keys: Record<string, unknown>[]) =>
      keys.map(({ Key, Value, Flags, LockIndex, Session }) => ({ Key, Value, Flags, LockIndex, Session }))
    const { keys } = await readCluster(servers[2]!)
    expect(lostFrom(withoutIndexes(fixture.cluster.keys), withoutIndexes(keys))).toEqual([])
  })

  test("a backup of it is restored whole on a new machine", async () => {
    const [server] = servers as [TestNode]
    const identity = await generateIdentity()
    const [file, key] = [join(cluster.scratch, "cluster.age"), join(cluster.scratch, "key")]
    writeFileSync(key, identity, { mode: 0o600 })
    server.ovl(["backup", "save", file, "--recipient", await identityToRecipient(identity)])
    const before = await readCluster(server)
    for (const each of [client, ...servers]) await each.stop("SIGKILL")
    const fresh = await cluster.addNode("fresh")
    const restore = ["serve", "--restore", file, "--passphrase-file", key, "--name", server.name]
    await fresh.launch([...restore, "--advertise", fresh.address])
    const after = await readCluster(fresh)
    const values = (keys: Record<string, unknown>[]) => keys.map(({ Key, Value, Flags }) => ({ Key, Value, Flags }))
    expect(lostFrom(values(before.keys), values(after.keys))).toEqual([])
    const names = (rows: Record<string, unknown>[]) => rows.map(({ id, name }) => `${id} ${name}`).sort()
    for (const kind of ["networks", "nodes", "tokens"] as const)
      expect([kind, names(after[kind])]).toEqual([kind, names(before[kind])])
    expect(after.id).toBe(before.id)
  }, 60_000)
})
