/**
 * Decides which service from labels a container's reservation names. A Docker container has no endpoint while it
 * restarts, and the leader would otherwise remove a service whose only member it is.
 */
import { MEMBERSHIP_LABEL } from "../../model/services/from-labels.ts"
import type { AgentContext } from "../components.ts"
import type { FormerAddress, FormerAddresses } from "./former-addresses.ts"

/** The wait for a stopped container. Docker does not say whether a stop is the first half of `docker restart`. */
export const STOPPED_AWAITED_MS = 10_000
/** The wait for a start that is expected. A restart policy pauses for up to a minute (moby's restartmanager.go). */
export const EXPECTED_AWAITED_MS = 90_000

export class AwaitedMembers {
  /** Since when each awaited container has had no endpoint, on the monotonic clock. */
  #absentSince = new Map<FormerAddress, number>()

  constructor(
    private readonly deps: Pick<AgentContext, "nodeId" | "clusterState" | "clock"> & { former: FormerAddresses },
  ) {}

  /** True while a service waits for a container. `update` must then be repeated. */
  get isWaiting(): boolean {
    return this.#absentSince.size > 0
  }

  /** Sets `service` in the entries of running containers, and clears it in those that are no longer awaited. */
  update(): void {
    const { nodeId, clusterState, clock, former } = this.deps
    // An endpoint gets its owner together with its labels, a moment after the container's start.
    const endpoints = new Map(
      clusterState.endpointsOfNode(nodeId).map((each) => [`${each.networkId} ${each.owner?.id}`, each]),
    )
    const endpointOf = ({ networkId, containerId }: FormerAddress) => endpoints.get(`${networkId} ${containerId}`)
    const running = former.all.filter((each) => each.manager === "docker" && endpointOf(each))
    for (const entry of running) this.#setService(entry, endpointOf(entry)!.labels?.[MEMBERSHIP_LABEL])
    const before = this.#absentSince
    this.#absentSince = new Map()
    for (const entry of former.all.filter((each) => each.service !== undefined && !endpointOf(each))) {
      const since = before.get(entry) ?? clock.monotonic()
      const hasSuccessor = running.some(
        ({ name, containerId }) => name === entry.name && containerId !== entry.containerId,
      )
      if (!hasSuccessor && clock.monotonic() - since < awaitedMs(entry)) this.#absentSince.set(entry, since)
      else this.#setService(entry, undefined)
    }
  }

  #setService(entry: FormerAddress, service: string | undefined): void {
    if (entry.service !== service) this.deps.former.changed()
    entry.service = service
  }
}

function awaitedMs({ manager, awaits }: FormerAddress): number {
  if (awaits === "successor") return EXPECTED_AWAITED_MS
  if (manager === null) return 0
  return awaits === "restart" ? EXPECTED_AWAITED_MS : STOPPED_AWAITED_MS
}
