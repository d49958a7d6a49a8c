/** Keeps the transits in the kernel: the networks that carry connections to published ports of services between nodes. */
import type { ChangeBatch } from "../../../model/catalog.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import type { Operation } from "../../../model/kernel/operation.ts"
import type { TransitLinks } from "../../../model/services/ingress.ts"
import { planNetwork } from "../../../overlay/plan-network.ts"
import { removeTransit } from "../../../overlay/services/transits.ts"
import type { AgentContext } from "../../components.ts"
import type { HostFirewall } from "../host-firewall.ts"
import type { Removals } from "../removals.ts"
import type { RepairTracker } from "../repair-tracker.ts"
import type { Ingress } from "./ingress.ts"

export interface TransitsOptions extends Pick<AgentContext, "kernel"> {
  ingress: Pick<Ingress, "transits" | "version" | "applyBatch">
  firewall: Pick<HostFirewall, "update" | "pendingWrite">
  removals: Pick<Removals, "idle" | "isBusy">
  repairs: RepairTracker
  /** Calls `change`, and reconciles if it throws. */
  reconcileOnFailure: (change: () => void) => void
  /** Carries out the operations as one of `removals`. */
  remove: (operations: readonly Operation[]) => void
  /** Brings the host's namespace to its desired state, and counts no repairs. False if the data plane is closed. */
  reconcileHost: () => boolean
}

export class Transits {
  readonly #o: TransitsOptions
  /** Set while changed transits wait for their rules. Changes that the kernel reports meanwhile are left to its end. */
  pendingChange: Promise<void> | null = null

  constructor(options: TransitsOptions) {
    this.#o = options
  }

  /** Follows a change of the published services. A new transit is created after the firewall has its rules. */
  applyBatch(batch: ChangeBatch): void {
    const { ingress, firewall, reconcileOnFailure, remove } = this.#o
    const { transits: before, version } = ingress
    reconcileOnFailure(() => ingress.applyBatch(batch))
    const { transits } = ingress
    if (ingress.version === version && transits === before) return
    if (transits === before) return firewall.update()
    const gone = before.filter(({ id }) => !transits.some((each) => each.id === id))
    for (const { network } of gone) remove(removeTransit(network))
    this.pendingChange ??= this.#createAfterRules()
  }

  /** The egress bridge comes and goes with the transits, unless it has ports. */
  async #createAfterRules(): Promise<void> {
    const { firewall, removals, reconcileHost } = this.#o
    firewall.update()
    do await Promise.all([removals.idle(), firewall.pendingWrite])
    while (firewall.pendingWrite)
    this.pendingChange = null
    if (!reconcileHost()) return
    // A removal writes the rules at its end.
    if (!removals.isBusy) firewall.update()
    await removals.idle()
    await firewall.pendingWrite
  }

  /** Creates or repairs the transits. The firewall must have their rules. Failures are kept in `repairs`. */
  repair(): void {
    const { kernel, ingress, repairs } = this.#o
    for (const transit of ingress.transits)
      repairs.attempt(transit.device, () => {
        const isIntact = this.#repairLinks(transit)
        // An interface gets its addresses and routes only when it is up and has IPv6.
        if (!isIntact) this.#repairLinks(transit)
        const written = kernel.ensureTransit(transit)
        const findings = written.map((object) => ({ object, expected: "as ovl made it", found: "missing or changed" }))
        if (findings.length > 0 && isIntact) repairs.record({ findings, plan: "" })
      })
  }

  /** True if they were as desired. */
  #repairLinks({ id, device, network: desired }: TransitLinks): boolean {
    const { kernel, repairs } = this.#o
    const [network, observed] = [kernel.observeNetwork(desired.netns), kernel.observeInterface(HOST_NAMESPACE, device)]
    const operations = planNetwork(desired, network, new Map([[id, observed]]))
    repairs.apply(operations, { network, workloadInterfaces: [{ netns: HOST_NAMESPACE, ifname: device, observed }] })
    return operations.length === 0
  }
}
