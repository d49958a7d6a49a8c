/** Keeps the anti-spoofing rules of the networks' bridges and of the egress bridge in step with their ports. */
import { hasGatewayApi } from "../../model/networks/consul-mode.ts"
import { type Steps, waitFor } from "../../base/steps.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import {
  HOST_NAMESPACE,
  hiddenNamespace,
  type NamespacePath,
  type NetworkState,
  type PortState,
} from "../../model/kernel/dataplane.ts"
import type { AntiSpoofState } from "../../model/kernel/firewall.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { networkBase, overlayPort } from "../../overlay/desired-network.ts"
import {
  antiSpoofPort,
  closedSubnets,
  egressAntiSpoof,
  hasChecks,
  networkAntiSpoof,
  routerPorts,
} from "../../overlay/desired-rules.ts"
import { touches } from "../components.ts"
import { AntiSpoofTables } from "./anti-spoof-tables.ts"
import { endOfSlice, type Jobs } from "./jobs.ts"
import type { Part, PartContext, Pass, PassRequest, Update } from "./part.ts"
import type { AttachPlan } from "./plan-attach.ts"

const PART = "anti-spoofing rules"

export class AntiSpoofing implements Part {
  readonly #tables: AntiSpoofTables
  /** These jobs compare large tables. The job for the whole node compares that of the egress bridge. */
  readonly #comparisons: Jobs

  constructor(private readonly deps: PartContext) {
    this.#tables = new AntiSpoofTables(deps)
    this.#comparisons = deps.scheduler.jobs({ part: PART, stage: "tables", work: (id) => this.#compareLater(id) })
  }

