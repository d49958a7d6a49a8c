/**
 * TCP from a workload to the outside by another node: through a route's router, and through a router built by hand. And
 * the takeover of a router.
 */
import { macOfAddress } from "../src/model/addresses/mac.ts"
import { OUTSIDE, type TestCluster, type TestNode, withCluster } from "../test/support/cluster.ts"
import { setUnderlay } from "../test/support/router-namespaces.ts"
import { until } from "../test/support/wait.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { addWorkload, buildEgress, buildNetwork } from "./hand-built.ts"
import { IPERF_PORT, inPairs, type Path, throughputRow } from "./iperf.ts"

const SENDER_IP = "10.65.10.11"
const ROUTER_IP = "10.65.10.12"

const TAKEOVERS = 3
const TAKEOVER_LIMIT_MS = 60_000

async function run(): Promise<Row[]> {
  const rows = await throughput()
  const times: number[] = []
  while (times.length < TAKEOVERS) times.push(await takeoverMs())
  const what = `the node of a route is cut off, until a ping passes the one that stands by, slowest of ${TAKEOVERS}`
  return [...rows, { what, unit: "s", ovl: Math.max(...times) / 1_000 }]
}

function takeoverMs(): Promise<number> {
  return withCluster({ nodes: ["ovl-1", "ovl-2", "ovl-3"] }, async (cluster) => {
    const { sender } = ovlPath(cluster, "--node ovl-2 --node ovl-3")
    const passes = () => sender.try(`ip netns exec ovl-sender ping -c1 -W0.1 ${OUTSIDE}`).status === 0
    await until(passes, "the route carries")
    const start = performance.now()
    setUnderlay(cluster, cluster.node("ovl-2"), "down")
    if (passes()) throw new Error("the route was not by the first node")
    await until(passes, "the second node carries", TAKEOVER_LIMIT_MS)
    return performance.now() - start
  })
}

function throughput(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async (cluster) => {
    const receiver = cluster.outside.start(`iperf3 --server --forceflush --bind ${OUTSIDE} --port ${IPERF_PORT}`)
    await receiver.waitForOutput("Server listening")
    const pairs = await inPairs(ovlPath(cluster, "--node ovl-2"), await handBuiltPath(cluster))
    return [throughputRow("TCP through a route by a node", "a router built by hand", pairs)]
  })
}

/** The network is internal, so the sender has no other way out. */
function ovlPath(cluster: TestCluster, nodes: string): Path {
  const node = cluster.node("ovl-1")
  node.ovl("network create red --subnet 10.65.10.0/24 --internal")
  node.ovl(`run -d --network red --name sender --ip ${SENDER_IP}`)
  node.ovl(`route add red --to ${OUTSIDE} ${nodes}`)
  return { sender: node.machine, netns: "ovl-sender", to: OUTSIDE, port: IPERF_PORT }
}

/**
 * Two more hosts. As with ovl, the router is a namespace behind an egress bridge, and both it and its host masquerade.
 */
async function handBuiltPath(cluster: TestCluster): Promise<Path> {
  const sender = await cluster.addNode("hand-1")
  const router = await cluster.addNode("hand-2")
  join(sender, "sender", SENDER_IP, { ip: ROUTER_IP, vtep: router.address })
  join(router, "router", ROUTER_IP, { ip: SENDER_IP, vtep: sender.address })
  buildEgress(router)
  const masquerade = (match: string) =>
    `nft 'table ip hand { chain out { type nat hook postrouting priority 100; ${match} masquerade; }; }'`
  router.machine.sh(`set -e
ip link add gwport up master gw type veth peer name eth1 netns router
ip -n router addr add 172.18.0.2/16 dev eth1; ip -n router link set eth1 up; ip -n router route add default via 172.18.0.1
ip netns exec router sysctl -qw net.ipv4.ip_forward=1
ip netns exec router ${masquerade("oifname eth1")}
${masquerade("ip saddr 172.18.0.0/16")}`)
  sender.machine.run(`ip -n sender route add ${OUTSIDE} via ${ROUTER_IP}`)
  return { sender: sender.machine, netns: "sender", to: OUTSIDE, port: IPERF_PORT }
}

function join(node: TestNode, name: string, ip: string, peer: { ip: string; vtep: string }): void {
  const macOf = (address: string) => macOfAddress(address)
  buildNetwork(node, [{ ...peer, mac: macOf(peer.ip) }])
  addWorkload(node, name, { ip, mac: macOf(ip) })
}

export const routes: Benchmark = {
  name: "routes",
  summary: "TCP through a route by a node, beside a router built by hand, and its takeover",
  run,
}
