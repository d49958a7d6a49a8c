/** The replacement of the authority with three servers, a client and a limited node: under load, with crashes, on etcd. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { Identity } from "../../../src/agent/host/identity.ts"
import type { RotationView } from "../../../src/model/nodes/authority.ts"
import type { EndpointView } from "../../../src/model/endpoints/endpoint.ts"
import { releasedProgram } from "../../compat/released.ts"
import { authorityOf, identityOf, rejoinWords } from "../../support/authority.ts"
import { TestCluster, type TestNode, withCluster } from "../../support/cluster.ts"
import { NO_ETCD } from "../../support/etcd.ts"
import { healthy, joinWords, keepTalking, refusal, startEtcdSite, storeAt } from "../../support/etcd-servers.ts"
import { describeUnless, isRoot, NOT_ROOT, testUnless } from "../../support/needs.ts"
import { allVote, Load, leaderOf, raftOf, succeeds } from "../../support/servers.ts"
import { until, untilSync } from "../../support/wait.ts"
import { upgradeAllAtOnce } from "../../compat/replace-program.ts"

setDefaultTimeout(180_000)
const NAMES = ["s1", "s2", "s3", "c1", "laptop"]

const RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
const STORES = [
  { name: "the embedded store", extra: [], obstacle: null },
  { name: "etcd", extra: storeAt("/ovl"), obstacle: NO_ETCD },
]

for (const { name, extra, obstacle } of STORES)
  describeUnless(NOT_ROOT, obstacle)(`a rotation on ${name}`, () => {
    let nodes: TestNode[]
    let servers: TestNode[]
    let client: TestNode
    let laptop: TestNode
    let close: () => PromiseLike<void>

    const hasEnded = (before: string) =>
      until(
        () => nodes.every((node) => authorityOf(node) !== before && !identityOf(node).rotation),
        "it has ended",
        60_000,
      )

    beforeAll(async () => {
      const site = extra.length > 0 ? await startEtcdSite(NAMES) : null
      const cluster = site?.cluster ?? (await TestCluster.start({ nodes: NAMES, start: false }))
      close = () => (site ? site[Symbol.asyncDispose]() : cluster.close())
      nodes = cluster.nodes
      servers = nodes.slice(0, 3)
      ;[client, laptop] = nodes.slice(3) as [TestNode, TestNode]
      const first = servers[0]!
      await first.serve({ extra })
      for (const node of servers.slice(1)) await node.launch(joinWords(node, first, extra))
      await allVote(servers)
      await client.join(first)
      first.ovl("tenant create acme")
      await laptop.launch([
        ...rejoinWords(laptop, first, first.ovl("token create --limited --tenant acme")),
        "--name",
        "laptop",
      ])
      first.ovl("network create red --tenant acme")
      for (const node of nodes) node.ovl(`run -d --tenant acme --name on-${node.name} --network red -- sleep 10000`)
      await succeeds(laptop, "exec on-laptop ping -c1 -W1 on-c1")
      await healthy(...nodes)
    })
    afterAll(() => close())

    test("loses no packet, fails no write and causes no election, also when it is repeated", async () => {
      const addressOf = (node: TestNode) =>
        node.get<EndpointView>(`endpoints/on-${node.name}?tenant=acme`).ip!.split("/")[0]!
      const pairs = nodes.map((node, at) => [node, nodes[(at + 1) % nodes.length]!] as const)
      for (const [from, to] of pairs)
        await succeeds(from, `exec --tenant acme on-${from.name} ping -c1 -W1 ${addressOf(to)}`)
      const pings = pairs.map(([from, to]) => keepTalking(from, `on-${from.name}@acme`, addressOf(to)))
      const load = new Load([...servers, client], "load")
      const { term } = raftOf(client)
      await load.writes(20, client)
      for (let rotation = 1; rotation <= 2; rotation++) {
        const before = authorityOf(client)
        expect(client.json<RotationView>("authority rotate").nodes).toEqual(NAMES.toSorted())
        await hasEnded(before)
        await load.writes(20, client)
      }
      expect((await load.stop()).failed).toBe(0)
      expect(await Promise.all(pings.map((each) => each.stop()))).toEqual(nodes.map(() => 0))
      for (const server of servers) expect(await load.missingAt(server)).toEqual([])
      expect(raftOf(client).term).toBe(term)
      expect(refusal(laptop.try("authority rotate --json"))).toBe("5 node_limited")
    })

    const STEPS: [string, (identity: Identity) => unknown][] = [
      ["pins the keys", ({ rotation }) => rotation],
      ["has its new certificate", ({ rotation }) => rotation?.next],
      ["presents it", ({ rotation, caPem }) => rotation && rotation.oldCaPem !== caPem],
    ]
    test.each(STEPS)("ends by itself after all daemons were killed when the leader %s", async (_, isReached) => {
      const before = authorityOf(client)
      const leader = await leaderOf(servers)
      client.machine.start([...client.program, "authority", "rotate"])
      untilSync(() => Boolean(isReached(identityOf(leader))), "the leader has reached the step", {
        timeoutMs: 60_000,
        pauseMs: 1,
      })
      await Promise.all([leader, ...nodes].map((node) => node.stop("SIGKILL")))
      expect(isReached(identityOf(leader))).toBeTruthy()
      await Promise.all(nodes.map((node) => node.resume()))
      await hasEnded(before)
      await healthy(...nodes)
      expect(new Set(nodes.map(authorityOf)).size).toBe(1)
    })

    test("a running server and the limited node are left out, join again, and keep their endpoints and the vote", async () => {
      const leader = await leaderOf(servers)
      const out = servers.find((each) => each !== leader)!
      const endpoints = () => client.ovl("endpoint ls -q --tenant acme")
      const before = endpoints()
      expect(refusal(client.try(`authority rotate --without ${leader.name} --json`))).toBe("4 rotation_refused")
      client.ovl(`authority rotate --without ${out.name} --without laptop`)
      client.ovl("kv put after rotation")
      for (const node of [out, laptop]) await until(() => node.try("status").status === 7)
      await until(() => out.try("status").stdout.includes("replaced without this node"))
      // Without a leader the embedded store has only what it had before the new key.
      if (extra.length > 0)
        expect(out.try(`backup save - --stale --recipient ${RECIPIENT}`).stderr).toContain("cannot save a backup")
      // At the server that is left out too, so it must try the others.
      await laptop.launch(rejoinWords(laptop, out, client.ovl("token create --limited --tenant acme")))
      await out.launch(rejoinWords(out, leader, client.ovl("token create --role server")))
      await allVote(servers)
      await healthy(...nodes)
      expect([out.ovl("kv get after"), endpoints()]).toEqual(["rotation", before])
      expect(client.json<RotationView>("authority rotate").without).toEqual([])
    })
  })

testUnless(NOT_ROOT)("nodes follow a restore of a later backup, and not of an earlier one", () =>
  withCluster({ nodes: ["s1", "c1"] }, async ({ nodes, scratch }) => {
    const [server, client] = nodes as [TestNode, TestNode]
    writeFileSync(join(scratch, "passphrase"), "correct horse\n")
    const secret = ["--passphrase-file", join(scratch, "passphrase")]
    const restore = async (name: string) => {
      await server.stop()
      rmSync(server.dataDir, { recursive: true })
      await server.serve({ extra: ["--restore", join(scratch, name), ...secret] })
    }
    server.ovl(["backup", "save", join(scratch, "earlier"), ...secret])
    server.ovl("authority rotate")
    server.ovl(["backup", "save", join(scratch, "later"), ...secret])
    await restore("later")
    await healthy(client)
    // The restored server has a key that the backup does not know.
    await succeeds(client, "authority rotate --dry-run")
    await restore("earlier")
    await until(() => client.try("status").stdout.includes("not signed by this cluster's authority"))
    server.ovl("authority rotate --without c1")
    await client.launch(rejoinWords(client, server, server.ovl("token create")))
    await healthy(client)
  }),
)

const released = isRoot ? releasedProgram("0.3.0") : { missing: NOT_ROOT }

testUnless("missing" in released ? released.missing : null)("it works in a cluster that 0.3.0 founded", () =>
  withCluster({ nodes: ["s1", "c1"], start: false }, async ({ nodes }) => {
    const [server, client] = nodes as [TestNode, TestNode]
    const old = "path" in released ? [released.path] : []
    for (const node of nodes) node.program = old
    await server.serve()
    await client.join(server)
    await upgradeAllAtOnce(nodes)
    await healthy(server, client)
    await until(() => !client.ovl("node ls").includes("0.3.0"), "the client has seen the upgrade")
    const before = authorityOf(client)
    client.ovl("authority rotate")
    await until(() => !identityOf(client).rotation, "the rotation has ended")
    expect(authorityOf(client)).not.toBe(before)
    await client.resume()
    await healthy(client)
  }),
)
