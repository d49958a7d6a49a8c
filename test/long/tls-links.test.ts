/** TLS links under load, beside Raft in the same daemons. */
import { expect, test } from "bun:test"
import { join } from "node:path"
import type { TestNode } from "../support/cluster.ts"
import type { CommandResult } from "../support/host.ts"
import { linkBytes, putBehindFirewall } from "../support/links.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { leaderOf, raftOf, startServers, succeeds } from "../support/servers.ts"
import { addressOf, pings } from "../support/tunnel.ts"
import { pace, until } from "../support/wait.ts"

const WAIT_MS = 60_000
/** Many election timeouts. */
const SECONDS = 10
const FLOOD_PROGRAM = join(import.meta.dir, "../support/flood-program.ts")

const inWorkload = (node: TestNode, command: string) => node.machine.start(`ip netns exec ovl-${node.name} ${command}`)

async function tcp(from: TestNode, to: TestNode, at: number): Promise<CommandResult> {
  const iperf = `iperf3 --forceflush --port ${5_201 + at}`
  await inWorkload(to, `${iperf} --server --one-off`).waitForOutput("Server listening")
  return inWorkload(from, `${iperf} --client ${addressOf(from, to.name)} --parallel 4 --time ${SECONDS}`).ended
}

const udp = (bytes: number) => (from: TestNode, to: TestNode) =>
  inWorkload(from, `${process.execPath} ${FLOOD_PROGRAM} ${addressOf(from, to.name)} ${bytes} ${SECONDS}`).ended

describeUnless(NOT_ROOT, notInstalled("iperf3"))("TLS links", () => {
  test("bulk transfers and floods to and from the leader cause no election", async () => {
    const cluster = await startServers(["s1", "s2", "s3"], ["a", "b"])
    try {
      const servers = cluster.nodes.slice(0, 3)
      const offices = cluster.nodes.slice(3)
      const leader = await leaderOf(servers)
      for (const node of offices) {
        await putBehindFirewall(cluster, node)
        await node.launch(["join", leader.address, "--token", leader.ovl("token create")])
      }
      leader.ovl("network create red")
      for (const node of [leader, ...offices]) node.ovl(`run -d --network red --name ${node.name}`)
      for (const node of offices)
        await until(() => pings(node, node.name, leader.name, { waitSeconds: 1 }), `${node.name} has a path`, WAIT_MS)
      const terms = () => servers.map((server) => raftOf(server).term)
      const before = terms()
      const [a, b] = offices as [TestNode, TestNode]
      for (const transfer of [tcp, udp(1_200), udp(16)]) {
        const carried = await linkBytes(leader)
        const transfers = [transfer(a, leader, 0), transfer(leader, b, 1)]
        let isRunning = true
        const ended = Promise.all(transfers).finally(() => (isRunning = false))
        for (; isRunning; await pace(500)) await succeeds(leader, `kv put load ${Date.now()}`)
        expect(await ended).toMatchObject([{ status: 0 }, { status: 0 }])
        const { sent, received } = await linkBytes(leader)
        expect(Math.min(sent - carried.sent, received - carried.received)).toBeGreaterThan(1e6)
        expect(terms()).toEqual(before)
      }
    } finally {
      await cluster.close()
    }
  }, 300_000)
})
