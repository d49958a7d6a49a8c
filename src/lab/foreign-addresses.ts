/** Finds the addresses in a running lab that its file does not fix: of workloads created by hand, and on further networks. */
import { readCurrentState } from "./current-state.ts"
import type { ForeignAddress } from "./file/resolve-workloads.ts"
import { LabPaths } from "./paths.ts"

/** Empty if the lab is not up or none of its servers answers. Needs root. */
export async function foreignAddresses(lab: string): Promise<ForeignAddress[]> {
  const paths = new LabPaths(lab)
  if (paths.loadState() === null) return []
  const { saved, cluster } = await readCurrentState(paths)
  // The endpoint on the first network has the name of its workload.
  const own = (saved?.workloads ?? []).map(({ name }) => name)
  return cluster.endpoints
    .filter(({ name }) => !own.includes(name))
    .flatMap(({ name, network, addresses = [] }) => addresses.map((address) => ({ network, address, owner: name })))
}
