/** Servers that return after `raft recover`: they stop serving, both sides say so, and their workloads come back. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { existsSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { describeAsRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { cutOff, problemOf, reconnect, recoverAlone } from "../support/recovery.ts"
import { allVote, joinServer, leaderOf, startServers, succeeds } from "../support/servers.ts"
import { replaceSystemctl } from "../support/systemctl.ts"
import { until } from "../support/wait.ts"
import type { Problem } from "../../src/model/problem.ts"

setDefaultTimeout(120_000)

const PING = "ping -c1 -W1"
const pidOf = (node: TestNode, workload: string) => node.machine.run(`ip netns pids ovl-${workload}`)
const hintsOf = (node: TestNode) => node.status().problems.map(({ hint }: Problem) => hint)

describeAsRoot("two servers that were cut off during a recovery", () => {
  let cluster: TestCluster
  let s1: TestNode | undefined
  let s2: TestNode | undefined
  let s3: TestNode | undefined
  let client: TestNode | undefined
  let pids: string[]
  const workloadPids = () => [pidOf(s2!, "w2"), pidOf(s3!, "w3"), pidOf(s3!, "twin")]

  beforeAll(async () => {
    cluster = await startServers(["s1", "s2", "s3"], ["c1"])
    ;[s1, s2, s3, client] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    await client.join(s2)
    s1.ovl("network create red --subnet 10.65.10.0/24")
    s1.ovl("network create blue")
    for (const [at, node] of [s1, s2, s3].entries())
      await succeeds(node, `run -d --network red --name w${at + 1} --ip 10.65.10.1${at + 1} -- sleep 1000`)
    cutOff(s1, [s2, s3, client])
    await recoverAlone(s1)
    await leaderOf([s2, s3])
    await succeeds(s1, "run -d --network red --name first --ip 10.65.10.50")
    await succeeds(s3, "run -d --network red --name twin --ip 10.65.10.50 -- sleep 1000")
    await succeeds(client, "run -d --network red --name late --ip 10.65.10.60")
    client.ovl("network update blue --closed")
    client.ovl("rule add blue --from web --to db")
    pids = workloadPids()
  })
  afterAll(() => cluster.close())

  test("both stop when the recovered server can call only one of them", async () => {
    reconnect(s1!)
    cutOff(s1!, [s3!])
    s1!.machine.run(`nft add rule inet cut input ip saddr ${s2!.address} tcp dport 8300 drop`)
    for (const node of [s2!, s3!]) {
      expect((await problemOf(node, "server_superseded")).message).toContain(`on s1 (${s1!.address}:8300)`)
      await until(() => node.status().cluster.leader === null, `${node.name} has no leader`)
    }
    expect(s2!.try("kv put split yes").status).toBe(6)
    expect(await problemOf(s1!, "former_server")).toMatchObject({ level: "warning" })
    reconnect(s1!)
  })

  test("the stopped side keeps its traffic and its data, and advises no removal", () => {
    expect(s2!.exec("w2", `${PING} w3`)).toContain("1 received")
    expect(hintsOf(s2!).filter((hint) => / rm |down --all/.test(hint))).toEqual([])
    expect(s2!.try("raft recover --yes").stderr).toContain("already recovered on s1")
    const passphrase = join(cluster.scratch, "passphrase")
    writeFileSync(passphrase, "a passphrase of several words", { mode: 0o600 })
    s2!.ovl(`backup save --stale --passphrase-file ${passphrase} ${join(cluster.scratch, "stale.age")}`)
  })

  test("their client moves to the recovered server with its workload", async () => {
    await until(() => s1!.try(`exec w1 ${PING} late`).status === 0, "the recovered cluster has the client's workload")
  })

  test("their client closes the network again that was closed only on their side", async () => {
    const isNamed = ({ message }: Problem) => /raft recover.*network blue is closed again with its rules/.test(message)
    await until(() => s1!.status().problems.some(isNamed), "the recovered server names the network")
    expect(s1!.network("blue").closed).toBe(true)
    expect(s1!.ovl("rule ls blue")).toMatch(/web +db/)
    s1!.ovl("backup accept-loss")
  })

  test("they stay stopped after a restart with their first token, out of the recovered server's reach", async () => {
    cutOff(s1!, [s2!, s3!])
    for (const node of [s2!, s3!]) await node.launch(node.lastStart)
    await problemOf(s3!, "server_superseded")
    expect(s3!.try("kv put split yes").status).toBe(6)
    reconnect(s1!)
  })

  test("the hint's `ovl install join` brings one back with its workload", async () => {
    const { machine } = s2!
    const { hint } = await problemOf(s2!, "server_superseded")
    await s2!.stop()
    machine.sh("cp -a /etc /run/etc && rm -rf /run/etc/ovl && mount --bind /run/etc /etc; mkdir -p /run/systemd/system")
    replaceSystemctl(machine, join(cluster.scratch, "s2", "bin"))
    const prefix = `--prefix ${join(cluster.scratch, "s2", "local")}`
    s2!.ovl(`install ${prefix}`)
    const [create, install] = [...hint.matchAll(/`ovl ([^`]+)`/g)].map(([, command]) => command!)
    const file = join(cluster.scratch, "token")
    writeFileSync(file, s1!.ovl(create!), { mode: 0o600 })
    s2!.ovl(`${install!.replace("FILE", file)} ${prefix}`)
    await until(() => s1!.try(`exec w1 ${PING} w2`).status === 0, "w1 reaches w2")
    expect(s1!.endpoint("w2").ip).toStartWith("10.65.10.12")
    expect(existsSync(join(s2!.dataDir, "former/store/data.mdb"))).toBe(true)
  })

  test("the other one joins in the foreground, and names the address that was given out twice", async () => {
    await s3!.stop()
    await joinServer(s3!, s1!)
    await allVote([s1!, s2!, s3!])
    const { message, hint } = await problemOf(s3!, "endpoint_refused", 60_000)
    expect(message).toMatch(/^twin has lost its endpoint 10\.65\.10\.50.* on network red, .*first/)
    s3!.ovl(/`ovl ([^`]+)`/.exec(hint)![1]!)
    for (const name of ["twin", "w3", "first"]) await succeeds(s2!, `exec w2 ${PING} ${name}`)
    expect(workloadPids()).toEqual(pids)
    for (const node of [s1!, s2!, s3!])
      await until(
        () => node.status().problems.length === 0,
        () => JSON.stringify(node.status().problems),
      )
  })
})

describeAsRoot("two servers that were recovered separately", () => {
  let cluster: TestCluster
  afterAll(() => cluster.close())

  test("both report the split and serve, until one joins the other with its workload", async () => {
    cluster = await startServers(["s1", "s2"])
    const [s1, s2] = cluster.nodes as [TestNode, TestNode]
    s1.ovl("network create red --subnet 10.65.10.0/24")
    await succeeds(s1, "run -d --network red --name w1")
    cutOff(s1, [s2])
    await Promise.all([recoverAlone(s1), recoverAlone(s2)])
    await succeeds(s2, "network create blue --subnet 10.65.20.0/24 --secure")
    s2.ovl("run -d --network blue --name w2 -- sleep 1000")
    const pid = pidOf(s2, "w2")
    reconnect(s1)
    for (const node of [s1, s2]) {
      expect((await problemOf(node, "cluster_split")).message).toContain("was recovered separately")
      node.ovl("kv put side one")
    }
    await s2.stop()
    await joinServer(s2, s1)
    await succeeds(s1, "run -d --network blue --name w3")
    await succeeds(s1, `exec w3 ${PING} w2`)
    expect({ pid: pidOf(s2, "w2"), secure: s1.network("blue").secure }).toEqual({ pid, secure: true })
    await until(
      () => s1.status().health === "ok",
      () => JSON.stringify(s1.status().problems),
    )
  })
})

describeAsRoot("a server that has missed the removal of a server that is then recovered", () => {
  let cluster: TestCluster
  afterAll(() => cluster.close())

  test("serves again when it reaches its leader, and no member fails to start", async () => {
    cluster = await startServers(["s1", "s2", "s3", "s4"])
    const [s1, s2, lagging, removed] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    cutOff(lagging, [s1, s2, removed])
    await succeeds(s1, "node rm s4")
    await removed.stop()
    cutOff(removed, [s1, s2])
    removed.ovl("raft recover --yes")
    await removed.resume()
    reconnect(lagging)
    cutOff(lagging, [s1, s2])
    await problemOf(lagging, "server_superseded")
    for (const node of [lagging, removed]) reconnect(node)
    await allVote([s1, s2, lagging])
    expect((await problemOf(s1, "former_server")).message).toContain("s4, which has no vote in this cluster")
    lagging.ovl("kv put back yes")
    await expectStartWithRevokedToken(s2, removed)
  })

  /** The configuration of a member may still have a token, and the address of the removed server. */
  async function expectStartWithRevokedToken(member: TestNode, removed: TestNode): Promise<void> {
    const { id, token } = JSON.parse(member.ovl("token create --role server --json"))
    member.ovl(`token rm ${id}`)
    await member.stop()
    await member.launch(["join", removed.address, "--server", "--token", token])
    await succeeds(member, "kv put member still")
  }
})

