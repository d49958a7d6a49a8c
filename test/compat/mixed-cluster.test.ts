/**
 * Nodes of the last release and of this build in one cluster: each build leads, decides and serves the other, and every
 * node is upgraded in place and taken back, while a pair of workloads talks and keys are written.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { becomesTrue, until } from "../support/wait.ts"
import type { ProbeView } from "../../src/model/diagnostics/probe.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { type Background, words } from "../support/host.ts"
import { allVote, dumpsEqual, joinServer, leaderOf, Load } from "../support/servers.ts"
import { asUser, NOBODY } from "../support/users.ts"
import { nodesOf, readCluster } from "./cluster-data.ts"
import { lostFrom } from "./json-fields.ts"
import { restartAs } from "./replace-program.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"

const SETTLE_TIMEOUT_MS = 20_000

describeWithRelease(LAST_RELEASE)(`a cluster of ${LAST_RELEASE} and this build`, (path) => mixedCluster([path]))

function mixedCluster(before: readonly string[]): void {
  const now = ovlCommand()
  let cluster: TestCluster
  let servers: [TestNode, TestNode, TestNode]
  let clients: [TestNode, TestNode]
  let ping: Background
  let load: Load

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["old-1", "new-2", "old-3", "old-4", "new-5"], start: false })
    for (const node of cluster.nodes) node.program = node.name.startsWith("old") ? before : now
    servers = nodesOf(cluster, ["old-1", "new-2", "old-3"]) as typeof servers
    clients = nodesOf(cluster, ["old-4", "new-5"]) as typeof clients
    await servers[0].serve()
    await joinServer(servers[1], servers[0])
    await allVote(servers.slice(0, 2))
    // Each build takes the whole state from the other one.
    await transferTo(servers[1])
    await joinServer(servers[2], servers[1])
    await allVote(servers)
    await Promise.all(clients.map((client, at) => client.join(servers[at]!)))
    servers[0].ovl("network create shared --subnet 10.65.10.0/24")
    clients[0].ovl("run -d --network shared --name a")
    clients[1].ovl("run -d --network shared --name b")
    ping = clients[0].machine.start("ip netns exec ovl-a ping -i 0.1 10.65.10.3")
    load = new Load([...servers, ...clients], "load")
    load.setPace("trickle")
  }, 300_000)
  afterAll(() => cluster.close())

  const transferTo = async (server: TestNode) => {
    server.ovl(`raft transfer ${server.name}`)
    await until(() => server.status().cluster.leader === server.name, `${server.name} leads`)
  }

  const underFullLoad = async (change: () => Promise<void>) => {
    load.setPace("full")
    await change()
    load.setPace("trickle")
  }
  const lead = (server: TestNode) => underFullLoad(() => transferTo(server))

  /** Waits until all nodes report the same records and keys, and returns them. */
  const allAgree = async () => {
    const records = async (node: TestNode) => {
      const { keys, ...rest } = await readCluster(node, LAST_RELEASE)
      return { ...rest, keys: keys.filter(({ Key }) => !String(Key).startsWith("load/")) }
    }
    let found: Awaited<ReturnType<typeof records>>[] = []
    const differences = () =>
      found.flatMap((each, at) => lostFrom(found[0], each).map((text) => `${cluster.nodes[at]!.name}: ${text}`))
    // Changes made on one node reach the others a moment later.
    const agree = async () => {
      found = await Promise.all(cluster.nodes.map(records))
      return differences().length === 0
    }
    await becomesTrue(agree, SETTLE_TIMEOUT_MS)
    expect(differences()).toEqual([])
    return found[0]!
  }

  test("each build leads, and takes what nodes of either build write", async () => {
    for (const leader of [servers[0], servers[1]]) {
      await lead(leader)
      for (const node of clients) {
        const name = `${leader.name}-${node.name}`
        node.ovl(`network create ${name} --label by=${node.name}`)
        node.ovl(`run -d --network ${name},shared --name w-${name} -p ${8000 + cluster.nodes.indexOf(leader)}:80`)
        node.ovl(`kv put written/${name} ${name}`)
        node.ovl("token create --uses 1")
      }
      for (const [at, node] of clients.entries()) {
        const other = `w-${leader.name}-${clients[1 - at]!.name}`
        expect(node.exec(`w-${leader.name}-${node.name}`, `ping -c 1 -W 5 ${other}.shared`)).toContain("1 received")
        expect(node.ovl(`ping -c 1 ${other}.shared ${at === 0 ? "a" : "b"}`)).toContain("1 ")
      }
    }
    const { networks, endpoints } = await allAgree()
    expect([networks.length, endpoints.length]).toEqual([5, 10])
  }, 180_000)

  test("under either leader, a new node's plain token only joins, and an old node's keeps opening the API", async () => {
    const [old, current] = clients
    const read = ({ machine }: TestNode, token: string) =>
      machine.run([
        ...asUser(NOBODY),
        ...words("curl -qso /dev/null -w %{http_code}"),
        `127.0.0.1:8500/v1/kv/?keys&token=${token}`,
      ])
    for (const leader of [servers[0], servers[1]]) {
      await lead(leader)
      const ofOld = old.ovl("token create")
      const ofNew = current.ovl("token create")
      expect({
        withoutToken: read(current, ""),
        ofOld: read(current, ofOld),
        ofNew: clients.map((node) => read(node, ofNew)),
      }).toEqual({ withoutToken: "403", ofOld: "200", ofNew: ["403", "403"] })
    }
  }, 60_000)

  /** The directions of a probe while the target drops VXLAN from the requester: only the target's report tells them. */
  const probeBlocked = async (requester: TestNode, target: TestNode) => {
    const rule = `INPUT -s ${requester.address} -p udp --dport 4789 -j DROP`
    target.machine.run(`iptables -I ${rule}`)
    const unix = requester.machine.file("/run/ovl/ovl.sock")
    const headers = { "Content-Type": "application/json" }
    const body = JSON.stringify({ node: target.name })
    const response = await fetch("http://localhost/api/v1/probe", { method: "POST", unix, headers, body })
    target.machine.run(`iptables -D ${rule}`)
    return ((await response.json()) as ProbeView[]).map(({ there, back }) => [there.small, back.small])
  }

  const lastLogLines = () =>
    cluster.nodes.map(({ name, daemon }) => [name, ...daemon!.stderr.split("\n").slice(-15)].join("\n")).join("\n")

  test("each build requests, passes on and answers probes, pings, traces and captures", async () => {
    const [old, current] = clients
    for (const leader of [servers[0], servers[1]]) {
      await lead(leader)
      // Servers have no workloads, so the blocked paths carry nothing else.
      const probes = await Promise.all([probeBlocked(old, servers[1]), probeBlocked(current, servers[2])])
      expect(probes, `${leader.name} was to lead\n${lastLogLines()}`).toEqual([[[false, true]], [[false, true]]])
      expect([old.try("ping -c 1 b a").status, current.try("ping -c 1 a b").status]).toEqual([0, 0])
      const capture = (node: TestNode, workload: string) => node.try(`capture ${workload} icmp -c 2`)
      expect([old.try("trace b a").status, current.try("trace a b").status]).toEqual([0, 0])
      expect(capture(old, "b").stdout).toContain("b@new-5")
      expect(capture(current, "a").stdout).toContain("a@old-4")
    }
  })

  test("nodes of this build show which version each node runs", () => {
    const node = clients[1]
    const versions = node.json<{ nodes: { name: string; version: string }[] }>("version --cluster").nodes
    const older = versions.filter(({ name }) => name.startsWith("old"))
    expect(older.map(({ version }) => version)).toEqual([LAST_RELEASE, LAST_RELEASE, LAST_RELEASE])
    expect(versions.filter(({ version }) => version === LAST_RELEASE)).toEqual(older)
    const { health, problems } = node.status()
    expect(health).toBe("ok")
    const [problem] = problems.filter(({ code }) => code === "versions_differ")
    expect(problem?.message).toContain(`nodes run different versions: ${LAST_RELEASE}, `)
  })

  /** Restarts one node after another with another build, on the data and kernel state that the previous one left. */
  const replace = async (program: readonly string[], order: readonly TestNode[]) => {
    const expected = await allAgree()
    for (const node of order.filter((each) => each.program !== program)) {
      await underFullLoad(async () => {
        await restartAs(node, program)
        await leaderOf(servers)
      })
      await until(
        () => node.status().health === "ok",
        () => `${node.name} is healthy: ${node.ovl("status")}`,
        SETTLE_TIMEOUT_MS,
      )
      // Another build may have other firewall rules: replacing them counts as a repair, and must not lose a packet.
      expect(node.status().kernel, node.name).toMatchObject({ inSync: true })
    }
    expect(lostFrom(expected, await allAgree())).toEqual([])
  }

  test("every node is upgraded in place, servers first", async () => {
    await replace(now, cluster.nodes)
    expect(clients[1].status().problems.map(({ code }) => code)).not.toContain("versions_differ")
  }, 180_000)

  test(
    "every node is taken back to the release, clients first",
    () => replace(before, cluster.nodes.toReversed()),
    180_000,
  )

  test("no ping and no acknowledged key was lost", async () => {
    ping.signal("SIGINT")
    const answered = [...(await ping.ended).stdout.matchAll(/icmp_seq=(\d+) ttl/g)].map(([, sequence]) =>
      Number(sequence),
    )
    expect(answered.length).toBeGreaterThan(50)
    expect(answered).toEqual(answered.map((_, at) => at + 1))
    const { acknowledged } = await load.stop()
    expect(acknowledged.length).toBeGreaterThan(100)
    await dumpsEqual(servers)
    for (const node of cluster.nodes) expect(await load.missingAt(node), node.name).toEqual([])
  })
}
