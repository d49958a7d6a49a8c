/** Decides how long disk writes take, and which of them fail. */
import { OvlError } from "../../src/base/errors.ts"
import type { WriteBatch } from "../../src/store/replicated/raft-disk.ts"
import type { EventQueue } from "./event-queue.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { SituationCounts } from "./coverage.ts"
import type { DiskPlan } from "./plan.ts"
import type { SimServer } from "./server.ts"

/** Longer than the shortest election timeout. */
const SLOW_MS = 300

export class DiskScheduler {
  private readonly events: EventQueue
  private readonly random: SeededRandom
  private readonly plan: DiskPlan
  private readonly situations: SituationCounts
  private nextFailure: number
  private faultsStopped = false

  constructor(events: EventQueue, random: SeededRandom, plan: DiskPlan, situations: SituationCounts) {
    this.events = events
    this.random = random
    this.plan = plan
    this.situations = situations
    this.nextFailure = this.drawFailure()
  }

  private drawFailure(): number {
    const { failEveryMs } = this.plan
    return failEveryMs === 0 ? Number.POSITIVE_INFINITY : this.events.now + this.random.exponential(failEveryMs)
  }

  schedule(server: SimServer, batch: WriteBatch, finish: (error: OvlError | null) => void): void {
    const { events, random, plan, situations, faultsStopped } = this
    const fails = !faultsStopped && events.now >= this.nextFailure
    if (fails) {
      this.nextFailure = this.drawFailure()
      situations.add("disk failed")
      server.markUncertain(batch)
    }
    const grows = batch.entries.length > 0 || batch.flush !== null
    if (!fails && server.disk.isFull && grows && random.happens(0.7)) {
      situations.add("write refused by a full disk")
      const full = new OvlError("store_full", "write to the store: no space left")
      return events.schedule(plan.writeMs, () =>
        server.whenRunning(() => server.do("has a full disk", null, () => finish(full))),
      )
    }
    const error = fails ? new OvlError("store_failed", "write to the store: input/output error") : null
    // A fast disk may complete before the call returns.
    if (plan.writeMs === 0 && random.happens(0.5)) return finish(error)
    const stalls = !faultsStopped && random.happens(plan.stallRate)
    const delayMs =
      random.exponential(faultsStopped ? 1 : plan.writeMs) + (stalls ? random.exponential(plan.stallMs) : 0)
    if (delayMs > SLOW_MS) situations.add("disk slower than an election")
    events.schedule(delayMs, () => server.whenRunning(() => server.do("completes a write", null, () => finish(error))))
  }

  stopFaults(): void {
    this.faultsStopped = true
  }
}
