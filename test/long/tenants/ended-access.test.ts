/** Daemons after the removal of a token or a node: where it does not hold yet, and what a restore brings back. */
import { expect, setDefaultTimeout } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { TokenCreated, TokenView } from "../../../src/model/nodes/node.ts"
import { releasedProgram } from "../../compat/released.ts"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../../support/needs.ts"
import { allVote, joinServer, succeeds } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"
import { upgradeAllAtOnce } from "../../compat/replace-program.ts"

setDefaultTimeout(180_000)

const testAsRoot = testUnless(isRoot ? null : NOT_ROOT)

/** The status of a request to the node's loopback listener. */
function statusOf({ machine }: TestNode, { token }: TokenCreated, path = "status"): number {
  const request = ["-H", `Authorization: Bearer ${token}`, `http://127.0.0.1:8500/api/v1/${path}`]
  return Number(machine.run(["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", ...request]))
}

const problemsOf = (node: TestNode) => node.status().problems.map(({ code, message }) => `${code}: ${message}`)
const tokenAt = (node: TestNode, id: string) => node.json<TokenView[]>("token ls").find((token) => token.id === id)

testAsRoot("a server that is cut off is named, warns, and audits or refuses a stale backup", () =>
  withCluster({ nodes: ["s1", "s2", "s3"], start: false }, async ({ nodes }) => {
    const [s1, s2, s3] = nodes as [TestNode, TestNode, TestNode]
    await s1.serve()
    for (const node of [s2, s3]) await joinServer(node, s1)
    await allVote(nodes)
    const create = () => s2.json<TokenCreated>("token create --access write")
    const kept = create()
    const early = create()
    const leaked = create()
    expect(s1.try(`token rm ${early.id}`)).toMatchObject({ status: 0, stderr: "" })

    const cut = (change: string) => s3.machine.sh(`iptables -t raw ${change} PREROUTING ! -i lo -j DROP`)
    cut("-A")
    await succeeds(s1, "kv put color red")
    const removal = s1.try(`token rm ${leaked.token}`)
    expect(removal).toMatchObject({ status: 0, stderr: expect.stringMatching(/the change: s3\n/) })
    await until(() => problemsOf(s3).join().includes("tokens_outdated"), "s3 warns of its tokens")
    expect([statusOf(s3, early), statusOf(s3, kept), statusOf(s3, leaked, "backup?stale")]).toEqual([403, 200, 200])
    await until(() => s3.daemon!.stderr.includes("object=--stale"), "the backup is audited")
    expect(s3.daemon!.stderr).toMatch(new RegExp(`who=token/${leaked.id} .*what="backup save" object=--stale`))
    expect(s3.daemon!.stderr).toContain(`accepted a token without a leader; it may have been revoked id=${leaked.id}`)

    for (const { daemon } of nodes) expect(daemon!.stderr).not.toContain(leaked.token.slice(-32))
    await s3.resume()
    cut("-D")
    await until(() => typeof tokenAt(s1, kept.id)?.lastUsed === "string", "the use on s3 is stored", 60_000)
    expect([tokenAt(s1, leaked.id), statusOf(s3, leaked)]).toEqual([undefined, 403])
    for (const { daemon } of nodes) expect(daemon!.stderr).not.toContain(leaked.token.slice(-32))

    await s3.resume({ extra: ["--stale-backup", "socket"] })
    expect([statusOf(s3, kept, "backup?stale"), statusOf(s3, kept, "backup")]).toEqual([403, 200])
  }),
)

testAsRoot("a lost laptop's removal names its tokens and a stopped daemon, and a restore names or ends both", () =>
  withCluster({ nodes: ["server", "client", "laptop"] }, async ({ nodes, scratch }) => {
    const [server, client, laptop] = nodes as [TestNode, TestNode, TestNode]
    const token = laptop.json<TokenCreated>("token create --access write --name alice")
    expect(tokenAt(server, token.id)?.createdBy).toMatchObject({ node: "laptop", user: "root" })
    const file = join(scratch, "cluster.age")
    const key = join(scratch, "key.txt")
    const identity = await generateIdentity()
    writeFileSync(key, identity)
    server.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)

    for (const node of [client, laptop]) await node.stop()
    const { status, stderr } = server.try("node rm laptop")
    expect([status, stderr]).toEqual([0, expect.stringMatching(/the change: client\n/)])
    expect(stderr).toContain(`tokens that it created stay valid: ${token.id} ("alice", api write)`)
    server.ovl(`token rm ${token.id}`)

    const restore = async (...options: string[]) => {
      await server.stop()
      rmSync(server.dataDir, { recursive: true })
      await server.serve({ extra: ["--restore", file, "--passphrase-file", key, ...options] })
    }
    const broughtBack = new RegExp(`back tokens: .*${token.id}[^]*back nodes: client .*, laptop `)
    await restore()
    expect([server.daemon!.stderr, statusOf(server, token)]).toEqual([expect.stringMatching(broughtBack), 200])
    await server.resume()
    expect(problemsOf(server).join("\n")).toMatch(broughtBack)

    await restore("--revoke-tokens", "--remove-node", "laptop")
    expect([statusOf(server, token), server.ovl("node ls -q")]).toEqual([403, "client\nserver"])
    await client.resume()
    await succeeds(client, "kv put color red")
  }),
)

const released = isRoot ? releasedProgram("0.3.0") : { missing: NOT_ROOT }

testUnless("missing" in released ? released.missing : null)(
  "a token of 0.3.0 works after the upgrade, and its creator is unknown",
  () =>
    withCluster({ nodes: ["server", "client"], start: false }, async ({ nodes }) => {
      const [server, client] = nodes as [TestNode, TestNode]
      for (const node of nodes) node.program = "path" in released ? [released.path] : []
      await server.serve()
      await client.join(server)
      const token = client.json<TokenCreated>("token create --access read")
      await upgradeAllAtOnce(nodes)
      expect(server.ovl("token ls")).toMatch(/ client .* unknown +unknown +unknown$/m)
      await until(() => statusOf(server, token) === 200, "the server accepts the token")
      await until(() => typeof tokenAt(server, token.id)?.lastUsed === "string", "the use is recorded")
      await client.stop()
      expect(server.try("node rm client").stderr).toMatch(new RegExp(`unknown creator .*${token.id}`))
    }),
)
