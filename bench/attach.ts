/** Attaching one endpoint through the API until it is `up`, beside a script of `ip` commands that creates the same objects. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { Client } from "../src/client/client.ts"
import { type TestCluster, withCluster } from "../test/support/cluster.ts"
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { ATTACH_SCRIPT, buildEgress, buildNetwork } from "./hand-built.ts"
import { clientOf } from "./nodes.ts"
import { profileAttach } from "./attach-profile.ts"
import { type Pair, pairedRow } from "./rows.ts"
import { Shell } from "./shell.ts"
import { timed } from "../test/support/statistics.ts"
import { versioned } from "./versions.ts"

const ROUNDS = 50
const WARM_UP_ROUNDS = 10

async function run(context: Context): Promise<Row[]> {
  return withCluster({ nodes: ["ovl"] }, async (cluster) => {
    const node = cluster.node("ovl")
    const client = clientOf(node)
    await client.create("networks", { name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
    // Keeps the network and the egress bridge, on both sides.
    await client.run({ networks: ["red"], name: "keeper", detach: true })
    const byHand = await scripted(cluster)
    try {
      const pairs = await measure(client, byHand)
      if (context.profile) await profileAttach(node, client, context.say)
      const script = `a shell script with ${versioned("iproute2", ["ip", "-V"])}`
      return [pairedRow("one attach through the API, new namespace included", "ms", script, pairs)]
    } finally {
      await byHand.close()
    }
  })
}

interface Scripted {
  attach: (round: number) => Promise<void>
  detach: (round: number) => Promise<void>
  close: () => Promise<void>
}

/** An equal machine on which the script runs. */
async function scripted(cluster: TestCluster): Promise<Scripted> {
  const node = await cluster.addNode("hand")
  buildNetwork(node, [])
  buildEgress(node)
  const path = join(cluster.scratch, "attach.sh")
  writeFileSync(path, ATTACH_SCRIPT)
  const shell = new Shell(node.machine)
  const number = (round: number) => 10 + (round % 200)
  return {
    attach: (round) => {
      const last = number(round).toString(16).padStart(2, "0")
      return shell.run(`sh ${path} w${round} ${number(round)} 02:42:0a:41:0a:${last} 02:42:ac:12:00:${last}`)
    },
    detach: (round) =>
      shell.run(`ip -n hand link del veth${number(round)}; ip link del gwport${number(round)}; ip netns del w${round}`),
    close: () => shell.close(),
  }
}

async function measure(client: Client, byHand: Scripted): Promise<Pair[]> {
  const pairs: Pair[] = []
  for (let round = 0; round < WARM_UP_ROUNDS + ROUNDS; round++) {
    const name = `w${round}`
    const ovl = await timed(() => client.run({ networks: ["red"], name, detach: true }))
    const { state } = await client.get("endpoints", name)
    if (state !== "up") throw new Error(`endpoint ${name} is ${state}`)
    await client.removeWorkload(name, { force: true })
    const script = await timed(() => byHand.attach(round))
    await byHand.detach(round)
    if (round >= WARM_UP_ROUNDS) pairs.push([ovl, script])
  }
  return pairs
}

export const attach: Benchmark = {
  name: "attach",
  summary: "one endpoint through the API, beside a script of ip commands",
  run,
}
