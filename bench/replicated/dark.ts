/** Packet loss between workloads on two client nodes while all servers are down. */
import { PingStream } from "../../test/support/tunnel.ts"
import type { OvlCluster, OvlMember } from "../../test/chaos/ovl-cluster.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { faultRow, headline } from "../rows.ts"
import { SERVERS, withServers } from "./cluster.ts"

const SECONDS = 60
/** Longer than the lease of a node. */
const SHORT_SECONDS = 11
/** Pause before and after. */
const CALM_MS = 1_000

function run(context: Context): Promise<Row[]> {
  return withServers(context, { clients: 2 }, async (ovl) => {
    const seconds = context.long ? SECONDS : SHORT_SECONDS
    return [headline(await measure(ovl, seconds), "readme")]
  })
}

async function measure(ovl: OvlCluster, seconds: number): Promise<Row> {
  const [one, other] = ovl.clients as [OvlMember, OvlMember]
  await one.ovl("network", "create", "red", "--subnet", "10.65.10.0/24")
  await one.ovl("run", "-d", "--network", "red", "--name", "a")
  await other.ovl("run", "-d", "--network", "red", "--name", "b")
  const stream = new PingStream(one.node, "a", "b")
  await stream.flows()
  await Bun.sleep(CALM_MS)
  await Promise.all(ovl.members.map((member) => member.kill()))
  await Bun.sleep(seconds * 1000)
  await Promise.all(ovl.members.map((member) => member.start()))
  await ovl.settled()
  await Bun.sleep(CALM_MS)
  const lost = await stream.stop()
  const what = `pings between workloads lost while all ${SERVERS} servers are dead for ${seconds} s and come back`
  return faultRow(what, lost.length, stream.requests)
}

export const replicatedDark: Benchmark = {
  name: "replicated-dark",
  summary: "packets between workloads while all servers are dead",
  run,
}
