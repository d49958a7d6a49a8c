/**
 * Nodes of a release and of this build in one cluster: each build leads, decides and serves the other, and every
 * node is upgraded in place and taken back, while a pair of workloads talks and keys are written.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { becomesTrue, until } from "../support/wait.ts"
import type { ProbeView } from "../../src/model/diagnostics/probe.ts"
import { knowsFeature } from "../../src/model/versions/features.ts"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { type Background, run } from "../support/host.ts"
import { describeUnless, isRoot, NOT_ROOT } from "../support/needs.ts"
import { allVote, dumpsEqual, joinServer, leaderOf, Load } from "../support/servers.ts"
import { keepDataInMemory, withPriority } from "./busy-host.ts"
import { nodesOf, readCluster } from "./cluster-data.ts"
import { lostFrom } from "./json-fields.ts"
import { bunVersionOf, type Release, releasedProgram } from "./released.ts"

const SETTLE_TIMEOUT_MS = 20_000

export function describeMixedCluster(release: Release): void {
  const released = isRoot ? releasedProgram(release) : { missing: NOT_ROOT }
  describeUnless("missing" in released ? released.missing : null)(`a cluster of ${release} and this build`, () => {
    const path = "path" in released ? released.path : null
    test("the release's executable has the runtime that it was released with", () => {
      const runtime = run(["grep", "-aoEm1", "Bun v[0-9]+[.][0-9]+[.][0-9]+", path!])
      expect(runtime, `remove ${path} if it is outdated`).toStartWith(`Bun v${bunVersionOf(release)}\n`)
    })
    mixedCluster(release, path === null ? [] : withPriority(release, path))
  })
}

function mixedCluster(release: Release, before: readonly string[]): void {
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
    for (const server of servers) keepDataInMemory(server)
    await servers[0].serve()
    await joinServer(servers[1], servers[0])
    await allVote(servers.slice(0, 2))
    // Each build takes the whole state from the other one.
    await transferTo(servers[1])
    await joinServer(servers[2], servers[1])
    await allVote(servers)
    await Promise.all(clients.map((client, at) => client.join(servers[at]!)))
    servers[0].ovl("network create shared --subnet 10.65.10.0/24")
    await clients[0].untilHasNetwork("shared")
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
      const { keys, ...rest } = await readCluster(node, release)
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
      if (release === "0.1.0") {
        expect(current.try("trace a b").stderr).toMatch(/old-4.*its version is 0\.1\.0/s)
        expect(capture(current, "a").stderr).toContain("node old-4 is not captured: its version is 0.1.0")
        continue
      }
      expect([old.try("trace b a").status, current.try("trace a b").status]).toEqual([0, 0])
      expect(capture(old, "b").stdout).toContain("b@new-5")
      expect(capture(current, "a").stdout).toContain("a@old-4")
    }
  })

  if (!knowsFeature(release, "routed_traces"))
    test("a trace by a router says that an older node does not follow it, and advises no other route", () => {
      const [old, current] = clients
      old.machine.run("ip -n ovl-a route add 10.255.0.2 via 10.65.10.3")
      current.machine.run("ip -n ovl-b route add 10.255.0.1 via 10.65.10.2")
      const said = ["b 10.255.0.1", "a 10.255.0.2"].map((line) => current.try(`trace ${line}`).stderr)
      expect(said[0]).toContain(`its version is ${release}`)
      expect(said[1]).toContain(release === "0.1.0" ? "its version is 0.1.0" : "old-4 does not follow routers")
      expect(said.join()).not.toContain("route replace")
    })

  if (!knowsFeature(release, "udp_traces"))
    test("an older node takes no part in a trace of UDP, and sends no TCP instead", () => {
      const [, current] = clients
      expect(current.try("trace a b --port 53/udp").stderr).toContain(`cannot send from a: its version is ${release}`)
      const { stderr } = current.try("trace b a --port 53/udp")
      expect(stderr).toContain("refuses datagrams to UDP port 53")
      expect(stderr).toContain(`its hops are not shown: its version is ${release}`)
    })

  test("nodes of this build show who runs what, and refuse what older ones do not know", () => {
    const node = clients[1]
    const versions = node.json<{ nodes: { name: string; version: string }[] }>("version --cluster").nodes
    const older = versions.filter(({ name }) => name.startsWith("old"))
    expect(older.map(({ version }) => version)).toEqual([release, release, release])
    expect(versions.filter(({ version }) => version === release)).toEqual(older)
    const { health, problems } = node.status()
    expect(health).toBe("ok")
    const [problem] = problems.filter(({ code }) => code === "versions_differ")
    expect(problem?.message).toContain(`nodes run different versions: ${release}, `)
    const agent = (path: string, ...args: string[]) =>
      node.machine.run([
        "curl",
        "-s",
        "--unix-socket",
        "/run/ovl/ovl.sock",
        ...args,
        `http://localhost/v1/agent/${path}`,
      ])
    if (!knowsFeature(release, "registry")) {
      expect(agent("service/register", "-XPUT", "-d", '{"Name":"web"}')).toContain("on every node; older: old-")
      expect(agent("services")).toBe("{}")
    }
    const named = node.try("name add shared nas.lan --to 192.0.2.1")
    if (knowsFeature(release, "network_names")) {
      expect(named.status, named.stderr).toBe(0)
      expect(clients[0].exec("a", "getent hosts nas.lan")).toStartWith("192.0.2.1")
    } else expect(named).toMatchObject({ status: 4, stderr: expect.stringContaining("old-1") })
    const aliased = node.try("run -d --network shared --name other --alias further --json")
    if (release === "0.1.0") {
      expect(problem?.message).toMatch(/until old-1, old-3, old-4 are upgraded, not in use: .*workload aliases/)
      expect([aliased.status, JSON.parse(aliased.stderr).error.code]).toEqual([4, "nodes_too_old"])
    } else expect(clients[0].exec("a", "ping -c 1 -W 5 further")).toContain("1 received")
  })

  /** Restarts one node after another with another build, on the data and kernel state that the previous one left. */
  const replace = async (program: readonly string[], order: readonly TestNode[]) => {
    const expected = await allAgree()
    for (const node of order.filter((each) => each.program !== program)) {
      await underFullLoad(async () => {
        await node.stop()
        node.program = program
        await node.resume()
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
    const [node] = clients
    const run = (name: string, script: string) =>
      node.ovl(["run", "-d", "--network", "shared", "--name", name, "--", "sh", "-c", script])
    // The release gives this workload the folder that is the path of the log of `app`.
    run("app.log", "trap 'echo last; exit 7' TERM; echo first; sleep 1000 & wait")
    await replace(now, cluster.nodes)
    run("app", "echo own; exec sleep 1000")
    await until(() => node.ovl("logs app") === "own", "app has a log")
    node.ovl("stop app.log")
    expect(node.json<WorkloadView[]>("ps").find(({ name }) => name === "app.log")?.exitCode).toBe(7)
    await until(() => node.ovl("logs app.log") === "first\nlast", "app.log has its whole log")
    node.ovl("rm app.log")
    expect(node.ovl("logs app")).toBe("own")
    node.ovl("rm --force app")
    expect(node.machine.run("ls /run/ovl/workloads")).not.toContain("app")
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