  /**
   * Updates the anti-spoofing rules for the health checks of services, a network's `--consul` and closing, and the
   * link-local addresses of local endpoints.
   */
  applyBatch({ snapshot, changes, localEndpoints, hasFullPass }: Update): void {
    const { clusterState, programmed } = this.deps
    const concernsGateways = snapshot || touches(changes, "service", "network")
    for (const id of concernsGateways ? programmed.networksInKernel() : []) {
      const hasConsul = hasGatewayApi(clusterState.networks.get(id)) || undefined
      this.#attempt(id, (ns) =>
        this.#tables.amend(ns, {
          hasChecks: hasChecks(clusterState, id) || undefined,
          hasConsul,
          closedSubnets: closedSubnets(clusterState, id),
        }),
      )
    }
    for (const endpoint of hasFullPass ? [] : localEndpoints) if (endpoint.linkLocal) this.#updatePort(endpoint)
  }

  /** Carries out an attach. Ports on existing bridges are allowed first; the rules of a new bridge follow its creation. */
  applyAttach({ operations, newBridges, ports }: AttachPlan): void {
    const added = ports.filter(([ns]) => !newBridges.has(ns))
    try {
      for (const [ns, bridgePorts] of Map.groupBy(added, ([place]) => place)) {
        const own = bridgePorts.map(([, port]) => port)
        if (this.#tables.allowPorts(ns, own)) this.#report(ns)
      }
      this.deps.kernel.apply(operations, "all-or-nothing")
    } catch (error) {
      for (const [ns, { device }] of added) this.#tables.removePort(ns, device)
      throw error
    }
    for (const [ns, state] of newBridges) {
      const own = ports.filter(([portNamespace]) => portNamespace === ns).map(([, port]) => port)
      this.#tables.install(ns, { ...state, ports: [...state.ports, ...own] })
    }
  }

  afterRemoval(operations: readonly Operation[]): void {
    for (const operation of operations) {
      if (operation.op === "netns-del") this.#tables.forget(operation.ns)
      else if (operation.op === "link-del") this.#tables.removePort(operation.ns, operation.name)
      else if (operation.op === "sysctl-restore") this.#tables.forget(HOST_NAMESPACE, true)
    }
  }

  beginPass({ withHost }: PassRequest): void {
    if (withHost) this.#check(undefined)
  }

  /**
   * Repairs a network's anti-spoofing table. The periodic check does not know the network's ports, so it compares the
   * table with what was written last.
   */
  reconcileNetwork(id: string, desired: NetworkState | null, { kind }: Pass): void {
    const { clusterState, nodeId } = this.deps
    if (kind === "scrub") this.#check(id)
    else if (desired) this.#check(id, networkAntiSpoof(clusterState, nodeId, desired))
  }

  endPass({ egress }: Pass): void {
    if (egress) this.#check(undefined, egressAntiSpoof(egress))
    else if (egress === null)
      this.deps.scheduler.removing(() => this.#attempt(undefined, (ns) => this.#tables.forget(ns, true)))
  }

  /**
   * Repairs a table by `state`, or without one by what was written last. A large table is compared in a turn of its own,
   * unless it is missing or has to change.
   */
  #check(networkId: string | undefined, state?: AntiSpoofState): void {
    this.#attempt(networkId, (ns) => {
      if (this.#tables.isLargeAndKnown(ns, state)) return this.#comparisons.request(networkId)
      return state ? this.#repair(ns, state) : this.#tables.recheck(ns)
    })
  }

  *#compareLater(networkId: string): Steps<void> {
    const { timer, programmed, removals } = this.deps
    yield* endOfSlice()
    if (removals.isBusy) yield* waitFor(removals.idle())
    if (timer.isClosed || (networkId && !programmed.networksInKernel().includes(networkId))) return
    const ns = networkId ? hiddenNamespace(networkId) : HOST_NAMESPACE
    if (this.#tables.recheck(ns)) this.#report(ns)
  }

  /**
   * Until a server answers, an inherited table stays as it is, because it may be newer than the cached cluster state. A
   * missing table is written at once: after a reboot, the ports must not be unguarded meanwhile.
   */
  #repair(ns: NamespacePath, state: AntiSpoofState): boolean {
    const repair = () => this.#tables.repair(ns, state)
    return this.#tables.isInherited(ns) ? (this.deps.scheduler.removing(repair) ?? false) : repair()
  }

  close(): void {
    this.#tables.close()
  }

  /**
   * Updates which ports of these networks may forward as routers. Call this when their routes or routers have changed.
   */
  followRouters(networkIds: Iterable<string>): void {
    const { clusterState, nodeId } = this.deps
    for (const id of networkIds)
      this.#attempt(id, (ns) => this.#tables.amend(ns, { routerPorts: routerPorts(clusterState, nodeId, id) }))
  }

  /** Returns true if the rules that were written last are right for the port. It reads nothing from the kernel. */
  allows(ns: NamespacePath, port: PortState): boolean {
    return this.#tables.hasPort(ns, antiSpoofPort(port))
  }

  /** Compares the kernel's table with `state`. The rules of ports that were just removed are no difference. */
  matches(ns: NamespacePath, state: AntiSpoofState): boolean {
    return this.#tables.matches(ns, state)
  }

  #updatePort(endpoint: EndpointRecord): void {
    const { clusterState, scheduler } = this.deps
    const { nodeId, networkId, name } = endpoint
    const network = networkBase(clusterState, nodeId, networkId)
    if (!network) return
    const port = antiSpoofPort(overlayPort(clusterState, endpoint, network))
    const subject = { part: PART, networkId, step: `endpoint ${name}` }
    scheduler.attempt(subject, () => this.#tables.allowPorts(network.netns, [port]))
  }

  /** Writes the table of a network, or without an id that of the egress bridge. `write` returns true for a repair. */
  #attempt(networkId: string | undefined, write: (ns: NamespacePath) => unknown): void {
    const ns = networkId === undefined ? HOST_NAMESPACE : hiddenNamespace(networkId)
    if (this.deps.scheduler.attempt({ part: PART, networkId }, () => write(ns))) this.#report(ns)
  }

  #report(ns: NamespacePath): void {
    const object = `nf_tables table bridge ovl in ${ns === HOST_NAMESPACE ? "the host" : ns}`
    const findings = [{ object, expected: "as ovl made it", found: "something else" }]
    this.deps.scheduler.report({ findings, plan: `nft -f: ${object}` })
  }
}
