/**
 * Orders the starts of workloads. The lab fixes a workload's address on its first network, and the cluster chooses those
 * on further ones. So a workload joins a further network only when the fixed addresses there are in use.
 */
import type { LabWorkload } from "../topology.ts"
import type { ClusterStep } from "./steps.ts"

/** First the runs with one network, which may be parallel; the other steps must follow one by one. */
export function startSteps(workloads: readonly LabWorkload[]): ClusterStep[] {
  const single = workloads.filter(({ networks }) => networks.length === 1)
  const waiting = workloads.filter(({ networks }) => networks.length > 1)
  const multiple: LabWorkload[] = []
  const connects: ClusterStep[] = []
  const isOpen = (network: string) =>
    !waiting.some(({ networks, address, address6 }) => networks[0] === network && (address ?? address6) !== null)
  while (waiting.length > 0) {
    const ready = waiting.findIndex(({ networks }) => networks.slice(1).every(isOpen))
    if (ready >= 0) {
      multiple.push(...waiting.splice(ready, 1))
      continue
    }
    // They wait for each other: one starts on its first network, and is connected to the others at the end.
    const workload = waiting.shift()!
    const { name, host, networks } = workload
    single.push({ ...workload, networks: networks.slice(0, 1) })
    for (const network of networks.slice(1)) connects.push({ do: "workload-connect", name, host, network })
  }
  return [...[...single, ...multiple].map((workload): ClusterStep => ({ do: "workload-run", workload })), ...connects]
}
