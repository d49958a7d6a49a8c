/** Deletes, in the background, the tracked connections of published ports that have changed. */
import { Timer } from "../../base/clock.ts"
import type { Steps } from "../../base/steps.ts"
import { type PublishedPort, portsOfFamily } from "../../model/kernel/firewall.ts"
import type { ServicePortState, ServicePortsState } from "../../model/services/ports.ts"
import { portsWithStaleConnections } from "../../overlay/services/ports.ts"
import type { Jobs } from "./jobs.ts"
import type { PartContext } from "./part.ts"

/** New TCP ports within this time share one listing of conntrack. Nothing waits for it, since a client connects again. */
export const NEW_TCP_PORTS_DELAY_MS = 50

export class StaleConnections {
  readonly #job: Jobs
  readonly #timer: Timer
  readonly #changed = new Set<PublishedPort>()
  #published: readonly PublishedPort[] = []
  /** The ports of services as they were last written, or null before the first write. */
  #servicePorts: readonly ServicePortState[] | null = null
  /** False until all connections have been compared with the ports of a current cluster state. */
  #hasListedAll = false
  /** The ports of services whose connections have to be listed. Null stands for all connections. */
  #changedServicePorts: ServicePortState[] | null = []

  constructor(private readonly deps: PartContext) {
    this.#job = deps.scheduler.jobs({
      part: "tracked connections",
      stage: "connections",
      isDue: () => this.#changed.size > 0 || this.#changedServicePorts?.length !== 0,
      work: () => this.#delete(),
    })
    this.#timer = new Timer(deps.clock, () => this.#job.requestUnawaited())
  }

  /**
   * Schedules the deletion of the tracked connections of workloads' ports that are `gone` or `added`. Call this when
   * the rules for the `published` ports are in force.
   */
  portsChanged(
    gone: readonly PublishedPort[],
    added: readonly PublishedPort[],
    published: readonly PublishedPort[],
  ): void {
    this.#published = published
    for (const port of [...gone, ...added]) this.#changed.add(port)
    if (gone.length > 0 || added.some(({ protocol }) => protocol === "udp")) this.#job.request()
    else if (added.length > 0) this.#timer.setUnlessPending(NEW_TCP_PORTS_DELAY_MS)
  }

  /**
   * Schedules the deletion of the tracked connections of services' changed ports. Call this when the rules for `state`
   * are in force. `wasRepaired` means that connections may have begun without them.
   */
  servicePortsChanged(state: ServicePortsState | null, wasRepaired: boolean): void {
    const before = this.#servicePorts
    const now = state?.ports ?? []
    this.#servicePorts = now
    // The cluster state from the disk may be older than the tracked connections, so its first ports delete none. Later
    // changes of those ports come only from this node's own health checks.
    if (state?.isCached && before === null) return
    if (state && !state.isCached && (wasRepaired || !this.#hasListedAll)) this.#changedServicePorts = null
    else this.#changedServicePorts?.push(...portsWithStaleConnections(before ?? [], now))
    this.#hasListedAll = !state?.isCached
    if (this.#changedServicePorts?.length !== 0) this.#job.request()
  }

  /** Starts the delayed deletions now. Returns a promise if deletions have to end first. */
  close(): Promise<void> | undefined {
    this.#timer.close()
    this.#job.request()
    return this.#job.drain()
  }

  *#delete(): Steps<void> {
    const { kernel } = this.deps
    const changed = [...this.#changed]
    const changedServicePorts = this.#changedServicePorts
    this.#changed.clear()
    this.#changedServicePorts = []
    const both = (ports: readonly PublishedPort[]) => [...portsOfFamily(ports, 4), ...portsOfFamily(ports, 6)]
    if (changed.length > 0) yield* kernel.deleteStaleConnections(both(changed), both(this.#published))
    if (changedServicePorts?.length !== 0)
      yield* kernel.deleteStaleServicePortFlows(changedServicePorts, () => this.#servicePorts!)
  }
}
