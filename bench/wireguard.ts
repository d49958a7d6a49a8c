/** A WireGuard client of a network beside a bare tunnel between the same two hosts. */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { addressOf } from "../test/support/tunnel.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { IPERF_PORT, inPairs, type Path, startReceiver, throughputRow } from "./iperf.ts"
import { bareAddress, bareTunnelName, buildBareTunnel } from "./secure.ts"
import { currentProgram } from "./versions.ts"

async function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1"] }, async (cluster) => {
    const node = cluster.nodes[0] as TestNode
    const laptop = await cluster.addNode("laptop")
    // The file of an internal network has no line DNS, for which wg-quick would need resolvconf.
    node.ovl("network create red --internal")
    node.ovl("run -d --network red --name receiver")
    const input = node.ovl("attach --network red --wireguard laptop")
    // wg-quick puts its own folder first on the PATH, and would start the wireguard-go that is installed there.
    const env = { WG_QUICK_USERSPACE_IMPLEMENTATION: currentProgram("wireguard-go") }
    laptop.machine.sh("umask 077; cat > /run/red.conf; setsid -w wg-quick up /run/red.conf &> /dev/null", {
      input,
      env,
    })
    const inKernel = laptop.machine.run("ip link show type wireguard") !== ""
    buildBareTunnel([laptop, node], inKernel)
    await startReceiver(node.machine, "ovl-receiver").waitForOutput("Server listening")
    await node.machine.start(`iperf3 --server --forceflush --port ${IPERF_PORT}`).waitForOutput("Server listening")
    const from = { sender: laptop.machine, netns: null, port: IPERF_PORT }
    const member: Path = { ...from, to: addressOf(node, "receiver") }
    const pairs = await inPairs(member, { ...from, to: bareAddress(1) })
    return [throughputRow("TCP from a WireGuard client to a workload of its node", bareTunnelName(inKernel), pairs)]
  })
}

export const wireguard: Benchmark = { name: "wireguard", summary: "a WireGuard client beside a bare tunnel", run }
