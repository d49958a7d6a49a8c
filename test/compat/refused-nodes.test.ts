/** Nodes before the last release are refused at the greeting. They lose nothing, and return after their upgrade. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { StatusView } from "../../src/model/nodes/node.ts"
import { ovlCommand, TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { healthy, keepTalking } from "../support/etcd-servers.ts"
import { requireRelease } from "../support/harness.ts"
import { allVote, joinServer, leaderOf, succeeds } from "../support/servers.ts"
import { until } from "../support/wait.ts"
import { nodesOf, SERVERS } from "./cluster-data.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"
import { restartAs } from "./replace-program.ts"

/** The newest release that is refused. */
const TOO_OLD = "0.5.0"
const BOTH_WAYS_OUT = new RegExp(`^(?=.*${LAST_RELEASE})(?=.*all at once)`, "s")
const addressOf = (node: TestNode) => `10.65.10.${node.address.split(".")[3]}`

/** Starts three servers and a client of the release, each with a workload that has the node's name. */
async function startRelease(path: string): Promise<TestCluster> {
  const cluster = await TestCluster.start({ nodes: [...SERVERS, "c1"], start: false })
  for (const node of cluster.nodes) node.program = [path]
  const [first, ...others] = nodesOf(cluster, SERVERS) as [TestNode, ...TestNode[]]
  await first.serve()
  for (const server of others) await joinServer(server, first)
  await allVote([first, ...others])
  await cluster.node("c1").join(first)
  first.ovl("network create red --subnet 10.65.10.0/24")
  for (const node of cluster.nodes)
    node.ovl(`run -d --network red --name ${node.name} --ip ${addressOf(node)} -- sleep 1000`)
  return cluster
}

function tooOldProblems(node: TestNode): StatusView["problems"] {
  const { stdout } = node.try("status --json")
  return stdout === "" ? [] : (JSON.parse(stdout) as StatusView).problems.filter(({ code }) => code === "nodes_too_old")
}

/** Waits until one of the nodes reports `refused` with its version, and returns that problem. */
async function reportOf(refused: string, nodes: readonly TestNode[]) {
  const find = () =>
    nodes.flatMap(tooOldProblems).find(({ message }) => message.includes(refused) && message.includes(TOO_OLD))
  await until(
    () => find() !== undefined,
    () => `${refused} is reported: ${nodes.map((node) => node.try("status").stdout)}`,
  )
  return find()!
}

/** Waits until the node has a problem with this code, whose remedy is the upgrade. */
function untilExplained(node: TestNode, code: string) {
  const find = () =>
    (JSON.parse(node.try("status --json").stdout) as StatusView).problems.find((each) => each.code === code)
  return until(
    () => BOTH_WAYS_OUT.test(find()?.hint ?? ""),
    () => `${code} has the refusal as its cause: ${node.try("status").stdout}`,
  )
}

const pidOf = (node: TestNode) => node.json<{ pid: number }[]>("ps")[0]!.pid

