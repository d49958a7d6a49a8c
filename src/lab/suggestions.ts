/** Suggests commands to try in a running lab. Pure. */
import { commandIn } from "../model/tenants/tenant.ts"
import { ownName } from "./tenants.ts"
import type { LabWorkload, Topology } from "./topology.ts"

/** The kv-prefix of the lab that shows the records which Docker's own overlay driver would keep in the store. */
const DOCKER_KV_PREFIX = "swarm"

/** Returns commands to try in the lab. They name the lab, so that they also work while other labs run. */
export function suggestedCommands(topology: Topology, isOfUser = false): string[] {
  const { hosts, sites, workloads, kvPrefix } = topology
  const name = ` --name ${topology.name}`
  const inside = (host: string, command: string) => `ovl lab exec${name} ${host} -- ${command}`
  const lines = [`ovl lab verify${name}`]
  const [source, target] = pairOf(topology) ?? []
  if (source && target) {
    // The ping prefers the address, because a name is resolved only on a shared network with a gateway.
    lines.push(inside(source.name, `ping -c1 ${target.address ?? ownName(target)}`))
    lines.push(inside(source.host, commandIn(source.tenant, `trace ${ownName(source)} ${ownName(target)}`)))
  }
  const router = workloads.find((each) => each.router)
  if (router) lines.push(inside(router.name, routingCommand(router)))
  const host = source?.host ?? hosts[0]!.name
  if (kvPrefix === DOCKER_KV_PREFIX)
    lines.push(inside(host, `curl -s 'localhost:8500/v1/kv/${kvPrefix}/docker/network/v1.0/overlay/network/?recurse'`))
  if (topology.services) lines.push(inside(host, "ovl service ls"))
  if (topology.rules) lines.push(inside(host, "ovl rule ls"))
  // tcpdump changes its user, which it cannot do in a lab without root.
  if (isOfUser) lines.push(inside(host, `ovl capture ${host} --outer`))
  else if (sites) lines.push(inside(sites[0]!.name, "tcpdump -ni eth0"))
  else if (!router && source?.host !== target?.host) lines.push(inside(host, "tcpdump -ni eth0 udp port 4789"))
  return [...lines, `ovl lab down${name}`]
}

/**
 * Picks two workloads that should reach each other: from an expectation, or else from one network, if possible on two
 * nodes.
 */
function pairOf({ workloads, expect }: Topology): LabWorkload[] | undefined {
  const named = (name: string) => workloads.filter((each) => each.name === name)
  const expected = expect.map((each) =>
    each.kind === "reach" && each.holds ? [each.from, each.to].flatMap(named) : [],
  )
  const neighbours = workloads.flatMap((a) =>
    workloads.filter((b) => b !== a && b.networks[0] === a.networks[0]).map((b) => [a, b]),
  )
  return expected.find((pair) => pair.length === 2) ?? neighbours.find(([a, b]) => a!.host !== b!.host) ?? neighbours[0]
}

function routingCommand({ command, image = "" }: LabWorkload): string {
  const text = [image, ...command].join(" ")
  if (/\bbird\b/.test(text)) return "birdc show route"
  return /frr/.test(text) ? "vtysh -c 'show ip route'" : "ip route"
}
