/** Keeps the transit networks in the kernel, which carry connections to published ports of services between nodes. */
import { type Steps, waitFor } from "../../../base/steps.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import type { TransitLinks } from "../../../model/services/ports.ts"
import { planNetwork } from "../../../overlay/plan-network.ts"
import { removeTransit } from "../../../overlay/services/transits.ts"
import type { HostFirewall } from "../host-firewall.ts"
import type { Jobs } from "../jobs.ts"
import type { Part, PartContext, Pass, Update } from "../part.ts"
import type { ServicePorts } from "./service-ports.ts"

export interface TransitsOptions extends PartContext {
  ports: Pick<ServicePorts, "transits" | "version" | "followBatch" | "namespacesChanged">
  firewall: Pick<HostFirewall, "update" | "pendingWrite">
}

export class Transits implements Part {
  readonly #creation: Jobs

  constructor(private readonly deps: TransitsOptions) {
    this.#creation = deps.scheduler.jobs({ part: "transits", stage: "passes", work: () => this.#createAfterRules() })
  }

  /**
   * Follows a change of the published services. A new network for their connections between nodes is created after the
   * firewall has its rules.
   */
  applyBatch(update: Update): void {
    const { ports, firewall, remove } = this.deps
    if (update.hasFullPass) return
    const { transits: before, version } = ports
    ports.followBatch(update)
    const { transits } = ports
    if (ports.version === version && transits === before) return
    for (const { id, network } of before)
      if (!transits.some((transit) => transit.id === id)) remove(removeTransit(network))
    firewall.update()
    if (transits !== before) this.#creation.request()
  }

  endPass({ kind, namespaces, withHost }: Pass): void {
    const { scheduler, ports, firewall } = this.deps
    if (ports.transits.length === 0) return
    if (kind === "partial") {
      scheduler.attempt({ part: "ports of services" }, () => ports.namespacesChanged(namespaces))
      firewall.update()
    }
    const isTouched =
      namespaces.has(HOST_NAMESPACE) || ports.transits.some(({ network }) => namespaces.has(network.netns))
    // The periodic check must not create a network for published ports that still waits for its firewall rules.
    const isScrubbed = kind === "scrub" && withHost && !this.#creation.isRunning()
    if (kind !== "full" && !isTouched && !isScrubbed) return
    for (const transit of ports.transits)
      scheduler.attempt({ part: "transits", step: transit.device }, () => this.#repair(transit))
  }

  /**
   * Creates the networks for services' published ports once the firewall has their rules. It reconciles the host's
   * whole namespace, because the egress bridge comes and goes with these networks unless it has ports.
   */
  *#createAfterRules(): Steps<void> {
    const { scheduler, firewall, removals, reconcileHost } = this.deps
    scheduler.expectedChanges++
    do yield* waitFor(Promise.all([removals.idle(), firewall.pendingWrite]))
    while (firewall.pendingWrite)
    scheduler.expectedChanges--
    reconcileHost()
    // A running deletion of links writes the firewall rules itself when it ends.
    if (!removals.isBusy) firewall.update()
  }

  #repair(transit: TransitLinks): void {
    const { kernel, scheduler } = this.deps
    const wasWrong = this.#repairLinks(transit)
    // An interface gets its addresses and routes only when it is up and has IPv6, which takes a second plan.
    if (wasWrong) this.#repairLinks(transit)
    const written = kernel.ensureTransit(transit)
    const findings = written.map((object) => ({ object, expected: "as ovl made it", found: "missing or changed" }))
    if (findings.length > 0 && !wasWrong) scheduler.report({ findings, plan: "" })
  }

  /**
   * Repairs the links of a network that carries connections to published ports between nodes. Returns true if it has
   * written something to the kernel.
   */
  #repairLinks({ id, device, network: desired }: TransitLinks): boolean {
    const { kernel, scheduler } = this.deps
    const network = kernel.observeNetwork(desired.netns)
    const observed = kernel.observeInterface(HOST_NAMESPACE, device)
    const workloadInterfaces = [{ netns: HOST_NAMESPACE, ifname: device, observed }]
    return scheduler.apply(planNetwork(desired, network, new Map([[id, observed]])), { network, workloadInterfaces })
  }
}
