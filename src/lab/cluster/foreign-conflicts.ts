/** Finds what endpoints that were created by hand hold of the addresses, MACs and ports of new workloads. Pure. */
import { OvlError } from "../../base/errors.ts"
import { mappingsOverlap, parsePortMapping, type PortMapping } from "../../model/port-mapping.ts"
import type { WorkloadName } from "../../model/workload-name.ts"
import { interfacesOf, type LabWorkload } from "../topology.ts"

export interface ObservedEndpoint extends WorkloadName {
  network: string
  node: string
  addresses?: readonly string[]
  mac?: string
  ports?: readonly PortMapping[]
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
