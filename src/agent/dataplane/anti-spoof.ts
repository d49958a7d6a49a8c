/**
 * Anti-spoofing rules of each bridge, as this process has written them. A port is allowed in one small transaction
 * before it exists. Rules of removed ports are deleted later, many at once: deleting is slow in the kernel, and a rule
 * for a port that does not exist admits nothing.
 */
import { Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"
import type { Catalog } from "../../model/catalog.ts"
import {
  type EgressState,
  hiddenNamespace,
  HOST_NAMESPACE,
  type NamespacePath,
  type PortState,
} from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { AntiSpoofPort, AntiSpoofState } from "../../model/kernel/firewall.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { desiredNetwork, networkBase, type NodeView, overlayPort } from "../../overlay/desired-network.ts"
import {
  antiSpoofPort,
  egressAntiSpoof,
  hasChecks,
  networkAntiSpoof,
  routerPorts,
} from "../../overlay/desired-rules.ts"
import type { AgentContext } from "../components.ts"
import type { AttachPlan } from "./plan-attach.ts"
import type { RepairTracker } from "./repair-tracker.ts"

/** Rules of removed ports are deleted together after this time. */
const REMOVED_PORTS_FLUSH_MS = 2_000

type OverlayState = Extract<AntiSpoofState, { place: "overlay" }>

interface BridgeRules {
  state: AntiSpoofState
  /** By device. */
  ports: Map<string, AntiSpoofPort>
  /** Removed ports whose rules are still in the kernel. */
  removed: Map<string, AntiSpoofPort>
}

export type AntiSpoofRulesOptions = Pick<AgentContext, "kernel" | "clock">

export class AntiSpoofRules {
  readonly #o: AntiSpoofRulesOptions
  readonly #bridges = new Map<NamespacePath, BridgeRules>()
  readonly #flush: Timer

  constructor(options: AntiSpoofRulesOptions) {
    this.#o = options
    this.#flush = new Timer(options.clock, () => {
      for (const ns of this.#bridges.keys()) this.#flushOne(ns)
    })
  }

  close(): void {
    this.#flush.cancel()
  }

  /**
   * Compares the kernel's rules with `state` and replaces them where they differ. True if this process had written them
   * before, so another program changed them.
   */
  repair(ns: NamespacePath, state: AntiSpoofState): boolean {
    this.#flushOne(ns)
    const known = this.#bridges.has(ns)
    this.#note(ns, state)
    return this.#writeIfDifferent(ns, state) && known
  }

  /** `repair` with the state that was written last. */
  recheck(ns: NamespacePath): boolean {
    const guarded = this.#bridges.get(ns)
    if (!guarded) return false
    this.#flushOne(ns)
    return this.#writeIfDifferent(ns, { ...guarded.state, ports: [...guarded.ports.values()] })
  }

  #writeIfDifferent(ns: NamespacePath, state: AntiSpoofState): boolean {
    if (this.#o.kernel.antiSpoofMatches(ns, state)) return false
    this.#o.kernel.applyAntiSpoof(ns, state)
    return true
  }

  /** Writes the rules of a new bridge. */
  install(ns: NamespacePath, state: AntiSpoofState): void {
    this.#o.kernel.applyAntiSpoof(ns, state)
    this.#note(ns, state)
  }

  /** Admits the replies to health checks or the packets of routers, or ends that. */
  amend(ns: NamespacePath, change: Pick<OverlayState, "hasChecks" | "routerPorts">): void {
    const guarded = this.#bridges.get(ns)
    if (guarded?.state.place !== "overlay") return
    const state = { ...guarded.state, ...change }
    if (!Bun.deepEquals(state, guarded.state)) this.install(ns, { ...state, ports: [...guarded.ports.values()] })
  }

  /** True if another program had removed the table or a part of it, which is then written again. */
  allowPorts(ns: NamespacePath, ports: readonly AntiSpoofPort[]): boolean {
    const guarded = this.#bridges.get(ns)
    if (!guarded) return false
    const before = ports.flatMap(({ device }) => guarded.removed.get(device) ?? guarded.ports.get(device) ?? [])
    try {
      this.#o.kernel.changeAntiSpoofPorts(ns, before, ports)
    } catch (error) {
      if (!isErrno(error, "ENOENT")) throw error
      const all = new Map([...guarded.ports, ...ports.map((port) => [port.device, port] as const)])
      this.install(ns, { ...guarded.state, ports: [...all.values()] })
      return true
    }
    for (const port of ports) {
      guarded.removed.delete(port.device)
      guarded.ports.set(port.device, port)
    }
    return false
  }

  /** True if the port's rules were last written like this. */
  hasPort(ns: NamespacePath, port: AntiSpoofPort): boolean {
    return Bun.deepEquals(this.#bridges.get(ns)?.ports.get(port.device), port)
  }

  /** Marks the rules of a removed port for deletion. */
  removePort(ns: NamespacePath, device: string): void {
    const guarded = this.#bridges.get(ns)
    const port = guarded?.ports.get(device)
    if (!guarded || !port) return
    guarded.ports.delete(device)
    guarded.removed.set(device, port)
    this.#flush.setUnlessPending(REMOVED_PORTS_FLUSH_MS)
  }

  /** Call when the bridge is gone. `remove` also deletes its rules; if that fails, the bridge stays known. */
  forget(ns: NamespacePath, remove = false): void {
    if (remove && this.#bridges.has(ns)) this.#o.kernel.applyAntiSpoof(ns, null)
    this.#bridges.delete(ns)
  }

  #note(ns: NamespacePath, state: AntiSpoofState): void {
    const ports = new Map(state.ports.map((port) => [port.device, port]))
    this.#bridges.set(ns, { state: { ...state, ports: [] }, ports, removed: new Map() })
  }

  /** Rules that cannot be deleted are found by the next `repair`. */
  #flushOne(ns: NamespacePath): void {
    const gone = this.#bridges.get(ns)?.removed
    if (!gone || gone.size === 0) return
    // It fails if the rules or the namespace are already gone.
    tryOr(null, () => this.#o.kernel.changeAntiSpoofPorts(ns, [...gone.values()], []))
    gone.clear()
  }
}

// Keeps the anti-spoofing rules in step with the data plane's operations.

export interface AntiSpoofSyncOptions extends AntiSpoofRulesOptions {
  nodeId: string
  catalog: Catalog
  repairs: RepairTracker
}

export class AntiSpoofSync {
  readonly #o: AntiSpoofSyncOptions
  readonly #rules: AntiSpoofRules

  constructor(options: AntiSpoofSyncOptions) {
    this.#o = options
    this.#rules = new AntiSpoofRules({ kernel: options.kernel, clock: options.clock })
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
      for (const [ns, ofBridge] of Map.groupBy(added, ([place]) => place)) {
        const own = ofBridge.map(([, port]) => port)
        if (this.#rules.allowPorts(ns, own)) this.#report(ns)
      }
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

  /** Call when the link-local addresses of a local endpoint may have changed. */
  updatePort(endpoint: EndpointRecord): void {
    const { catalog, repairs } = this.#o
    const network = networkBase(catalog, endpoint.nodeId, endpoint.networkId)
    if (!network) return
    const port = antiSpoofPort(overlayPort(catalog, endpoint, network))
    repairs.attempt(`endpoint ${endpoint.name}`, () => this.#rules.allowPorts(network.netns, [port]))
  }

  /** Call when services have changed, with the networks that are in the kernel. */
  followChecks(networkIds: Iterable<string>): void {
    for (const id of networkIds) {
      const ns = hiddenNamespace(id)
      const isWanted = hasChecks(this.#o.catalog, id) || undefined
      this.#o.repairs.attempt(`anti-spoofing rules in ${ns}`, () => this.#rules.amend(ns, { hasChecks: isWanted }))
    }
  }

  /** Call when the routes of these networks or their routers have changed. */
  followRouters(networkIds: Iterable<string>): void {
    const { catalog, nodeId, repairs } = this.#o
    for (const id of networkIds) {
      const ns = hiddenNamespace(id)
      repairs.attempt(`anti-spoofing rules in ${ns}`, () =>
        this.#rules.amend(ns, { routerPorts: routerPorts(catalog, nodeId, id) }),
      )
    }
  }

  /** True if the rules that were written last are right for the port. Reads no kernel state. */
  allows(ns: NamespacePath, port: PortState): boolean {
    return this.#rules.hasPort(ns, antiSpoofPort(port))
  }

  checkNetwork(id: string, view: NodeView): void {
    const { catalog } = this.#o
    const state = desiredNetwork(catalog, view, id)
    if (state !== null) this.#repair(state.netns, networkAntiSpoof(catalog, view.nodeId, state))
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
