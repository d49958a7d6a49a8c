/** Keeps the anti-spoofing rules in step with the data plane's operations. */
import type { Kernel } from "../../kernel/kernel.ts"
import type { Catalog } from "../../model/catalog.ts"
import { type EgressState, type AntiSpoofState, HOST_NAMESPACE, type NamespacePath } from "../../model/dataplane.ts"
import type { Operation } from "../../model/operation.ts"
import { desiredNetwork, type NodeView } from "../../overlay/desired-network.ts"
import { egressAntiSpoof, networkAntiSpoof } from "../../overlay/desired-rules.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import { AntiSpoofRules, type AntiSpoofRulesOptions } from "./anti-spoof-rules.ts"
import type { AttachPlan } from "./plan-attach.ts"

export interface AntiSpoofSyncOptions extends AntiSpoofRulesOptions {
  kernel: Kernel
  catalog: Catalog
  repairs: RepairTracker
}

export class AntiSpoofSync {
  readonly #o: AntiSpoofSyncOptions
  readonly #rules: AntiSpoofRules

  constructor(options: AntiSpoofSyncOptions) {
    this.#o = options
    this.#rules = new AntiSpoofRules(options)
  }

  close(): void {
    this.#rules.close()
  }

  /**
   * Carries out an attach. Ports on existing bridges are allowed first; the rules of a new bridge follow its creation.
   */
  applyAttach({ operations, guards, ports }: AttachPlan): void {
    const added = ports.filter(([ns]) => !guards.has(ns))
    try {
      for (const [ns, ofBridge] of Map.groupBy(added, ([place]) => place))
        this.#rules.allowPorts(
          ns,
          ofBridge.map(([, port]) => port),
        )
      this.#o.kernel.apply(operations, "all-or-nothing")
    } catch (error) {
      for (const [ns, { device }] of added) this.#rules.removePort(ns, device)
      throw error
    }
    for (const [ns, state] of guards) {
      const own = ports.filter(([portNamespace]) => portNamespace === ns).map(([, port]) => port)
      this.#rules.install(ns, { ...state, ports: [...state.ports, ...own] })
    }
  }

  /** Call after the kernel has carried out `operations`. */
  operationsApplied(operations: readonly Operation[]): void {
    for (const operation of operations) {
      if (operation.op === "netns-del") this.#rules.forget(operation.ns)
      else if (operation.op === "link-del") this.#rules.removePort(operation.ns, operation.name)
      else if (operation.op === "sysctl-restore") this.#rules.forget(HOST_NAMESPACE, true)
    }
  }

  checkNetwork(id: string, view: NodeView): void {
    const { catalog } = this.#o
    const state = desiredNetwork(catalog, view, id)
    if (state !== null) this.#repair(state.netns, networkAntiSpoof(catalog, state))
  }

  /** `state` is null where no egress bridge is needed. */
  checkEgress(state: EgressState | null): void {
    if (state === null) this.#o.repairs.attempt("anti-spoofing rules", () => this.#rules.forget(HOST_NAMESPACE, true))
    else this.#repair(HOST_NAMESPACE, egressAntiSpoof(state))
  }

  /** Compares the rules of a bridge with those written last, and repairs them. */
  recheck(ns: NamespacePath): void {
    this.#attempt(ns, () => this.#rules.recheck(ns))
  }

  #repair(ns: NamespacePath, state: AntiSpoofState): void {
    this.#attempt(ns, () => this.#rules.repair(ns, state))
  }

  /** `repair` returns true if another program had changed the rules. */
  #attempt(ns: NamespacePath, repair: () => boolean): void {
    this.#o.repairs.attempt(ns === HOST_NAMESPACE ? "anti-spoofing rules" : `anti-spoofing rules in ${ns}`, () => {
      if (repair()) this.#report(ns)
    })
  }

  #report(ns: NamespacePath): void {
    const object = `nf_tables table bridge ovl in ${ns === HOST_NAMESPACE ? "the host" : ns}`
    const findings = [{ object, expected: "as ovl made it", found: "something else" }]
    this.#o.repairs.record({ findings, plan: `nft -f: ${object}` })
  }
}
