/** Reports the interfaces by which a workload with closed egress gets past the filter. It writes nothing. */
import { Timer } from "../../../base/clock.ts"
import { tryOr } from "../../../base/errors.ts"
import { isBehindNamespace, isOfDockerDriver } from "../../../model/endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import type { ForeignInterface } from "../../../model/kernel/container-ports.ts"
import type { NamespacePath } from "../../../model/kernel/dataplane.ts"
import { closingNetworks } from "../../../model/rules/egress.ts"
import type { Attach, Part, PartContext, Pass, Update } from "../part.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

const NAMESPACES_PER_SLICE = 16
const SLICE_PAUSE_MS = 50

export class UnfilteredInterfaces implements Part {
  readonly #due = new Set<NamespacePath>()
  /** The description of a workload's unfiltered interfaces, by its namespace. */
  readonly #found = new Map<NamespacePath, string>()
  readonly #timer: Timer

  constructor(private readonly deps: Pick<PartContext, "nodeId" | "clusterState" | "kernel" | "clock">) {
    this.#timer = new Timer(deps.clock, () => this.#readSlice())
  }

  applyBatch({ changes, localEndpoints }: Update): void {
    const { byNetwork } = this.deps.clusterState.indexOfNode(this.deps.nodeId)
    for (const { type, id } of changes) if (type === "network") this.#schedule(byNetwork.get(id))
    this.#schedule(localEndpoints)
  }

  attach({ endpoints }: Attach): void {
    this.#schedule(endpoints)
  }

  endPass({ endpoints }: Pass): void {
    this.#schedule(endpoints)
  }

  problems(): Problem[] {
    this.#readSlice()
    return Array.from(this.#found, ([netns, interfaces]) => {
      const { workload, tenant } = this.#closedIn(netns)[0]!
      const message = `the egress of ${workload} is not closed: ovl does not filter ${interfaces}`
      const hint = "take it off that network, and connect it only to networks of ovl"
      return newProblem("egress_not_closed", { message, hint, tenant })
    })
  }

  close(): void {
    this.#timer.close()
  }

  #schedule(endpoints: Iterable<EndpointRecord>): void {
    for (const endpoint of endpoints) if (endpoint.netns && this.#isClosed(endpoint)) this.#due.add(endpoint.netns)
    if (this.#due.size > 0) this.#timer.setUnlessPending(SLICE_PAUSE_MS)
  }

  #readSlice(): void {
    for (const netns of this.#due.values().take(NAMESPACES_PER_SLICE)) {
      this.#due.delete(netns)
      // The reading fails only if the workload ends meanwhile.
      const found = tryOr([], () => unfilteredInterfaces(this.deps.kernel, netns, this.#closedIn(netns)))
      if (found.length > 0) this.#found.set(netns, found.map(describe).join(", "))
      else this.#found.delete(netns)
    }
    for (const netns of this.#found.keys()) if (this.#closedIn(netns).length === 0) this.#found.delete(netns)
    this.#schedule([])
  }

  #closedIn(netns: NamespacePath): EndpointRecord[] {
    const { clusterState, nodeId } = this.deps
    return [...clusterState.indexOfNode(nodeId).byNamespace.get(netns)].filter((each) => this.#isClosed(each))
  }

  #isClosed(endpoint: EndpointRecord): boolean {
    return closingNetworks(this.deps.clusterState, [endpoint]).length > 0 && !isBehindNamespace(endpoint)
  }
}

/** Reads the interfaces that lead past the filter, in the namespace of the workload with these endpoints. */
export function unfilteredInterfaces(
  { containerPorts }: Pick<PartContext["kernel"], "containerPorts">,
  netns: NamespacePath,
  endpoints: readonly EndpointRecord[],
): ForeignInterface[] {
  if (endpoints.some(isBehindNamespace)) return []
  const isOfDocker = endpoints.some(isOfDockerDriver)
  const isFiltered = ({ port }: ForeignInterface) => isOfDocker && port && !containerPorts.hasUplink(port.bridge)
  return containerPorts.interfacesOf(netns).filter((each) => each.isUp && !isFiltered(each))
}

function describe({ name, kind, port }: ForeignInterface): string {
  return `${name} (${port ? `on the bridge ${port.bridge}` : (kind ?? "a physical device")})`
}
