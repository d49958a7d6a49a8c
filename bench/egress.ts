/**
 * Connections and lookups to the outside with closed egress, and beside it. The reference is a node of the same cluster
 * without the filter. SCALE=0.1 takes a tenth of the workloads.
 */
import { question } from "../src/dns/test-messages.ts"
import { installedKeys } from "../src/kernel/edge/learnt.ts"
import { NetfilterSocket } from "../src/netlink/nfnetlink.ts"
import { OUTSIDE, type TestNode, withCluster } from "../test/support/cluster.ts"
import { startResolver, type Zone } from "../test/support/dns.ts"
import { inParallel } from "../test/support/in-parallel.ts"
import { timed } from "../test/support/statistics.ts"
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { ACCEPTING_PORT, connectionRate, exchangeDatagram } from "./connections.ts"
import { grouped } from "./figures.ts"
import { clientOf, mebibytesOf, workloadNamespace } from "./nodes.ts"
import { pairedRow } from "./rows.ts"
import { comparePaths } from "./services.ts"
import { inTurn } from "./turns.ts"

const WORKLOADS = Math.round(1_000 * Number(process.env.SCALE ?? 1))
/** The two measured workloads and the one that is attached fill the node. */
const OTHERS = WORKLOADS - 3
/** Each of the other workloads looks up these names, and so learns 100 addresses. */
const POOLS = ["a", "b", "c", "d", "e"].map((label) => `${label}.test`)
const ADDRESSES_PER_POOL = 20
const LIST_RULES = 200
const CONNECTIONS = 50
const ROUNDS = { rounds: 401, warmUp: 100 }
const ATTACH_ROUNDS = { rounds: 41, warmUp: 5 }
const GATEWAY = "10.65.0.1"
const REFERENCE = "a node without the filter"
const ANSWER_COUNT_AT = 7

/** A workload, whose name begins with that of its network. */
type Client = [node: TestNode, network: "open" | "shut"]
const namespaceOf = ([node, network]: Client) => workloadNamespace(node, `${network}-${node.name}`)

function run({ say }: Context): Promise<Row[]> {
  return withCluster({ nodes: ["server", "plain", "small", "large"], start: false }, async (cluster) => {
    const [server, plain, small, large] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    await startResolver(cluster.outside, cluster.scratch, OUTSIDE, zone())
    await server.serve()
    for (const node of [plain, small, large]) {
      node.machine.sh(`echo nameserver ${OUTSIDE} > /run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf`)
      await node.join(server)
    }
    server.ovl("network create open --subnet 10.65.0.0/16")
    server.ovl("network create shut --subnet 10.65.0.0/16 --closed-egress")
    server.ovl(`rule add shut --from any --to dns:*.test --port ${ACCEPTING_PORT}`)
    for (const node of [plain, small, large]) node.ovl(`run -d --network open --name open-${node.name}`)
    for (const node of [small, large]) node.ovl(`run -d --network shut --name shut-${node.name}`)
    const few = await compare("with 2 workloads", small, plain, cluster.outside.netns)
    say(`egress: starting ${grouped(OTHERS)} workloads`)
    const memory = await fill(large)
    const size = `with ${grouped(OTHERS + 2)} workloads and ${grouped(learntOn(large))} learnt addresses`
    const many = await compare(size, large, plain, cluster.outside.netns)
    const attaches = await inTurn(ATTACH_ROUNDS, attachOn(large), attachOn(small))
    const longList = await compareLongList(small, plain, cluster.outside.netns)
    return [
      ...few,
      ...longList,
      ...many,
      pairedRow(`one attach with closed egress, ${size}`, "ms", "2 workloads", attaches),
      { what: `the daemon's heap and stacks ${size}`, ...memory },
    ]
  })
}

/** The addresses are from the range for benchmarks (RFC 2544), and get no packet. */
function zone(): Zone {
  const pool = (at: number) => Array.from({ length: ADDRESSES_PER_POOL }, (_, n) => `198.18.${at}.${n}`)
  const fresh = (n: number) => [`n${n}.test`, [`198.19.${n >> 8}.${n & 0xff}`]]
  return Object.fromEntries([
    ["api.test", [OUTSIDE]],
    ...POOLS.map((name, at) => [name, pool(at)]),
    ...Array.from({ length: ROUNDS.rounds + ROUNDS.warmUp }, (_, n) => fresh(n)),
  ])
}

