/** `ovl authority rotate`, and what the old key can do before, during and after it. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import type { RotationView } from "../../src/model/nodes/authority.ts"
import type { Authority } from "../../src/transport/tls/certificates.ts"
import {
  authorityOf,
  authorityOnDisk,
  forgeIdentity,
  identityOf,
  makeReadOnly,
  peerCommand,
  rejoinWords,
} from "../support/authority.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { healthy, problemsOf, refusal, reports } from "../support/etcd-servers.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

describeAsRoot("the replacement of the authority", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let away: TestNode
  let stolen: Authority
  let oldToken: string
  let oldJoinToken: string

  const remote = (token: string) =>
    client.try(["--api-url", `https://${server.address}:8500`, "--api-token", token, "node", "ls", "--json"])
  const forged = async (node: TestNode, action: "renew" | "stay") =>
    peerCommand(server, await forgeIdentity(node, stolen, server), action)
  const outcome = (command: string[]) => cluster.outside.run(command).trim()

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["s1", "c1", "c2"], serve: ["--http", "0.0.0.0:8500"] })
    ;[server, client, away] = cluster.nodes as [TestNode, TestNode, TestNode]
    server.ovl("network create red")
    client.ovl("run -d --name a --network red -- sleep 1000")
    away.ovl("run -d --name b --network red -- sleep 1000")
    oldToken = server.ovl("token create --access write")
    oldJoinToken = server.ovl("token create")
    stolen = authorityOnDisk(server)
  })
  afterAll(() => cluster.close())

  test("is refused by token, and while a node has just stopped; nothing changes", async () => {
    const byToken = ["--api-url", `https://${server.address}:8500`, "--api-token", oldToken, "authority", "rotate"]
    expect(client.try(byToken).status).toBe(5)
    await away.stop()
    const refused = client.try("authority rotate --json")
    expect(refusal(refused)).toBe("4 rotation_refused")
    expect(refused.stderr).toContain("ovl authority rotate --without c2")
    expect(remote(oldToken).status).toBe(0)
    await away.resume()
  })

  test("a dry run lists the nodes and counts the tokens", () => {
    const view = client.json<RotationView>("authority rotate --dry-run --without c2")
    expect(view).toEqual({
      rotated: false,
      authority: authorityOf(server),
      nodes: ["c1", "s1"],
      without: ["c2"],
      tokens: 4,
    })
    expect(remote(oldToken).status).toBe(0)
  })

  test("from its first step on, a forged certificate gets neither a connection nor a new certificate", async () => {
    const early = cluster.outside.start(await forged(away, "stay"))
    await early.waitForOutput("connected")
    const makeWritable = makeReadOnly(away)
    const command = server.machine.start([...server.program, "authority", "rotate"])
    await early.waitForOutput("closed")
    await until(() => away.try("status").stdout.includes("this node cannot continue"))
    await away.stop()
    makeWritable()
    command.signal("SIGKILL")
    expect(refusal(remote(oldToken))).toBe("5 token_unknown")
    expect(refusal(client.try("token create --json"))).toBe("6 rotation_unfinished")
    expect(
      client.try("backup save - --recipient age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p").status,
    ).toBe(6)
    const genuine = join(away.dataDir, "node.json")
    expect(outcome(peerCommand(server, genuine, "confirm"))).toBe("pin")
    await until(() => [server, client].every((node) => identityOf(node).rotation?.next))
    for (const node of [away, server]) expect(outcome(await forged(node, "renew"))).toBe("certificate_refused")
    expect(outcome(peerCommand(server, genuine, "renew"))).toBe("certified")
    await reports(client, "rotation_unfinished")
  })

  test("it goes on without a node when told to, and the old key and token are of no use", async () => {
    const done = client.try("authority rotate --without c2 -q")
    expect(done).toMatchObject({ status: 0, stderr: expect.stringContaining("exposed backup stay exposed") })
    expect(done.stdout).toMatch(/new certificates +c1, s1\nleft out +c2\n/)
    await until(() => [server, client].every((node) => !problemsOf(node).includes("rotation_unfinished")))
    expect(done.stdout).toContain(authorityOf(client))
    expect(identityOf(client).caPem).not.toBe(stolen.certPem)
    for (const node of [away, client, server]) expect(outcome(await forged(node, "renew"))).toBe("certificate_refused")
    expect(refusal(remote(oldToken))).toBe("5 token_wrong_cluster")
    expect(remote(client.ovl("token create --access read")).status).toBe(0)
  })

  test("the node that was left out joins again and keeps its endpoints, but not with a lesser token", async () => {
    const { id } = client.endpoint("b")
    await away.resume()
    await until(() => away.try("status").stdout.includes("replaced without this node"))
    await away.stop()
    expect(away.try(rejoinWords(away, server, server.ovl("token create --limited"))).status).toBe(5)
    await away.launch(rejoinWords(away, server, server.ovl("token create")))
    await healthy(away)
    expect([away.endpoint("b").id, authorityOf(away)]).toEqual([id, authorityOf(server)])
    client.exec("a", "ping -c1 -W5 b")
  })

  test("a token that is left over in a node's command line is ignored, and a second rotation has all nodes", async () => {
    await client.launch(rejoinWords(client, server, oldJoinToken))
    expect(client.daemon!.stderr).not.toContain("other_cluster")
    expect(away.json<RotationView>("authority rotate")).toMatchObject({ nodes: ["c1", "c2", "s1"], without: [] })
    await server.serve()
    await healthy(server, client, away)
  })
})
