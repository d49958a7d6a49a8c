/**
 * Time from the start of an attach on one host until the first ping from another host is answered. The ping is sent once, after
 * the attach has returned, to an address that was never used before. The two hosts alternate.
 */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import type { Client } from "../src/client/client.ts"
import type { Benchmark, Reference, Row } from "./benchmark.ts"
import { clientOf, workloadNamespace } from "./nodes.ts"
import { Pinger } from "../test/support/pinger.ts"
import { isAnswered } from "./ping.ts"
import { faultRow, headline, medianRow } from "./rows.ts"

const TRIES = 200
const PING_TIMEOUT_MS = 1_000
/** Not measured here: Docker 23 and later have no overlay driver that works with etcd. */
const DOCKER: Reference = {
  name: "Docker 20.10.24's overlay driver with etcd 3.4",
  value: 1_020,
  recorded:
    "on two hosts in network namespaces, two cores, Linux 6.18.\nIt is the time from the return of `docker network connect` until ping's first answer; the first packet was lost in 20 of 20 tries",
}

/** One host attaches, the other one pings. */
interface Turn {
  client: Client
  pinger: Pinger
}

async function run(): Promise<Row[]> {
  return withCluster({ nodes: ["one", "other"] }, async (cluster) => {
    const nodes = [cluster.node("one"), cluster.node("other")] as const
    await clientOf(nodes[0]).create("networks", { name: "red", subnets: [{ subnet: "10.65.0.0/16" }] })
    const pingers: Pinger[] = []
    for (const node of nodes) pingers.push(await pingerOn(node))
    const turns: Turn[] = [
      { client: clientOf(nodes[0]), pinger: pingers[1]! },
      { client: clientOf(nodes[1]), pinger: pingers[0]! },
    ]
    const answered: number[] = []
    for (let n = 0; n < TRIES; n++) {
      const ms = await attachAndPing(turns[n % 2]!, `w${n}`, `10.65.${1 + (n >> 7)}.${1 + (n & 127)}`)
      if (ms !== null) answered.push(ms)
    }
    for (const pinger of pingers) pinger.close()
    const row = medianRow("an attach, until a ping from another host is answered", "ms", answered)
    return [
      headline({ ...row, reference: DOCKER }),
      faultRow("first pings after an attach that were lost", TRIES - answered.length, TRIES),
    ]
  })
}

async function pingerOn(node: TestNode): Promise<Pinger> {
  await clientOf(node).run({ networks: ["red"], name: `from-${node.name}`, detach: true })
  return new Pinger(workloadNamespace(node, `from-${node.name}`))
}

/** The time in ms, or null if the ping was lost. */
async function attachAndPing({ client, pinger }: Turn, name: string, ip: string): Promise<number | null> {
  const start = performance.now()
  await client.run({ networks: ["red"], name, ip, detach: true })
  const answered = await isAnswered(pinger, ip, PING_TIMEOUT_MS)
  const ms = performance.now() - start
  await client.removeWorkload(name, { force: true })
  return answered ? ms : null
}

export const firstPing: Benchmark = {
  name: "first-ping",
  summary: "attach on one host until the first ping from another is answered",
  run,
}
