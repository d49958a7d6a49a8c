/** Deletes, in the background, the tracked connections of published ports that have changed. */
import { Timer } from "../../base/clock.ts"
import { SerialJob, type Steps } from "../../base/steps.ts"
import { portsOfFamily, type PublishedPort } from "../../model/kernel/firewall.ts"
import type { IngressPort, IngressState } from "../../model/services/ingress.ts"
import { portsWithStaleConnections } from "../../overlay/services/ports.ts"
import type { AgentContext } from "../components.ts"
import type { RepairTracker } from "./repair-tracker.ts"

/** Nothing waits for new TCP ports, since a client's next connection is a new one. Those of this time share a dump. */
export const NEW_TCP_PORTS_DELAY_MS = 50

interface StaleConnectionsOptions extends Pick<AgentContext, "kernel" | "clock"> {
  repairs: RepairTracker
}

export class StaleConnections {
  readonly #o: StaleConnectionsOptions
  readonly #job = new SerialJob(() => this.#delete())
  readonly #timer: Timer
  readonly #changed = new Set<PublishedPort>()
  #published: readonly PublishedPort[] = []
  /** The ports of services as last written; null: none yet. */
  #ingress: readonly IngressPort[] | null = null
  /** False until all connections have been compared with the ports of a current catalog. */
  #hasListedAll = false
  /** Those whose connections have to be listed; null: all connections. */
  #changedIngress: IngressPort[] | null = []
  /** Resolves when the deletions that an operation must wait for are done; null if they are. */
  pending: Promise<void> | null = null

  constructor(options: StaleConnectionsOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#job.request())
  }

  /** Call when the rules for `published` are in force. */
  portsChanged(
    gone: readonly PublishedPort[],
    added: readonly PublishedPort[],
    published: readonly PublishedPort[],
  ): void {
    this.#published = published
    for (const port of [...gone, ...added]) this.#changed.add(port)
    if (gone.length > 0 || added.some(({ protocol }) => protocol === "udp")) this.#deleteNow()
    else if (added.length > 0) this.#timer.setUnlessPending(NEW_TCP_PORTS_DELAY_MS)
  }

  /** Call when the rules for `state` are in force. With `wasRepaired`, connections may have begun without them. */
  ingressChanged(state: IngressState | null, wasRepaired: boolean): void {
    const [before, now] = [this.#ingress, state?.ports ?? []]
    this.#ingress = now
    // The catalog from the disk may be older than the connections. Its ports change only by what this node finds.
    if (state?.isCached && before === null) return
    if (state && !state.isCached && (wasRepaired || !this.#hasListedAll)) this.#changedIngress = null
    else this.#changedIngress?.push(...portsWithStaleConnections(before ?? [], now))
    this.#hasListedAll = !state?.isCached
    if (this.#changedIngress?.length !== 0) this.#deleteNow()
  }

  #deleteNow(): void {
    const run = this.#job.request()
    this.pending = this.#job.pending
    void run.then(() => {
      if (this.pending === run) this.pending = null
    })
  }

  /** Returns a promise if deletions have to end first. */
  close(): Promise<void> | undefined {
    this.#timer.close()
    void this.#job.request()
    return this.#job.pending ?? undefined
  }

  *#delete(): Steps<void> {
    const [changed, ofServices] = [[...this.#changed], this.#changedIngress]
    this.#changed.clear()
    this.#changedIngress = []
    if (changed.length === 0 && ofServices?.length === 0) return
    const both = (ports: readonly PublishedPort[]) => [...portsOfFamily(ports, 4), ...portsOfFamily(ports, 6)]
    try {
      const { kernel } = this.#o
      if (changed.length > 0) yield* kernel.deleteStaleConnections(both(changed), both(this.#published))
      if (ofServices?.length !== 0) yield* kernel.deleteStaleIngress(ofServices, () => this.#ingress!)
      this.#o.repairs.succeeded("tracked connections")
    } catch (error) {
      this.#o.repairs.failed("tracked connections", error)
    }
  }
}
