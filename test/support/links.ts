/** Hosts whose router passes no UDP, and the counters of their TLS links. */
import type { TestCluster, TestNode } from "./cluster.ts"
import { http } from "./servers.ts"
import { putBehindNat } from "./tunnel.ts"

/** Moves the node behind a router that passes UDP only to these addresses. */
export async function putBehindFirewall(cluster: TestCluster, node: TestNode, udpTo: string[] = []): Promise<void> {
  const router = await putBehindNat(cluster, node)
  for (const address of udpTo) router.run(`iptables -A FORWARD -i lan -p udp -d ${address} -j ACCEPT`)
  router.run("iptables -A FORWARD -i lan -p udp -j DROP")
}

/** Bytes that the node has sent and received over TLS links. */
export async function linkBytes(node: TestNode): Promise<{ sent: number; received: number }> {
  const metrics = (await http(node, "GET", "/metrics")) ?? ""
  const count = (direction: string) => {
    const value = metrics.match(new RegExp(`^ovl_tunnel_link_${direction}_bytes_total (\\S+)`, "m"))?.[1]
    if (value === undefined) throw new Error(`${node.name} has no metrics of TLS links`)
    return Number(value)
  }
  return { sent: count("sent"), received: count("received") }
}
