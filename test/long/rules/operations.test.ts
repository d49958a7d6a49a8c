/** What an operator sees of rules, on a server and two clients: warnings, trace and ping, events, a restore. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { TraceView } from "../../../src/model/diagnostics/trace.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)

describeAsRoot("rules in operation", () => {
  let cluster: TestCluster
  let server: TestNode
  let near: TestNode
  let far: TestNode
  let client: ServicePeer
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "near", "far"] })
    ;[server, near, far] = cluster.nodes as [TestNode, TestNode, TestNode]
    server.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64")
    client = await ServicePeer.run(near, "client", "--network red")
    await ServicePeer.run(near, "a", "--network red --alias pool")
    await ServicePeer.run(far, "b", "--network red --alias pool --ip 10.65.10.20 --ip6 fd00:65::20")
  })
  afterAll(() => cluster.close())

  const removeAll = () => server.ovl(["rule", "rm", ...server.ovl("rule ls -q").split("\n")])
  /** Runs the command of a failure's hint, and returns what it prints. */
  const followHint = (stderr: string) => server.ovl(/^hint: ovl (rule add .*)$/m.exec(stderr)![1]!)

  test("a rule warns while it has no effect, and is added once", () => {
    const first = far.try("rule add red --from cleint --to pool --port 8080")
    expect(first.stderr).toContain("cleint selects nothing on network red")
    expect(first.stderr).toContain("has no effect while network red is open")
    expect(near.ovl("rule add red --from CLEINT --to pool --port 8080/tcp")).toBe(first.stdout.trim())
    const id = first.stdout.trim()
    expect(server.json("rule ls red")).toMatchObject([{ id, network: "red", from: "cleint", ports: ["8080/tcp"] }])
    expect(server.ovl(`rule rm ${id.slice(0, 6)}`)).toBe(id.slice(0, 6))
    expect(server.try(`rule rm ${id}`).status).toBe(3)
    server.ovl("network update red --closed")
    expect(far.ovl("network ls")).toMatch(/CLOSED\n.* yes$/)
    const events = far.ovl("events --type rule_added --type rule_removed --type network_updated")
    expect(events).toMatch(/allows cleint to pool on 8080\/tcp.*removed.*network red updated, closed/s)
  })

  test.each([
    ["ping -c1 client b", "client to b on icmp"],
    ["ping -c1 -6 client a", "client to a on icmp"],
    ["trace client b", "client to b on icmp"],
    ["trace client a --port 8080", "client to a on 8080/tcp"],
    ["trace client fd00:65::20 --port 8080", "client to b on 8080/tcp"],
  ])("%s offers the missing rule, and then names it", (command, what) => {
    const refused = server.try(command)
    expect([refused.status, refused.stderr]).toEqual([1, expect.stringContaining(`closed, and no rule allows ${what}`)])
    const id = followHint(refused.stderr)
    expect(server.ovl(command)).toContain(`rule ${id} allows ${what}`)
    removeAll()
  })

  test("a trace of a service offers a rule for the service, and warns if only some members are allowed", () => {
    server.ovl("service create web --network red --port 80:8080 --select pool")
    const refused = near.try("trace client web")
    expect(refused.stderr).toContain("no rule allows client to web on 80/tcp (rule_missing)")
    const id = followHint(refused.stderr)
    expect(near.ovl("trace client web")).toContain(`rule ${id} allows client to web on 80/tcp`)
    removeAll()
    server.ovl("rule add red --from client --to a")
    const views = [1, 2].map(() => JSON.parse(near.try("trace client web --json").stdout) as TraceView)
    for (const { hops, warnings } of views)
      expect([...hops, ...warnings].map(({ code }) => code)).toContain("rule_missing")
    server.ovl("service rm web")
  })

  test("a ping of all pairs tells refusals from losses", () => {
    const { stdout, stderr, status } = server.try("ping --all-pairs red -c1")
    expect([status, stdout.match(/closed/g)?.length]).toEqual([1, 5])
    followHint(stderr)
    server.ovl("ping --all-pairs red -c1")
    removeAll()
  })

  test("a change names a node that hangs, and one that has failed", async () => {
    far.daemon!.signal("SIGSTOP")
    const added = server.try("rule add red --from client --to b")
    expect(added).toMatchObject({ status: 0, stderr: expect.stringMatching(/have not confirmed the change: far$/m) })
    const removed = server.try(`rule rm ${added.stdout.trim()}`)
    expect(removed).toMatchObject({ status: 0, stderr: expect.stringMatching(/failed nodes lack the change: far$/m) })
    far.daemon!.signal("SIGCONT")
    await until(() => server.try("network update red --closed").stderr === "")
  })

  test("a restore brings back the rules as they were saved, and ends what a later one allowed", async () => {
    const [file, key] = ["backup", "key"].map((name) => join(cluster.scratch, name))
    const identity = await generateIdentity()
    writeFileSync(key!, identity, { mode: 0o600 })
    const id = server.ovl("rule add red --from client --to b --port 8080")
    server.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
    expect(server.ovl(`backup inspect ${file} --passphrase-file ${key}`)).toMatch(/^rules +1$/m)
    server.ovl("rule add red --from client --to b --port 8080/udp")
    const exchange = await client.open([
      ["10.65.10.20", 8080, "tcp"],
      ["10.65.10.20", 8080, "udp"],
    ])
    expect(await exchange()).toEqual(["b", "b"])
    await server.stop("SIGKILL")
    rmSync(server.dataDir, { recursive: true })
    mkdirSync(server.dataDir, { mode: 0o700 })
    await server.serve({ extra: ["--restore", file!, "--passphrase-file", key!] })
    await until(() => near.try("rule ls -q").stdout === `${id}\n`)
    expect(await exchange()).toEqual(["b", expect.not.stringMatching(/^b$/)])
  })
})
