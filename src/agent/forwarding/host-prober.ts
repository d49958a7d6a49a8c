/**
 * Tries whether this host forwards a packet, with probes that it drops after its routing, firewall and NAT, so that
 * they reach nobody. The probes that are due together share one reading of the kernel's records.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { RouteTarget } from "../../model/routing/route-probe.ts"
import { PROBE_MARKS, type ProbeId, probeFrame } from "../../packets/forwarding-probe.ts"
import type { LocalDrops } from "../observations/local-drops.ts"
import { NOT_RECORDING, type ProbeIds, type ProbeKernel, whyUnrecorded } from "./probe-tools.ts"

const TRIES_MAX = 3
const RETRY_MS = 100

/** A device in one of ovl's namespaces whose frames enter the host, and the addresses that the frames carry. */
export interface ProbeSender {
  ns: NamespacePath
  device: string
  macs: { from: string; to: string }
  from: string
}

export interface CaughtProbe {
  target: RouteTarget
  /** True if the host has redirected the probe to one of its own programs. */
  isLocal: boolean
}

interface Pending extends PromiseWithResolvers<CaughtProbe[]> {
  sender: ProbeSender
  targets: Map<ProbeId, RouteTarget>
  /** The time of the last sending, on the monotonic clock. */
  sentAt: number
  tries: number
}

export class HostProber {
  /** The probes that await their result. A monitor waits for one at a time, which bounds the set. */
  readonly #pending = new Set<Pending>()
  readonly #timer: Timer

  constructor(
    private readonly deps: { kernel: ProbeKernel; clock: Clock; probeIds: ProbeIds; drops: Pick<LocalDrops, "reason"> },
  ) {
    this.#timer = new Timer(deps.clock, () => this.#round())
  }

  /**
   * Probes the targets, and resolves to the first probes that pass, or to none. Rejects if the probes cannot be made,
   * or if their loss proves nothing.
   */
  probe(sender: ProbeSender, targets: readonly RouteTarget[]): Promise<CaughtProbe[]> {
    const nextId = this.deps.probeIds.series()
    const byId = new Map(targets.map((target) => [nextId(), target]))
    const pending = { ...Promise.withResolvers<CaughtProbe[]>(), sender, targets: byId, sentAt: 0, tries: 0 }
    this.#pending.add(pending)
    this.#timer.setUnlessPending(0)
    return pending.promise
  }

  close(): void {
    this.#timer.close()
  }

  #round(): void {
    const { forwarding } = this.deps.kernel
    try {
      // A probe would leave the host if the rule that stops it were missing.
      if (!forwarding.isRecording()) throw new Error(NOT_RECORDING)
      for (const pending of this.#pending) if (++pending.tries <= TRIES_MAX) this.#send(pending)
      const passed = forwarding.probeKeys("probes-passed")
      const local = forwarding.probeKeys("probes-local")
      for (const pending of this.#pending) this.#settle(pending, passed, local)
    } catch (error) {
      for (const pending of this.#pending) this.#reject(pending, error)
    }
    if (this.#pending.size > 0) this.#timer.set(RETRY_MS)
  }

  #send(pending: Pending): void {
    const { ns, device, macs, from } = pending.sender
    const frames = Array.from(pending.targets, ([id, target]) =>
      probeFrame(macs, { ...target, ...id, mark: PROBE_MARKS.inHost, from }),
    )
    pending.sentAt = this.deps.clock.monotonic()
    try {
      this.deps.kernel.forwarding.sendFrames(ns, device, frames)
    } catch (error) {
      this.#reject(pending, error)
    }
  }

  #settle(pending: Pending, passed: ReadonlySet<number>, local: ReadonlySet<number>): void {
    const caught = [...pending.targets].flatMap(([{ nonce }, target]) =>
      passed.has(nonce) || local.has(nonce) ? { target, isLocal: local.has(nonce) } : [],
    )
    if (caught.length === 0 && pending.tries <= TRIES_MAX) return
    const doubt = caught.length === 0 ? this.#doubt(pending) : null
    if (doubt !== null) this.#reject(pending, new Error(doubt))
    else if (this.#pending.delete(pending)) pending.resolve(caught)
  }

  /** Returns why the loss of the probes proves nothing, or null. */
  #doubt({ sentAt }: Pending): string | null {
    // Anybody's traffic can fill a table of the kernel, which must cause neither an error nor a takeover.
    return this.deps.drops.reason() ?? whyUnrecorded(this.deps, sentAt)
  }

  #reject(pending: Pending, error: unknown): void {
    this.#pending.delete(pending)
    pending.reject(error)
  }
}
