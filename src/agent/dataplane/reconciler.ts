/**
 * Repairs one network, or the egress bridge, by difference. A full reconcile consists of these steps, and so does the
 * check of a touched namespace.
 */
import type { Kernel } from "../../kernel/kernel.ts"
import type { Catalog } from "../../model/catalog.ts"
import { rulesOf } from "../../model/endpoint-kind.ts"
import {
  type EgressState,
  HOST_NAMESPACE,
  hiddenNamespace,
  mark,
  type NamespacePath,
  type PortState,
} from "../../model/dataplane.ts"
import type { ObservedInterface } from "../../model/observed.ts"
import type { Operation } from "../../model/operation.ts"
import { desiredNetwork, type NodeView } from "../../overlay/desired-network.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import type { ObservedState } from "./repair-findings.ts"

export interface ReconcilerOptions {
  kernel: Kernel
  catalog: Catalog
  programmed: ProgrammedState
  repairs: RepairTracker
  /** Called when the owner of a namespace has renamed an endpoint's interface. */
  onRenamed: (endpointId: string, before: string, after: string) => void
}

/** Ids of the endpoints whose workload interfaces are read. */
export type ObservedWorkloads = "all" | ReadonlySet<string>

/** Workload interfaces that were read, by endpoint id. */
type ObservedEnds = Map<string, ObservedInterface | null>

export class Reconciler {
  readonly #o: ReconcilerOptions
  /** The catalog may be older than the kernel's state: nothing is removed from the kernel. */
  additiveOnly = false

  constructor(options: ReconcilerOptions) {
    this.#o = options
  }

  /** Repairs a network that has an endpoint here. Throws the first refusal, after everything possible was done. */
  reconcileNetwork(id: string, view: NodeView, workloads: ObservedWorkloads): void {
    const { kernel, catalog, programmed: projection } = this.#o
    const desired = desiredNetwork(catalog, view, id)
    if (desired === null) return
    const { ports } = desired
    const observed = kernel.observeNetwork(hiddenNamespace(id))
    const ends = this.#observeEnds(ports, workloads)
    const observedState = { network: observed, workloadInterfaces: endsOf(ports, ends) }
    this.#carryOut(planNetwork(desired, observed, ends), observedState, desired.netns, ports)
    projection.recordNetwork(desired)
  }

  /** Removes a hidden namespace that no network needs. */
  removeNetwork(netns: NamespacePath): void {
    const observed = this.#o.kernel.observeNetwork(netns)
    this.#carryOut(planNetwork(null, observed), { network: observed }, netns, new Map())
  }

  /** `desired` is null where no egress bridge is needed. */
  reconcileEgress(desired: EgressState | null, workloads: ObservedWorkloads): void {
    const { kernel, programmed: projection } = this.#o
    const ports = desired?.ports ?? new Map<string, PortState>()
    const observed = kernel.observeEgress()
    const ends = this.#observeEnds(ports, workloads)
    const observedState = { egress: observed, workloadInterfaces: endsOf(ports, ends) }
    this.#carryOut(planEgress(desired, observed, kernel.hostFacts(), ends), observedState, HOST_NAMESPACE, ports)
    projection.recordEgress(desired)
  }

  #observeEnds(ports: ReadonlyMap<string, PortState>, workloads: ObservedWorkloads): ObservedEnds {
    const observedState: ObservedEnds = new Map()
    for (const [id, port] of ports)
      if (!port.workload.unmanaged && (workloads === "all" || workloads.has(id)))
        observedState.set(id, this.#observeEnd(id, port))
    return observedState
  }

  /** Follows an interface that the owner of an attached namespace has renamed; `port` then has the new name. */
  #observeEnd(id: string, port: PortState): ObservedInterface | null {
    const { kernel, catalog, onRenamed } = this.#o
    const { netns, ifname, mac } = port.workload
    const observed = kernel.observeInterface(netns, ifname)
    const endpoint = catalog.endpoints.get(id)
    const keepsNewName = endpoint && rulesOf(endpoint).onRename === "record"
    if (!keepsNewName || observed?.alias === mark(id) || observed?.mac === mac) return observed
    const renamed = kernel.observeMarked(netns, mark(id), mac)
    if (renamed === null) return observed
    port.workload = { ...port.workload, ifname: renamed.name }
    onRenamed(id, ifname, renamed.name)
    return renamed
  }

  /** Carries out a repair. Ports in `ns` forward again at once. */
  #carryOut(
    planned: Operation[],
    observedState: ObservedState,
    ns: NamespacePath,
    ports: ReadonlyMap<string, PortState>,
  ): void {
    const operations = this.additiveOnly ? withoutLosses(planned) : planned
    if (operations.length === 0) return
    this.#o.repairs.apply(operations, observedState)
    // Reading a port makes the kernel update its carrier state at once, so that it forwards without delay.
    for (const { device } of ports.values()) this.#o.kernel.observeInterface(ns, device)
  }
}

/** Keeps deletions only of objects that the same plan creates again. */
function withoutLosses(planned: readonly Operation[]): Operation[] {
  const created = new Set(planned.flatMap((o) => (o.op.endsWith("-add") && "name" in o ? [`${o.ns} ${o.name}`] : [])))
  return planned.filter((o) => {
    if (o.op === "link-del") return created.has(`${o.ns} ${o.name}`)
    return !o.op.endsWith("-del") && o.op !== "sysctl-restore"
  })
}

function endsOf(
  ports: ReadonlyMap<string, PortState>,
  ends: ObservedEnds,
): NonNullable<ObservedState["workloadInterfaces"]> {
  return [...ends].map(([id, observed]) => ({ ...ports.get(id)!.workload, observed }))
}
