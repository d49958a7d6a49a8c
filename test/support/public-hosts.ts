/** Hosts with public addresses, and the errors that their nodes report. */
import type { TestCluster, TestNode } from "./cluster.ts"
import { until } from "./wait.ts"

/** Gives each machine of a cluster that has not started a public address, which its node will advertise. */
export function usePublicAddresses({ nodes, outside }: TestCluster, prefix = "198.51.100."): void {
  const onLink = prefix.includes(":") ? "/64 dev eth0 nodad" : "/24 dev eth0"
  outside.run(`ip addr add ${prefix}1${onLink}`)
  for (const node of nodes) {
    node.address = prefix + node.address.split(".")[3]
    node.machine.run(`ip addr add ${node.address}${onLink}`)
  }
}

/** Like `usePublicAddresses`, but a machine has no other address, so its node takes that one without `--advertise`. */
export function useOnlyPublicAddresses(cluster: TestCluster): void {
  for (const { machine } of cluster.nodes) machine.run("ip -4 addr flush dev eth0")
  usePublicAddresses(cluster)
  for (const { machine } of cluster.nodes) machine.run("ip route replace default via 198.51.100.1")
}

/** Creates the network `red` without options, and on each node a workload with the node's name. */
export async function shareNetwork(nodes: readonly TestNode[]): Promise<void> {
  nodes[0]!.ovl("network create red")
  for (const node of nodes) {
    await node.untilHasNetwork("red")
    node.ovl(`run -d --network red --name ${node.name}`)
  }
}

/** Waits until the node is degraded by an error whose message or hint contains the text. */
export function untilDegraded(node: TestNode, text: string): Promise<void> {
  const isReported = () => {
    const { health, problems } = node.status()
    const errors = problems.filter(({ level }) => level === "error")
    return health === "degraded" && errors.some(({ message, hint }) => `${message}; ${hint}`.includes(text))
  }
  return until(isReported, () => `${node.name} reports "${text}": ${node.try("status").stdout}`, 80_000)
}
