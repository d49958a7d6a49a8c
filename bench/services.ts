/** TCP between two hosts through the address of a service. One thread holds both ends, so the time is the kernels'. */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { inParallel } from "../test/support/in-parallel.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { ACCEPTING_PORT, type ConnectionPath, connectionRate, OpenConnection } from "./connections.ts"
import { grouped } from "./figures.ts"
import { clientOf, workloadNamespace } from "./nodes.ts"
import { headline, pairedRow } from "./rows.ts"
import { inTurn } from "./turns.ts"

const SERVICES = 1_000
const MEMBER = "10.65.0.9"
const OTHER = "10.65.0.10"
const ROUNDS = { rounds: 1_001, warmUp: 50 }
/** Few, so that most rounds are not interrupted. */
const REPEATS = 10
const BULK = new Uint8Array(60_000)
const BYTE = new Uint8Array(1)

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async ({ nodes }) => {
    const direct = await pathOn(nodes, "plain", 0)
    const one = await pathOn(nodes, "one", 1)
    const many = await pathOn(nodes, "many", SERVICES)
    nodes[1]!.ovl(`run -d --network one --name other --ip ${OTHER}`)
    const beside = { ...one, receiver: workloadNamespace(nodes[1]!, "other"), to: OTHER }
    return [
      ...(await comparePaths(
        "past a service, to another workload of its network",
        beside,
        "a network without services",
        direct,
      )),
      ...withHeadline(await comparePaths("through a service's address", one, "a network without services", direct)),
      ...(await comparePaths("to a member through its service", one, "the member's own address", {
        ...one,
        to: MEMBER,
      })),
      ...(await comparePaths(`through one of ${grouped(SERVICES)} services`, many, "the only service", one)),
    ]
  })
}

/** A network with a client on one node, and on the other the member of all services. */
async function pathOn([first, second]: TestNode[], network: string, services: number): Promise<ConnectionPath> {
  const client = clientOf(first!)
  await client.create("networks", { name: network, subnets: [{ subnet: "10.65.0.0/16" }], internal: true })
  const sender = `${network}-client`
  const receiver = `${network}-member`
  first!.ovl(`run -d --network ${network} --name ${sender}`)
  second!.ovl(`run -d --network ${network} --name ${receiver} --ip ${MEMBER}`)
  let to = MEMBER
  const create = async (at: number) => {
    const spec = { name: `s${at}`, network, ports: [ACCEPTING_PORT], select: receiver, check: "none" }
    to = (await client.create("services", spec)).vip
  }
  await inParallel(
    Array.from({ length: services }, (_, at) => () => create(at)),
    8,
  )
  const from = workloadNamespace(first!, sender)
  const into = workloadNamespace(second!, receiver)
  return { sender: from, receiver: into, to, port: ACCEPTING_PORT }
}

/** Three rows: bulk, round trips and new connections. `name` is that of the reference. */
export async function comparePaths(
  what: string,
  path: ConnectionPath,
  name: string,
  reference: ConnectionPath,
): Promise<Row[]> {
  using ours = new OpenConnection(path)
  using theirs = new OpenConnection(reference)
  const timeOf = (work: (connection: OpenConnection) => void) =>
    inTurn(
      ROUNDS,
      () => repeated(() => work(ours)),
      () => repeated(() => work(theirs)),
    )
  const bulk = await timeOf((connection) => connection.transfer(BULK))
  const roundTrips = await timeOf((connection) => {
    connection.transfer(BYTE)
    connection.transfer(BYTE, true)
  })
  const msOf = (each: ConnectionPath) => () => (REPEATS * 1_000) / connectionRate(each, REPEATS)
  const connections = await inTurn(ROUNDS, msOf(path), msOf(reference))
  return [
    pairedRow(`${REPEATS} transfers of 60 kB ${what}`, "ms", name, bulk),
    pairedRow(`${REPEATS} round trips ${what}`, "ms", name, roundTrips),
    pairedRow(`${REPEATS} new TCP connections ${what}`, "ms", name, connections),
  ]
}

/** The rows of `comparePaths`, with that of new connections as a headline. */
export function withHeadline(rows: Row[]): Row[] {
  return rows.with(-1, headline(rows.at(-1)!))
}

/** In milliseconds. */
function repeated(work: () => void): number {
  const start = performance.now()
  for (let n = 0; n < REPEATS; n++) work()
  return performance.now() - start
}

export const services: Benchmark = {
  name: "services",
  summary: "TCP beside a service and through it, against a network without one; 1,000 services beside one",
  run,
}
