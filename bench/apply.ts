/** A large file of `ovl apply`, and one further service, in a cluster with many services beside one with none. */
import type { Client } from "../src/client/client.ts"
import { withCluster } from "../test/support/cluster.ts"
import { timed } from "../test/support/statistics.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { grouped } from "./figures.ts"
import { clientOf } from "./nodes.ts"
import { pairedRow } from "./rows.ts"
import { inTurn } from "./turns.ts"

const PER_FILE = 1_000
const PRESENT_FILES = 9

function applyServices(client: Client, name: string, count: number): Promise<unknown> {
  const services = Object.fromEntries(Array.from({ length: count }, (_, at) => [`${name}-${at}`, { port: 80 }]))
  return client.applyFile({ name, networks: { red: { services } }, prune: true })
}

function fileOn(client: Client): () => Promise<number> {
  return async () => {
    const ms = await timed(() => applyServices(client, "new", PER_FILE))
    await applyServices(client, "new", 0)
    return ms
  }
}

function serviceOn(client: Client): (round: number) => Promise<number> {
  return (round) => timed(() => client.create("services", { name: `one${round}`, network: "red", ports: [80] }))
}

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["many", "none"], start: false }, async ({ nodes }) => {
    for (const node of nodes) {
      await node.serve()
      node.ovl("network create red --subnet 10.65.0.0/16")
    }
    const [many, none] = nodes.map(clientOf) as [Client, Client]
    for (let file = 0; file < PRESENT_FILES; file++) await applyServices(many, `file${file}`, PER_FILE)
    const beside = `beside ${grouped(PRESENT_FILES * PER_FILE)}`
    const files = await inTurn({ rounds: 5, warmUp: 1 }, fileOn(many), fileOn(none))
    const single = await inTurn({ rounds: 101, warmUp: 10 }, serviceOn(many), serviceOn(none))
    return [
      pairedRow(`a file of ${grouped(PER_FILE)} services ${beside}`, "ms", "an empty cluster", files),
      pairedRow(`one service is created ${beside}`, "ms", "an empty cluster", single),
    ]
  })
}

export const apply: Benchmark = {
  name: "apply",
  summary: "a file of 1,000 services, and one more service, beside 9,000",
  run,
}
