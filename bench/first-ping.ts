/**
 * Time from the start of an attach on one host until a ping from another host is answered, beside Docker's swarm
 * overlay. The first ping is sent when the attach has returned, to an address that was never used before. The two hosts
 * alternate.
 */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import type { DockerHost } from "../test/support/docker-host.ts"
import { Pinger } from "../test/support/pinger.ts"
import { median } from "../test/support/statistics.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { clientOf, workloadNamespace } from "./nodes.ts"
import { pingUntilAnswered } from "./ping.ts"
import { faultRow, headline, medianRow } from "./rows.ts"
import { postToDocker, runOnOverlay, SWARM_NETWORK, swarmName, withSwarm } from "./swarm.ts"

const SUBNET = "10.65.0.0/16"
const SWARM_TRIES = 20
/** Tries of ovl before each of Docker, which takes far longer. */
const TRIES_PER_ROUND = 10

/** A host of either overlay. */
interface Host {
  attach(name: string, ip: string): Promise<unknown>
  detach(name: string): Promise<unknown>
  /** In a workload of this host. */
  pinger: Pinger
}

interface Try {
  ms: number
  isFirstLost: boolean
}

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["one", "other"] }, async (cluster) => {
    cluster.node("one").ovl(`network create red --subnet ${SUBNET}`)
    const ovl = cluster.nodes.map(ovlHost)
    return withSwarm(cluster, SUBNET, async (engines) => {
      const swarm = engines.map(swarmHost)
      const ours: Try[] = []
      const theirs: Try[] = []
      while (theirs.length < SWARM_TRIES) {
        for (let n = 0; n < TRIES_PER_ROUND; n++) ours.push(await attachAndPing(ovl, ours.length))
        theirs.push(await attachAndPing(swarm, theirs.length))
      }
      for (const { pinger } of [...ovl, ...swarm]) pinger.close()
      return rowsOf(ours, theirs)
    })
  })
}

function ovlHost(node: TestNode): Host {
  const client = clientOf(node)
  node.ovl(`run -d --network red --name from-${node.name}`)
  return {
    attach: (name, ip) => client.run({ networks: ["red"], name, ip, detach: true }),
    detach: (name) => client.removeWorkload(name, { force: true }),
    pinger: new Pinger(workloadNamespace(node, `from-${node.name}`)),
  }
}

/** Connects a container that already runs and has a default route, so Docker does less than ovl does. */
function swarmHost(engine: DockerHost, place: number): Host {
  runOnOverlay(engine, "from", `10.65.0.${100 + place}`)
  engine.run("connected", "--network bridge")
  const call = (verb: string, more = {}) =>
    postToDocker(engine, `/networks/${SWARM_NETWORK}/${verb}`, { Container: "connected", ...more })
  return {
    attach: (_, ip) => call("connect", { EndpointConfig: { IPAMConfig: { IPv4Address: ip } } }),
    detach: () => call("disconnect"),
    pinger: new Pinger(engine.node.machine.file("/run/netns/from")),
  }
}

async function attachAndPing(hosts: readonly Host[], n: number): Promise<Try> {
  const host = hosts[n % 2]!
  const other = hosts[(n + 1) % 2]!
  const name = `w${n}`
  const ip = `10.65.${1 + (n >> 7)}.${1 + (n & 127)}`
  const start = performance.now()
  await host.attach(name, ip)
  const { answeredAt, isFirstLost } = await pingUntilAnswered(other.pinger, ip)
  await host.detach(name)
  return { ms: answeredAt - start, isFirstLost }
}

function rowsOf(ours: readonly Try[], theirs: readonly Try[]): Row[] {
  const times = (tries: readonly Try[]) => tries.map(({ ms }) => ms)
  const lost = (tries: readonly Try[]) => tries.filter(({ isFirstLost }) => isFirstLost).length
  const time = medianRow("connecting a workload, until it answers a ping from another host", "ms", times(ours))
  const connect = `\`network connect\` to ${swarmName()}, median of ${theirs.length}`
  return [
    headline({ ...time, reference: { name: connect, value: median(times(theirs)) } }),
    {
      ...faultRow("first pings after an attach that were lost", lost(ours), ours.length),
      reference: { name: `${swarmName()}, of ${theirs.length}`, value: lost(theirs) },
    },
  ]
}

export const firstPing: Benchmark = {
  name: "first-ping",
  summary: "attach on one host until a ping from another is answered, beside Docker's swarm overlay",
  run,
}
