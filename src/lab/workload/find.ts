import { OvlError } from "../../base/errors.ts"
import type { WorkloadName } from "../../model/workloads/workload-name.ts"
import { listedWorkloads } from "../cluster/observe.ts"
import type { LabPaths } from "../paths.ts"

/** Finds a workload by name: in the lab's file, or else among the workloads that were started by hand. */
export async function findWorkload(
  paths: LabPaths,
  name: string,
): Promise<(WorkloadName & { host: string }) | undefined> {
  const inFile = paths.loadTopology()?.workloads.find((each) => each.name === name)
  if (inFile) return inFile
  const found = (await listedWorkloads(paths)).filter((each) => each.name === name)
  if (found.length < 2) return found[0] && { ...found[0], host: found[0].node }
  throw new OvlError(
    "lab_ambiguous",
    `several nodes have a workload ${name}: ${found.map(({ node }) => node).join(", ")}`,
    {
      hint: `name the node: \`ovl lab exec --name ${paths.lab} ${found[0]!.node} -- ovl exec ${name} CMD\``,
    },
  )
}
