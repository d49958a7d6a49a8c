/** The network namespaces of workloads. */
import { Timer } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { isErrno } from "../../linux/errno.ts"
import { interfaceOf } from "../../model/workloads/sysctls.ts"
import { setSysctl } from "../../overlay/operations.ts"
import type { AgentContext } from "../components.ts"
import { saveRecord, type WorkloadRecord } from "./record.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** Delay after a workload was created, before a namespace is prepared for the next one. */
const NAMESPACE_PREPARE_DELAY_MS = 1

export class WorkloadNamespaces {
  readonly #kernel: Kernel
  readonly #runDir: string
  readonly #preparation: Timer

  constructor({ kernel, runDir, clock, log }: Pick<AgentContext, "kernel" | "runDir" | "clock" | "log">) {
    this.#kernel = kernel
    this.#runDir = runDir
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

  /** Creates the workload's namespace if it is missing. Returns true if it has created one. */
  ensure(record: WorkloadRecord): boolean {
    if (this.has(record)) return false
    const inherited = this.#kernel.inheritedForwarding(record.netns)
    this.#kernel.apply([{ op: "netns-add", ns: record.netns, loopback: true }], "all-or-nothing")
    if (!Bun.deepEquals(inherited, record.inheritedForwarding)) {
      record.inheritedForwarding = inherited
      saveRecord(this.#runDir, record)
    }
    return true
  }

  /**
   * Sets the workload's sysctls; call it when the interfaces exist. A workload that comes back starts without the
   * settings that fail, such as those of an interface that it has lost. Errors, for a new workload: sysctl_invalid.
   */
  setSysctls(record: WorkloadRecord, { restored }: { restored: boolean }): void {
    const failures = this.#set(record, Object.keys(record.sysctls ?? {}))
    const [first] = Object.values(failures)
    const hint = "`ovl exec NAME sysctl net` lists the keys of a workload with their values"
    if (first && !restored) throw new OvlError("sysctl_invalid", first, { kind: "invalid", hint })
    record.sysctlFailures = failures
  }

  /**
   * Sets the sysctls of an interface that has just been created. A new interface has the kernel's defaults, whatever
   * its predecessor had.
   */
  setSysctlsOf(record: WorkloadRecord, ifname: string): void {
    const { sysctls = {}, sysctlFailures } = record
    const keys = Object.keys(sysctls).filter((key) => interfaceOf(key) === ifname)
    if (!sysctlFailures || keys.length === 0) return
    // The creation of the interface may have failed.
    if (this.#kernel.observeInterface(record.netns, ifname) === null) return
    const others = Object.entries(sysctlFailures).filter(([key]) => !keys.includes(key))
    record.sysctlFailures = { ...Object.fromEntries(others), ...this.#set(record, keys) }
    if (!Bun.deepEquals(record.sysctlFailures, sysctlFailures)) saveRecord(this.#runDir, record)
  }

  /** Sets these sysctls, and returns a message for each one that has failed. */
  #set({ netns, sysctls = {} }: WorkloadRecord, keys: readonly string[]): Record<string, string> {
    const failures: Record<string, string> = {}
    for (const key of keys) {
      const why = this.#trySet(netns, key, sysctls[key]!)
      if (why) failures[key] = `sysctl ${key}=${sysctls[key]}: ${why}`
    }
    return failures
  }

  /** Sets one sysctl. Returns the reason of a failure, or null on success. */
  #trySet(netns: string, key: string, value: string): string | null {
    try {
      if (this.#kernel.diagnostics.sysctl(netns, key) === null) return "no such key in a workload"
      this.#kernel.apply([setSysctl(netns, key, value)], "all-or-nothing")
      return null
    } catch (error) {
      let cause = error
      while (cause instanceof Error && cause.cause) cause = cause.cause
      if (isErrno(cause, "EACCES", "EPERM")) return "it cannot be set in a workload"
      return isErrno(cause, "EINVAL") ? "the kernel refuses the value" : asOvlError(error).message
    }
  }

  problems({ name, sysctlFailures = {} }: WorkloadRecord): Problem[] {
    const [first] = Object.values(sysctlFailures)
    if (first === undefined) return []
    const message = `workload ${name} has started without a setting: ${first}`
    return [newProblem("workload_incomplete", { message, hint: "remove the workload, and repeat its `ovl run`" })]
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
