/** The network namespaces of workloads. */
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { AgentContext } from "../components.ts"
import type { WorkloadRecord } from "./record.ts"

/** Delay after a workload was created, before a namespace is prepared for the next one. */
const NAMESPACE_PREPARE_DELAY_MS = 1

export class WorkloadNamespaces {
  readonly #kernel: Kernel
  readonly #preparation: Timer

  constructor({ kernel, clock, log }: Pick<AgentContext, "kernel" | "clock" | "log">) {
    this.#kernel = kernel
    this.#preparation = new Timer(clock, () => {
      try {
        kernel.prepareSpareNamespace()
      } catch (error) {
        log.warn("cannot prepare a namespace", { why: asOvlError(error).message })
      }
    })
  }

  has({ netns }: WorkloadRecord): boolean {
    return this.#kernel.identify(netns) !== null
  }

  /** True if it had to be created. */
  ensure(record: WorkloadRecord): boolean {
    if (this.has(record)) return false
    this.#kernel.apply([{ op: "netns-add", ns: record.netns, loopback: true }], "all-or-nothing")
    return true
  }

  delete({ netns }: WorkloadRecord): void {
    this.#kernel.apply([{ op: "netns-del", ns: netns }], "best-effort")
  }

  /** Prepares a namespace for the next `run`, after this call's answer was sent. */
  prepareNext(): void {
    this.#preparation.setUnlessPending(NAMESPACE_PREPARE_DELAY_MS)
  }

  close(): void {
    this.#preparation.close()
  }
}
