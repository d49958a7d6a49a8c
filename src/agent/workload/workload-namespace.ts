/** The network namespaces of workloads. */
import { Timer } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { Problem } from "../../model/node.ts"
import { setSysctl } from "../../overlay/operations.ts"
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

  /**
   * Call when the interfaces exist. A workload that comes back starts without the settings that fail, such as those of
   * an interface that it has lost. Errors, for a new workload: sysctl_invalid.
   */
  setSysctls(record: WorkloadRecord, { restored }: { restored: boolean }): void {
    const failures = Object.entries(record.sysctls ?? {}).flatMap(([key, value]) => {
      try {
        this.#kernel.apply([{ ...setSysctl(record.netns, key, value), mustExist: true }], "all-or-nothing")
        return []
      } catch (error) {
        return asOvlError(error).message
      }
    })
    const hint = "`ovl exec NAME sysctl net` lists the keys of a workload with their values"
    if (failures[0] && !restored) throw new OvlError("sysctl_invalid", failures[0], { kind: "invalid", hint })
    record.sysctlFailures = failures
  }

  problems({ name, sysctlFailures = [] }: WorkloadRecord): Problem[] {
    if (sysctlFailures.length === 0) return []
    const message = `workload ${name} has started without a setting: ${sysctlFailures[0]}`
    return [{ code: "workload_incomplete", level: "warning", message, hint: "remove it, and run it again" }]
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
