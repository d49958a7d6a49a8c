/** Docker cannot start a container whose network overlaps docker_gwbridge, and its error names neither of them. */
import { parseSubnet, subnetsOverlap } from "../../../model/addresses/ip.ts"
import type { NetworkRecord } from "../../../model/network.ts"
import type { Problem } from "../../../model/node.ts"
import type { HostFacts } from "../../../model/observed.ts"

const BRIDGE = "docker_gwbridge"

export function gwbridgeOverlaps(networks: Iterable<NetworkRecord>, { routes }: HostFacts): Problem[] {
  const route = routes.find(({ device, via, dst }) => device === BRIDGE && via === null && dst.includes("/"))
  if (!route) return []
  const overlaps = ({ subnet }: { subnet: string }) => subnetsOverlap(parseSubnet(subnet), parseSubnet(route.dst))
  return [...networks]
    .filter(({ internal, subnets }) => !internal && subnets.some(overlaps))
    .map(({ name }) => ({
      code: "docker_gwbridge_overlap",
      message: `network ${name} overlaps ${BRIDGE} (${route.dst}): Docker's containers on this host cannot use it`,
      hint: `create ${name} again with another --subnet`,
      level: "warning",
    }))
}