describeWithRelease(TOO_OLD)(`a server and a client of ${TOO_OLD} beside two upgraded servers`, (path) => {
  let cluster: TestCluster
  let upgraded: [TestNode, TestNode]
  let refused: [TestNode, TestNode]
  let pids: number[]
  let pings: ReturnType<typeof keepTalking>[]

  beforeAll(async () => {
    cluster = await startRelease(path)
    upgraded = nodesOf(cluster, ["s1", "s2"]) as typeof upgraded
    refused = nodesOf(cluster, ["s3", "c1"]) as typeof refused
    pids = refused.map(pidOf)
    for (const node of refused) node.exec(node.name, `ping -c 1 -w 30 ${addressOf(upgraded[0])}`)
    pings = refused.map((node) => keepTalking(node, node.name, addressOf(upgraded[0])))
    await Promise.all(upgraded.map((node) => node.stop()))
    await Promise.all(upgraded.map((node) => restartAs(node, ovlCommand())))
    await leaderOf(upgraded)
  })
  afterAll(() => cluster.close())

  test("are named by status, with both ways out", async () => {
    for (const { name } of refused) expect((await reportOf(name, upgraded)).hint, name).toMatch(BOTH_WAYS_OUT)
  })

  test("are the cause of a lost voter, instead of a firewall", () => untilExplained(upgraded[0], "voter_lost"))

  test("neither write nor get what the cluster writes", async () => {
    await succeeds(upgraded[0], "kv put by-upgraded yes")
    upgraded[0].ovl("network create later")
    for (const node of refused) {
      expect(node.try("kv put by-refused yes").status, node.name).not.toBe(0)
      expect(node.try("network ls").stdout, node.name).not.toContain("later")
    }
    expect(upgraded[0].try("kv get by-refused").status).toBe(3)
  })

  test("return whole after their upgrade, and their workloads have lost no ping", async () => {
    const [server] = upgraded
    const areFailed = () =>
      refused.every(({ name }) => server.nodes().find((each) => each.name === name)?.state === "failed")
    await until(areFailed, "the refused nodes count as failed", 60_000)
    await succeeds(server, "kv put meanwhile yes")
    for (const node of refused) await restartAs(node, ovlCommand())
    await allVote(nodesOf(cluster, SERVERS))
    await healthy(...cluster.nodes)
    expect({
      pids: refused.map(pidOf),
      keys: refused.map((node) => node.ovl("kv get meanwhile")),
      endpoints: server.ovl("endpoint ls -q").split("\n").sort(),
      lostPings: await Promise.all(pings.map((ping) => ping.stop())),
    }).toEqual({ pids, keys: ["yes", "yes"], endpoints: ["c1", ...SERVERS], lostPings: [0, 0] })
    await until(() => cluster.nodes.flatMap(tooOldProblems).length === 0, "no node is reported as too old")
  })
})

describeWithRelease(TOO_OLD)(`this build, started by mistake among nodes of ${TOO_OLD}`, (path) => {
  let cluster: TestCluster
  beforeAll(async () => {
    cluster = await startRelease(path)
  })
  afterAll(() => cluster.close())

  test.each(["c1", "s3"])(
    "on %s says so, and leaves a data directory that only the last release opens",
    async (name) => {
      const node = cluster.node(name)
      const peer = cluster.node("s1")
      const pid = pidOf(node)
      node.exec(name, `ping -c 1 -w 30 ${addressOf(peer)}`)
      const ping = keepTalking(node, name, addressOf(peer))
      await restartAs(node, ovlCommand())
      expect((await reportOf("s", [node])).hint).toMatch(BOTH_WAYS_OUT)
      await untilExplained(node, "no_leader")

      await expect(restartAs(node, [path])).rejects.toThrow("node.json")
      await restartAs(node, [requireRelease(LAST_RELEASE)])
      await healthy(...cluster.nodes)
      await succeeds(node, `kv put by-${name} yes`)
      expect({ pid: pidOf(node), lostPings: await ping.stop() }).toEqual({ pid, lostPings: 0 })
    },
  )
})

/** Returns the result of a `join` that is expected to end by itself. */
function tryToJoin(node: TestNode, server: TestNode) {
  const token = server.ovl("token create")
  return node.try(`join ${server.address} --token ${token} --name ${node.name} --advertise ${node.address} --json`)
}

// The greeting of 0.1.0 has no version.
for (const release of ["0.1.0", TOO_OLD] as const)
  describeWithRelease(release)(`a join between ${release} and this build`, (path) => {
    test.each(["server", "joining"])("is refused if the %s node is the older one", (older) =>
      withCluster({ nodes: ["server", "joining"], start: false }, async (cluster) => {
        const [server, joining] = cluster.nodes as [TestNode, TestNode]
        cluster.node(older).program = [path]
        await server.serve()
        const { error } = JSON.parse(tryToJoin(joining, server).stderr.trim().split("\n").at(-1)!)
        const tooOld = { code: "nodes_too_old", hint: expect.stringMatching(BOTH_WAYS_OUT) }
        // 0.1.0 cannot read a token that only joins, and so does not get as far as the server.
        expect(error).toMatchObject(release === "0.1.0" && older === "joining" ? { code: "token_malformed" } : tooOld)
        expect(server.nodes().map(({ name }) => name)).toEqual(["server"])
      }),
    )
  })
