/** A LAN with a NAS that runs no ovl, for the tests of routes by a node. */
import type { RouteView } from "../../src/model/routing/route.ts"
import type { TestCluster, TestNode } from "./cluster.ts"
import { TestHost } from "./host.ts"
import { type Client, serveIn } from "./service-ports.ts"

export const LAN = "192.168.7.0/24"
export const LAN6 = "fd00:7::/64"
export const NAS = "192.168.7.9"
export const NAS6 = "fd00:7::9"

/** The NAS is the LAN's switch too. It has no route beyond the LAN. */
export async function startLan(): Promise<TestHost> {
  const nas = await TestHost.start("nas")
  nas.sh(`set -e; ip link add lan type bridge mcast_snooping 0; ip link set lan address 02:00:00:00:07:09 up
    ip addr add ${NAS}/24 dev lan; ip addr add ${NAS6}/64 dev lan nodad`)
  await serveIn({ machine: nas } as TestNode, "/proc/1/ns/net", "nas")
  return nas
}

/** The node's addresses on the LAN end as that on the underlay. */
export function lanAddressOf({ address }: TestNode, family: 4 | 6 = 4): string {
  return (family === 4 ? "192.168.7." : "fd00:7::") + address.split(".")[3]
}

/** Gives the node the interface `lan`. The switch's port has the node's name. */
export function plugIntoLan(nas: TestHost, node: TestNode): void {
  nas.connect(node.name, node.machine, "lan")
  nas.run(`ip link set ${node.name} master lan`)
  node.machine.sh(`ip addr add ${lanAddressOf(node)}/24 dev lan; ip addr add ${lanAddressOf(node, 6)}/64 dev lan nodad`)
}

export function inside(node: TestNode, workload: string): Client {
  return { machine: node.machine, netns: `/run/netns/ovl-${workload}` }
}

export function routesOf(node: TestNode): RouteView[] {
  return node.get<RouteView[]>("routes")
}

export function removeRoutes(node: TestNode): void {
  for (const { id } of routesOf(node)) node.ovl(`route rm ${id}`)
}

/** Lists the router namespaces on the node. */
export function routerNamespacesOn({ machine }: TestNode): string[] {
  return machine.run("ip netns ls").match(/ovl_route-\S+/g) ?? []
}

/** Cuts the node off the underlay, or connects it again. */
export function setUnderlay({ underlay }: TestCluster, { address }: TestNode, state: "up" | "down"): void {
  underlay.run(`ip link set p${address.split(".")[3]} ${state === "up" ? "master sw0" : "nomaster"}`)
}

/** The exit status and the error's code. */
export function refusal(node: TestNode, line: string): string {
  const { status, stderr } = node.try(`${line} --json`)
  return `${status} ${status === 0 ? "" : (JSON.parse(stderr) as { error: { code: string } }).error.code}`
}
