/**
 * Problems of a network that do not prevent its creation. `ovl network create` shows them at once, `ovl doctor` when it looks
 * for the cause of a fault.
 */
import { parseIp, parseSubnet, subnetContains } from "./addresses/ip.ts"
import type { Catalog } from "./catalog.ts"
import type { NetworkRecord } from "./network.ts"
import type { NodeRecord, Problem } from "./node.ts"

/** Maximum number of nodes named in a message. */
const NAMED_MAX = 3

export function networkProblems(catalog: Pick<Catalog, "nodes">, network: NetworkRecord): Problem[] {
  const members = [...catalog.nodes.values()].filter(({ state }) => state === "member")
  return [...hostsInSubnet(members, network), ...vniInUse(members, network)]
}

/** Workloads reach the addresses of their network's subnet through the overlay only, never through egress. */
function hostsInSubnet(members: readonly NodeRecord[], { name, subnets, internal }: NetworkRecord): Problem[] {
  if (internal) return []
  return subnets.flatMap(({ subnet: text }): Problem[] => {
    const subnet = parseSubnet(text)
    const inside = members.filter(({ address }) => {
      const ip = parseIp(address)
      return ip !== null && subnetContains(subnet, ip)
    })
    if (inside.length === 0) return []
    const hosts = formatList(inside.map((node) => `${node.name} (${node.address})`))
    return [
      {
        code: "subnet_of_hosts",
        message: `network ${name}: subnet ${text} contains the addresses of ${hosts}: its workloads cannot reach them`,
        hint: "create the network again with another --subnet, unless that is intended",
        level: "warning",
      },
    ]
  })
}

function vniInUse(members: readonly NodeRecord[], { name, vni }: NetworkRecord): Problem[] {
  const nodes = members.filter(({ usedVnis }) => usedVnis?.includes(vni))
  if (nodes.length === 0) return []
  return [
    {
      code: "vni_used_on_node",
      message: `network ${name}: another program uses VNI ${vni} on ${formatList(nodes.map((node) => node.name))}`,
      hint: "create the network again without --vni, or it cannot be used there",
      level: "warning",
    },
  ]
}

function formatList(names: readonly string[]): string {
  const others = names.length - NAMED_MAX
  return others > 0 ? `${names.slice(0, NAMED_MAX).join(", ")} and ${others} more` : names.join(", ")
}
