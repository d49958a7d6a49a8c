/** Finds what a running lab holds of the addresses, MACs, ports and subnets of new workloads and networks. Pure. */
import { messageOf, OvlError } from "../../base/errors.ts"
import { validateSubnets } from "../../model/addresses/network-subnets.ts"
import type { NetworkSpec } from "../../model/network.ts"
import { checkEgressClash } from "../../model/network-fit.ts"
import { networkSettings } from "../../model/network-settings.ts"
import { mappingsOverlap, parsePortMapping, type PortMapping } from "../../model/port-mapping.ts"
import type { WorkloadName } from "../../model/workload-name.ts"
import { interfacesOf, type LabWorkload } from "../topology.ts"

export interface ObservedEndpoint extends WorkloadName {
  network: string
  node: string
  addresses?: readonly string[]
  mac?: string
  ports?: readonly PortMapping[]
  /** That of its node's egress bridge, if it has an interface there. */
  egressSubnet?: string | null
}

/** Errors: address_taken, mac_taken, port_taken (conflict). */
export function refuseConflicts(lab: string, runs: readonly LabWorkload[], foreign: readonly ObservedEndpoint[]): void {
  for (const workload of runs)
    for (const endpoint of foreign) {
      const conflict = conflictOf(workload, endpoint)
      if (conflict === null) continue
      const owner = `${endpoint.name} on ${endpoint.node}, which is not in the file`
      throw new OvlError(conflict.code, `lab ${lab}: workload ${workload.name}: ${conflict.what} is used by ${owner}`, {
        hint: `choose another in the file, or remove ${endpoint.name} there`,
      })
    }
}

/** Errors: subnet_overlap (conflict). */
export function refuseEgressClash(lab: string, spec: NetworkSpec, endpoints: readonly ObservedEndpoint[]): void {
  const subnets = validateSubnets(spec)
  if (!subnets) return
  const settings = networkSettings(spec, subnets)
  const nodes = endpoints.map(({ node, egressSubnet }) => ({ name: node, state: "member" as const, egressSubnet }))
  try {
    checkEgressClash(settings, settings.subnets, nodes)
  } catch (error) {
    throw new OvlError("subnet_overlap", `lab ${lab}: network ${spec.name}: ${messageOf(error)}`, {
      hint: `choose another subnet, add \`internal: true\`, or run \`ovl lab down --name ${lab}\` first`,
    })
  }
}

function conflictOf(workload: LabWorkload, { network, node, addresses = [], mac, ports = [] }: ObservedEndpoint) {
  const isPublished = (text: string) => ports.some((each) => mappingsOverlap(each, parsePortMapping(text)))
  const port = node === workload.host && workload.publish.find(isPublished)
  if (port) return { code: "port_taken", what: `the port of ${port}` } as const
  const own = interfacesOf(workload).find((each) => each.network === network)
  if (!own) return null
  const address = addresses.find((each) => each === own.address || each === own.address6)
  if (address) return { code: "address_taken", what: `the address ${address}` } as const
  return own.mac === mac ? ({ code: "mac_taken", what: `the MAC ${mac}` } as const) : null
}
