/** TCP between two hosts on closed networks, and an attach there. SCALE=10 multiplies the rules and members. */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { inParallel } from "../test/support/in-parallel.ts"
import { timed } from "../test/support/statistics.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { ACCEPTING_PORT, type ConnectionPath } from "./connections.ts"
import { grouped } from "./figures.ts"
import { clientOf, workloadNamespace } from "./nodes.ts"
import { pairedRow } from "./rows.ts"
import { comparePaths, withHeadline } from "./services.ts"
import { inTurn } from "./turns.ts"

const SCALE = Number(process.env.SCALE ?? 1)
const RULES = 200 * SCALE
const MEMBERS = 1_000 * SCALE
/** Below the limit of a bridge. */
const MEMBERS_PER_NODE = 1_000
const SERVER = "10.65.0.9"
const ATTACH_ROUNDS = { rounds: 101, warmUp: 10 }
const FIRST_ATTACH_ROUNDS = { rounds: 11, warmUp: 2 }
const RULES_PER_FILE = 200

function run(): Promise<Row[]> {
  const holders = Array.from({ length: Math.ceil(MEMBERS / MEMBERS_PER_NODE) }, (_, at) => `members-${at}`)
  return withCluster({ nodes: ["ovl-1", "ovl-2", ...holders] }, async ({ nodes }) => {
    const open = await pathOn(nodes, "open", 0)
    const one = await pathOn(nodes, "one", 1)
    const many = await pathOn(nodes, "many", RULES)
    await addMembers(nodes.slice(2))
    // An attach to either network waits for the same nodes.
    for (const node of nodes.slice(2)) node.ovl(`run -d --network one --name on-${node.name}`)
    const large = `with ${grouped(RULES)} rules and ${grouped(MEMBERS)} workloads`
    const attaches = await inTurn(ATTACH_ROUNDS, attachTo(nodes[0]!, "many"), attachTo(nodes[0]!, "one"))
    const firstAttaches = await inTurn(
      FIRST_ATTACH_ROUNDS,
      await firstAttachTo(nodes[0]!, 2_000),
      await firstAttachTo(nodes[0]!, 200),
    )
    return [
      ...withHeadline(await comparePaths("on a closed network with one rule", one, "an open network", open)),
      ...(await comparePaths(large, many, "one rule", one)),
      pairedRow(`one attach ${large}`, "ms", "one rule", attaches),
      pairedRow("a node's first attach with 2,000 rules", "ms", "200 rules", firstAttaches),
    ]
  })
}

/** A network with a client on one node and a server on the other. Without rules it is open. */
async function pathOn([first, second]: TestNode[], network: string, rules: number): Promise<ConnectionPath> {
  const client = clientOf(first!)
  const subnets = [{ subnet: "10.65.0.0/16" }]
  await client.create("networks", { name: network, subnets, internal: true, closed: rules > 0 })
  const sender = `${network}-client`
  const receiver = `${network}-server`
  first!.ovl(`run -d --network ${network} --name ${sender} --label group=0`)
  second!.ovl(`run -d --network ${network} --name ${receiver} --ip ${SERVER}`)
  // All have the same port, so none is skipped without a lookup.
  const add = (at: number) => () =>
    client.create("rules", {
      network,
      from: `label:group=${at}`,
      to: at === 0 ? receiver : `m${at}`,
      ports: [ACCEPTING_PORT],
    })
  await inParallel(
    Array.from({ length: rules }, (_, at) => add(at)),
    8,
  )
  const from = workloadNamespace(first!, sender)
  const into = workloadNamespace(second!, receiver)
  return { sender: from, receiver: into, to: SERVER, port: ACCEPTING_PORT }
}

/** Each is in the set of a rule. */
function addMembers(holders: readonly TestNode[]): Promise<void> {
  const clients = holders.map(clientOf)
  const add = (at: number) => () => {
    const spec = { networks: ["many"], name: `m${at}`, labels: { group: `${at % RULES}` }, detach: true }
    return clients[Math.floor(at / MEMBERS_PER_NODE)]!.run(spec)
  }
  return inParallel(
    Array.from({ length: MEMBERS }, (_, at) => add(at)),
    16,
  )
}

/** The new member is in the set of a rule. */
function attachTo(node: TestNode, network: string): () => Promise<number> {
  const client = clientOf(node)
  return async () => {
    const ms = await timed(() => client.run({ networks: [network], name: "new", labels: { group: "0" }, detach: true }))
    await client.removeWorkload("new", { force: true })
    // Returns when every node has ended the removal.
    await client.create("rules", { network, from: "label:group=0", to: `${network}-server`, ports: [ACCEPTING_PORT] })
    return ms
  }
}

/** To a new network whose rules have two selectors each. The node has no other member, so it writes all of them. */
async function firstAttachTo(node: TestNode, count: number): Promise<() => Promise<number>> {
  const client = clientOf(node)
  const network = `first-${count}`
  for (let first = 0; first < count; first += RULES_PER_FILE) {
    const rules = Array.from({ length: RULES_PER_FILE }, (_, at) => ({
      from: `a${first + at}`,
      to: `b${first + at}`,
      port: 80,
    }))
    await client.applyFile({ networks: { [network]: { internal: true, closed: true, rules } } })
  }
  return async () => {
    const ms = await timed(() => client.run({ networks: [network], name: "first", detach: true }))
    await client.removeWorkload("first", { force: true })
    return ms
  }
}

export const rules: Benchmark = {
  name: "rules",
  summary:
    "TCP with one rule, beside an open network; TCP and an attach with 200 rules and 1,000 members; a first attach",
  run,
}