async function compare(size: string, node: TestNode, plain: TestNode, receiver: string): Promise<Row[]> {
  const row = async (
    what: string,
    unit: Row["unit"],
    client: Client,
    measure: (ns: string, round: number) => number,
  ) => {
    const side = (each: Client) => (round: number) => measure(namespaceOf(each), round)
    return pairedRow(`${what}, ${size}`, unit, REFERENCE, await inTurn(ROUNDS, side(client), side([plain, "open"])))
  }
  const connect = (sender: string) =>
    connectionRate({ sender, receiver, to: OUTSIDE, port: ACCEPTING_PORT }, CONNECTIONS)
  const connections = `new TCP connections to the outside in runs of ${CONNECTIONS}`
  return [
    await row("an allowed lookup of a known address", "ms", [node, "shut"], (ns) => lookUp(ns, "api.test")),
    await row("an allowed lookup of a new address", "ms", [node, "shut"], (ns, round) => lookUp(ns, `n${round}.test`)),
    await row(`${connections}, with open egress`, "/s", [node, "open"], connect),
    await row(`${connections}, allowed by name`, "/s", [node, "shut"], connect),
  ]
}

/** Measures a workload whose last rule of many allows its connections. */
async function compareLongList(node: TestNode, plain: TestNode, receiver: string): Promise<Row[]> {
  const rules = Array.from({ length: LIST_RULES - 1 }, (_, n) => ({
    from: "any",
    to: `dns:n${n}.test`,
    port: ACCEPTING_PORT,
  }))
  await clientOf(node).applyFile({ networks: { listed: { subnet: "10.65.0.0/16", rules } } })
  node.ovl(`rule add listed --from listed --to dns:api.test --port ${ACCEPTING_PORT}`)
  node.ovl("network update listed --closed-egress")
  node.ovl("run -d --network listed --name listed")
  const path = { sender: workloadNamespace(node, "listed"), receiver, to: OUTSIDE, port: ACCEPTING_PORT }
  lookUp(path.sender, "api.test")
  const reference = { ...path, sender: namespaceOf([plain, "open"]) }
  return comparePaths(`to the outside with ${LIST_RULES} rules by name`, path, REFERENCE, reference)
}

/** Returns the time of one lookup in milliseconds. */
function lookUp(sender: string, name: string): number {
  const { answer, ms } = exchangeDatagram({ sender, to: GATEWAY, port: 53 }, question(name))
  if (!answer[ANSWER_COUNT_AT]) throw new Error(`the answer for ${name} has no address`)
  return ms
}

/** Starts the other workloads and has them learn their addresses. Returns the daemon's memory after and before that learning. */
async function fill(node: TestNode): Promise<Omit<Row, "what">> {
  const client = clientOf(node)
  const names = Array.from({ length: OTHERS }, (_, n) => `w${n}`)
  const memory = () => mebibytesOf(node.daemon!.pid!, "RssAnon")
  await inParallel(
    names.map((name) => () => client.run({ networks: ["shut"], name, detach: true })),
    16,
  )
  const reference = { name: "before the lookups", value: memory() }
  for (const name of names) for (const pool of POOLS) lookUp(workloadNamespace(node, name), pool)
  return { unit: "MiB", ovl: memory(), reference }
}

function learntOn({ machine }: TestNode): number {
  // A dump can miss elements while the kernel resizes the set.
  return new Set([1, 2].flatMap(() => NetfilterSocket.use(machine.netns, installedKeys))).size
}

function attachOn(node: TestNode): () => Promise<number> {
  const client = clientOf(node)
  return async () => {
    const ms = await timed(() => client.run({ networks: ["shut"], name: "new", detach: true }))
    await client.removeWorkload("new", { force: true })
    return ms
  }
}

export const egress: Benchmark = {
  name: "egress",
  summary:
    "connections and lookups with closed egress and beside it, also with 1,000 workloads that have learnt 100 addresses each",
  run,
}