const THREE = { nodes: ["s1", "s2", "s3"], start: false }

async function formCluster({ nodes }: TestCluster): Promise<[TestNode, TestNode, TestNode]> {
  const [s1, s2, s3] = nodes as [TestNode, TestNode, TestNode]
  await s1.serve()
  for (const node of [s2, s3]) await joinServer(node, s1)
  await allVote(nodes)
  return [s1, s2, s3]
}

testUnless(NOT_ROOT)("servers that return after a restore stop, and join again with their workloads", () =>
  withCluster(THREE, async (cluster) => {
    const [s1, s2, s3] = await formCluster(cluster)
    const backup = join(cluster.scratch, "backup.age")
    const passphrase = join(cluster.scratch, "passphrase")
    writeFileSync(passphrase, "a passphrase of several words", { mode: 0o600 })
    s2.ovl("network create red --subnet 10.65.10.0/24")
    s2.ovl("run -d --network red --name saved")
    s1.ovl(`backup save ${backup} --passphrase-file ${passphrase}`)
    s2.ovl("run -d --network red --name later")
    await s1.stop()
    rmSync(s1.dataDir, { recursive: true })
    cutOff(s1, [s2, s3])
    await s1.serve({ extra: ["--restore", backup, "--passphrase-file", passphrase] })
    reconnect(s1)
    for (const node of [s2, s3]) await problemOf(node, "server_superseded")
    await problemOf(s1, "former_server")
    await s2.stop()
    await joinServer(s2, s1)
    await succeeds(s1, "run -d --network red --name w1")
    for (const name of ["saved", "later"]) await succeeds(s1, `exec w1 ${PING} ${name}`)
  }),
)
