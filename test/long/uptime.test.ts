/**
 * Daemons and supervisors that have run for weeks. A count of milliseconds overflows 31 bits after 24.9 days, and 32
 * bits after 49.7. The clocks jump to shortly before such an uptime, and then cross it at their normal speed.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { allVote, leaderOf, raftOf, succeeds } from "../support/servers.ts"
import { NO_FAKETIME, type ShiftedClock, shiftedClock } from "../support/shifted-clock.ts"
import { outlast, pace, until } from "../support/wait.ts"

setDefaultTimeout(400_000)

/**
 * The cluster has this much time to recover from the jump, before its oldest process reaches the uptime. WireGuard's
 * clock does not jump, so its sessions look weeks old to the daemons until their next handshake, after two minutes.
 */
const RECOVERY_MS = 170_000
/** The test goes on for this long after the youngest process has reached the uptime, which is more than a lease. */
const AFTERWARDS_MS = 20_000
const NETWORKS = { plain: "", secret: " --secure" }
const WEB_SERVER = "python3 -m http.server 80"

describeUnless(
  NOT_ROOT,
  NO_FAKETIME,
  notInstalled("wireguard-go"),
)("a cluster with a long uptime", () => {
  let cluster: TestCluster
  let clock: ShiftedClock
  let servers: TestNode[]
  let client: TestNode
  /** All daemons and supervisors started between these two readings of the test's own clock. */
  const started = { first: 0, last: 0 }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["s1", "s2", "s3", "c1"], start: false })
    clock = shiftedClock(cluster, "+0", { monotonic: true })
    servers = cluster.nodes.slice(0, 3)
    client = cluster.node("c1")
    const first = cluster.node("s1")
    started.first = performance.now()
    await first.serve({ env: clock.env })
    const join = ["join", first.address, "--server", "--token", first.ovl("token create --role server")]
    for (const node of servers.slice(1))
      await node.launch([...join, "--name", node.name, "--advertise", node.address], { env: clock.env })
    await client.join(first, { env: clock.env })
    await allVote(servers)
    for (const [network, options] of Object.entries(NETWORKS)) {
      first.ovl(`network create ${network}${options}`)
      first.ovl(`run -d --network ${network} --name ${network}-caller`)
      client.ovl(`run -d --network ${network} --name ${network}-web --alias web --restart always -- ${WEB_SERVER}`)
      first.ovl(`service create web --network ${network} --port 80`)
    }
    started.last = performance.now()
    await until(() => faults().length === 0, describeFaults)
  })
  afterAll(() => cluster.close())

  const fetchPage = (network: string, host: string) =>
    cluster.node("s1").try(`exec ${network}-caller curl -fsS -m 5 -o /dev/null http://${host}/`)
  const commandPids = () => client.get<WorkloadView[]>("workloads").map(({ pid }) => pid)
  const loggedRequests = () => client.ovl("logs plain-web").split("GET /").length - 1
  const describeFaults = () => faults().join("\n")

  /** Uses names, services, both kinds of network and the store, and reads the health of each node. */
  function faults(): string[] {
    const results = [
      ...Object.keys(NETWORKS).map((network) => fetchPage(network, "web")),
      client.try("kv put uptime checked"),
    ]
    const problems = cluster.nodes.flatMap((node) => {
      const { health, problems } = node.status()
      return health === "ok" ? [] : [`${node.name}: ${problems.map(({ message }) => message).join("; ")}`]
    })
    return [...results.filter(({ status }) => status !== 0).map(({ stderr }) => stderr), ...problems]
  }

  /** A daemon reports a jump of its monotonic clock as a delay of its event loop. */
  function daysJumped(node: TestNode): number {
    return Number(/^ovl_event_loop_delay_max_seconds (\S+)/m.exec(node.ovl("metrics"))![1]) / 86_400
  }

  test.each([31, 32])("nothing fails while the uptime passes 2 ** %d milliseconds", async (bits) => {
    const pids = commandPids()
    const crossing = performance.now() + RECOVERY_MS
    clock.set(`+${Math.floor((2 ** bits - (crossing - started.first)) / 1_000)}`)
    await until(() => cluster.nodes.every((node) => daysJumped(node) > 24), "each daemon's clock has jumped")
    await outlast(crossing - performance.now() - 5_000)

    const before = { term: raftOf(servers[0]!).term, requests: loggedRequests() }
    const end = crossing + (started.last - started.first) + AFTERWARDS_MS
    while (performance.now() < end) {
      expect(faults()).toEqual([])
      await pace(500)
    }
    expect({ term: raftOf(servers[0]!).term, pids: commandPids() }).toEqual({ term: before.term, pids })
    expect(loggedRequests()).toBeGreaterThan(before.requests)
  })

  test("a supervisor restarts a command that was killed", async () => {
    const former = commandPids()
    client.machine.run(`kill -9 ${former.join(" ")}`)
    await until(() => commandPids().every((pid) => pid !== null && !former.includes(pid)), "the commands run again")
    await until(() => faults().length === 0, describeFaults)
  })

  test("the servers replace a leader that hangs", async () => {
    const leader = await leaderOf(servers)
    const follower = servers.find((node) => node !== leader)!
    leader.daemon!.signal("SIGSTOP")
    try {
      await succeeds(follower, "kv put leader replaced")
      expect(raftOf(follower).leader).not.toBe(leader.name)
    } finally {
      leader.daemon!.signal("SIGCONT")
    }
    await until(() => faults().length === 0, describeFaults)
  })

  test("a daemon that aborts leaves its workloads running, reachable and logging", async () => {
    // The daemon aborts without libfaketime, which is not safe to call from the runtime's signal handler.
    await client.stop()
    await client.resume()
    const before = { pids: commandPids(), requests: loggedRequests() }
    const addressOn = (network: string) => client.endpoint(`${network}-web`).ip!.split("/")[0]!
    const addresses = Object.keys(NETWORKS).map((network) => [network, addressOn(network)] as const)
    const daemon = client.daemon!
    daemon.signal("SIGABRT")
    await until(
      () => !daemon.running,
      () => `the daemon has ended: ${daemon.stderr.slice(-1_500)}`,
    )
    for (const [network, address] of addresses) expect(fetchPage(network, address)).toMatchObject({ status: 0 })
    await client.resume()
    expect({ pids: commandPids(), requests: loggedRequests() }).toEqual({ ...before, requests: before.requests + 1 })
  })
})
