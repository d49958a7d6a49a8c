/** Deletes, in the background, the tracked connections of published ports that have changed. */
import { Timer } from "../../base/clock.ts"
import { SerialJob, type Steps } from "../../base/steps.ts"
import { portsOfFamily, type PublishedPort } from "../../model/firewall.ts"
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
  /** Resolves when the deletions that an operation must wait for are done. */
  done: Promise<void> = Promise.resolve()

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
    if (gone.length > 0 || added.some(({ protocol }) => protocol === "udp")) this.done = this.#job.request()
    else if (added.length > 0) this.#timer.setUnlessPending(NEW_TCP_PORTS_DELAY_MS)
  }

  /** Returns a promise if deletions have to end first. */
  close(): Promise<void> | undefined {
    this.#timer.close()
    void this.#job.request()
    return this.#job.pending ?? undefined
  }

  *#delete(): Steps<void> {
    const changed = [...this.#changed]
    this.#changed.clear()
    if (changed.length === 0) return
    const both = (ports: readonly PublishedPort[]) => [...portsOfFamily(ports, 4), ...portsOfFamily(ports, 6)]
    try {
      yield* this.#o.kernel.deleteStaleConnections(both(changed), both(this.#published))
      this.#o.repairs.succeeded("tracked connections")
    } catch (error) {
      this.#o.repairs.failed("tracked connections", error)
    }
  }
}
