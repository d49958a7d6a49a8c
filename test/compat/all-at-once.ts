/**
 * The upgrade "stop all, replace, start all": no daemon of the release meets one of this build. The new daemons find the
 * release's records, files and kernel objects, and workloads that ping throughout.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { healthy, keepTalking } from "../support/etcd-servers.ts"
import { run } from "../support/host.ts"
import { hiddenNamespaces } from "../support/kernel-view.ts"
import { notInstalled } from "../support/needs.ts"
import { allVote, joinServer } from "../support/servers.ts"
import { becomesTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { keepDataInMemory, withPriority } from "./busy-host.ts"
import {
  type ClusterData,
  createTokens,
  nodesOf,
  readCluster,
  SERVERS,
  writeKeys,
  writeNetworks,
} from "./cluster-data.ts"
import { describeWithRelease } from "./describe-release.ts"
import { lostFrom } from "./json-fields.ts"
import { bunVersionOf, isSince, type Release } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

const CLIENTS = ["c1", "c2"]
const PEER = { plain: "10.65.10.20", secure: "10.70.0.20" }
/** Counters, interface indexes, and the ids of endpoints in the names of their links. */
const VARYING = /\[\d+:\d+\]|@if\d+|(?<=ovl)[0-9a-f]{12}/g

export function describeAllAtOnce(release: Release): void {
  const title = `all nodes of ${release} are stopped, replaced and started`
  describeWithRelease(release, notInstalled("nft"))(title, (path) => allAtOnce(release, path))
}

/**
 * The firewall, routing and links of the host and of its networks' namespaces, a sorted line for each object.
 * The elements of sets are left out, because passing packets add some.
 */
function kernelObjects(node: TestNode): string[] {
  const script = `iptables-save; ip6tables-save; nft --stateless --terse list ruleset; ip -d rule; ip -d -6 rule
    ip -d route show table all; ip -br link | cut -d' ' -f1`
  const listOf = (netns: string | null) =>
    node.machine
      .run([...(netns === null ? [] : ["ip", "netns", "exec", netns]), "sh", "-c", script])
      .split("\n")
      .filter((line) => !line.startsWith("#"))
      .map((line) => `${netns ?? "host"}: ${line.replace(VARYING, "").trim()}`)
  return [null, ...hiddenNamespaces(node)].flatMap(listOf).sort()
}

function allAtOnce(release: Release, path: string): void {
  const hasTunnel = isSince(release, "0.2.0")
  let cluster: TestCluster
  let servers: [TestNode, TestNode, TestNode]
  let client: TestNode
  let peer: TestNode
  let stored: ClusterData
  let pings: Record<string, ReturnType<typeof keepTalking>>

  const runWorkloads = () => {
    client.ovl("run -d --network plain --name web --ip 10.65.10.10 -p 8080:80 -p 5300:53/udp")
    if (hasTunnel) client.ovl("run -d --network vault --name safe --ip 10.70.0.10")
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: [...SERVERS, ...CLIENTS], start: false })
    for (const node of cluster.nodes) node.program = withPriority(release, path)
    servers = nodesOf(cluster, SERVERS) as typeof servers
    ;[client, peer] = nodesOf(cluster, CLIENTS) as [TestNode, TestNode]
    const [first, ...others] = servers
    for (const server of servers) keepDataInMemory(server)
    await first.serve()
    for (const server of others) await joinServer(server, first)
    await allVote(servers)
    await Promise.all([client.join(first), peer.join(first)])

    writeNetworks(first)
    await writeKeys(first)
    createTokens(first)
    first.ovl(`network create vault --subnet 10.70.0.0/24${hasTunnel ? " --secure" : ""}`)
    for (const node of [client, peer]) await node.untilHasNetwork("vault")
    peer.ovl(`run -d --network plain --name db --ip ${PEER.plain}`)
    peer.ovl(`run -d --network vault --name keeper --ip ${PEER.secure}`)
    runWorkloads()
    // The release gives this workload the folder that is the path of the log of `app`.
    const script = "trap 'echo last; exit 7' TERM; echo first; sleep 1000 & wait"
    peer.ovl([..."run -d --network plain --name app.log -- sh -c".split(" "), script])

    const targets = [["web", PEER.plain], ["web", OUTSIDE], ...(hasTunnel ? [["safe", PEER.secure]] : [])]
    for (const [from, to] of targets) client.exec(from!, `ping -c 1 -w 30 ${to}`)
    pings = Object.fromEntries(targets.map(([from, to]) => [`${from} to ${to}`, keepTalking(client, from!, to!)]))
    stored = await readCluster(first)

    await upgradeAllAtOnce(cluster.nodes)
  }, 300_000)
  afterAll(() => cluster.close())

  test("the release's executable has the runtime that it was released with", () => {
    const runtime = run(["grep", "-aoEm1", "Bun v[0-9]+[.][0-9]+[.][0-9]+", path])
    expect(runtime, `remove ${path} if it is outdated`).toStartWith(`Bun v${bunVersionOf(release)}\n`)
  })

  test("every node is healthy, and no record names the release any more", async () => {
    await healthy(...cluster.nodes)
    await allVote(servers)
    for (const node of cluster.nodes) {
      await until(() => node.nodes().every(({ version }) => version !== release), `${node.name} has the new records`)
      const codes = node.status().problems.map(({ code }) => code)
      expect(codes, node.name).not.toContainAnyValues(["versions_differ", "nodes_too_old", "state_file_damaged"])
    }
  })

  test("every node has every record, key, session and token", async () => {
    for (const node of cluster.nodes) {
      const lost = async () => lostFrom(stored, await readCluster(node))
      await becomesTrue(async () => (await lost()).length === 0, WAIT_TIMEOUT_MS)
      expect(await lost(), node.name).toEqual([])
    }
  })

  test("no ping was lost", async () => {
    await healthy(...cluster.nodes)
    for (const [name, ping] of Object.entries(pings)) expect(await ping.stop(), name).toBe(0)
  })

  test("a new workload reaches one of the release by name", () => {
    servers[1].ovl("run -d --network plain --name late")
    expect(servers[1].exec("late", "ping -c 1 -W 5 web")).toContain("1 received")
  })

  test("a workload of the release is stopped with its exit code and its whole log", async () => {
    peer.ovl([..."run -d --network plain --name app -- sh -c".split(" "), "echo own; exec sleep 1000"])
    await until(() => peer.ovl("logs app") === "own", "app has a log")
    peer.ovl("stop app.log")
    expect(peer.json<WorkloadView[]>("ps").find(({ name }) => name === "app.log")?.exitCode).toBe(7)
    await until(() => peer.ovl("logs app.log") === "first\nlast", "app.log has its whole log")
    peer.ovl("rm app.log")
    expect(peer.ovl("logs app")).toBe("own")
    peer.ovl("rm --force app")
    expect(peer.machine.run("ls /run/ovl/workloads")).not.toContain("app")
  })

  test("the kernel has nothing of the release: a reboot with the same workloads gives the same objects", async () => {
    await healthy(client)
    const upgraded = kernelObjects(client)
    await cluster.powerOff(client)
    await cluster.powerOn(client)
    await client.resume()
    await until(() => !servers[0].ovl("endpoint ls").includes(client.name), "the former endpoints are freed")
    runWorkloads()
    await healthy(client)
    await becomesTrue(async () => Bun.deepEquals(upgraded, kernelObjects(client)), WAIT_TIMEOUT_MS)
    expect(upgraded).toEqual(kernelObjects(client))
  })
}
