/** Orders the writes of `--publish-from` around those of NAT, so that no port is ever translated without its list. */
import { distinctTargets, type PortSources, portSources } from "../../../model/kernel/port-sources.ts"
import type { Inputs } from "../firewall-inputs.ts"
import type { PartContext } from "../part.ts"
import type { EdgeFilter } from "./edge-filter.ts"

export interface SourceListsOptions extends Pick<PartContext, "scheduler"> {
  edge: Pick<EdgeFilter, "published" | "setPublished">
}

export class SourceLists {
  constructor(private readonly deps: SourceListsOptions) {}

  /** Writes the lists of these ports, and keeps those of former ports. If it throws, NAT must not be written. */
  beforeNat(inputs: Inputs): void {
    const { edge, scheduler } = this.deps
    const present = edge.published
    const wanted = listsOf(inputs)
    if (wanted.length === 0) return
    // The cluster state from the disk may be older than the kernel, whose lists then stay.
    edge.setPublished(distinctTargets(scheduler.mayRemove ? [...present, ...wanted] : [...wanted, ...present]))
  }

  /** Removes the lists that the translated ports do not need. */
  afterNat(inputs: Inputs): void {
    const { edge, scheduler } = this.deps
    if (scheduler.mayRemove && edge.published.length > 0) edge.setPublished(listsOf(inputs))
  }
}

function listsOf({ ports, servicePorts }: Inputs): PortSources[] {
  return portSources(ports, servicePorts?.ports)
}
