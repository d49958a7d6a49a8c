/**
 * Keeps the host's firewall rules. One job reads and writes them, in the background wherever iptables has to run. The rules
 * are read only when other programs may have changed them.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError, OvlError, tryOr } from "../../base/errors.ts"
import { runBlocking, type Steps } from "../../base/steps.ts"
import type { Change } from "../../model/cluster-state.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState, PublishedPort } from "../../model/kernel/firewall.ts"
import { formatPortMapping } from "../../model/ports/port-mapping-text.ts"
import { ownVxlan } from "../../overlay/desired-rules.ts"
import type { EdgeWorkload } from "../../overlay/edge-workloads.ts"
import { loopbackPorts } from "../../overlay/services/ports.ts"
import { touches } from "../components.ts"
import type { Repair } from "../events/repair.ts"
import type { EdgeFilter } from "./edge/edge-filter.ts"
import { SourceLists } from "./edge/source-lists.ts"
import {
  FirewallInputs,
  type FirewallInputsOptions,
  type FirewallNeeds,
  type Inputs,
  NO_PORTS,
} from "./firewall-inputs.ts"
import type { Jobs } from "./jobs.ts"
import type { Part, PartContext, Pass, PassRequest, Update } from "./part.ts"
import { StaleConnections } from "./stale-connections.ts"

/** The report of one repair lists at most this many rules. */
export const REPORTED_RULES_MAX = 5
/** The VXLAN filter follows the networks without an endpoint on this node this long after the last change of a network. */
export const VNI_WRITE_DELAY_MS = 1_000
const IPV6_EGRESS: FirewallNeeds = { networks: false, egress: true, ipv6Egress: true }

export interface HostFirewallOptions extends PartContext, FirewallInputsOptions {
  edge: Pick<EdgeFilter, "check" | "published" | "setPublished" | "onChange">
  /** Returns which links are in the kernel, or are about to be created by a full reconcile. */
  needs: () => FirewallNeeds
  /** Called with all published ports each time the rules have been written. */
  onPublished: (ports: readonly PublishedPort[]) => void
}

export class HostFirewall implements Part {
  readonly #inputs: FirewallInputs
  readonly #job: Jobs
  readonly #stale: StaleConnections
  readonly #sources: SourceLists
  /**
   * This timer is pending while the VXLAN filter may lack the VNIs of new networks, or still have those of removed ones.
   * Nothing waits for that write. A new network has no VXLAN device here before its first attach, which writes the rules
   * first, and a VNI that stays in the filter only drops packets.
   */
  readonly #vniWrite: Timer
  /**
   * The rules that are in the kernel, with their inputs, or null while they are unknown. They stay known during a write
   * that only follows the VNIs of other nodes' networks.
   */
  #written: { inputs: Inputs; rules: FirewallState } | null = null
  /** The inputs of the last write, even a failed one, and of the write in progress. */
  #attempted: Inputs[] = []
  #failure: OvlError | null = null
  #isCheckDue = false
  /** The needs of the attaches that wait for their rules, or are expected. */
  readonly #holds = new Set<FirewallNeeds>()
  /** The ports that were published when the rules were last written, or null before the first write. */
  #published: readonly PublishedPort[] | null = null
  /** The number of addresses that workloads with closed egress have on each bridge. No entry is 0. */
  readonly #closedSources = new Map<string, number>()

  constructor(private readonly deps: HostFirewallOptions) {
    this.#inputs = new FirewallInputs(deps)
    this.#job = deps.scheduler.jobs({ part: "firewall", stage: "tables", work: () => this.#run() })
    this.#stale = new StaleConnections(deps)
    this.#sources = new SourceLists(deps)
    this.#vniWrite = new Timer(deps.clock, () => this.#writeVnis())
    deps.edge.onChange((before, after) => {
      const former = this.#closedBridges()
      this.#countClosedSources(after, 1)
      this.#countClosedSources(before, -1)
      // The listener must not throw. The next check of the rules repeats the call, and reports its error.
      if (!Bun.deepEquals(former, this.#closedBridges()))
        tryOr(undefined, () => this.#keepThroughFlush({ areRulesWritten: false }))
    })
  }

  /** Resolves when the write that `update` has started has ended. It is null if no such write is running. */
  get pendingWrite(): Promise<unknown> | null {
    return this.#job.pending()
  }

  /**
   * Starts to write the rules if a change of their inputs concerns this node. It never throws; a failure is recorded as a
   * fault and retried.
   */
  update(): void {
    if (!tryOr(false, () => this.#suffices(this.#currentInputs()))) this.#job.request()
  }

  /** A full reconcile, a removal and an attach each write the rules themselves, when their links need it. */
  applyBatch({ changes, hasFullPass, hasRemoval }: Update): void {
    const { presence } = this.deps
    if (hasFullPass) return
    if (touches(changes, "network")) this.#vniWrite.set(VNI_WRITE_DELAY_MS)
    const isAttach = ({ type, value }: Change) => type === "endpoint" && value !== null && presence.isAttaching(value)
    const hasOnlyAttaches = changes.length > 0 && changes.every(isAttach)
    if (!hasRemoval && !hasOnlyAttaches) this.update()
  }

  afterRemoval(): void {
    this.update()
  }

  /**
   * Only a partial reconcile and a periodic check read the rules here. A full reconcile does it in `prepare`, when it
   * knows its links.
   */
  beginPass({ kind, namespaces, withHost }: PassRequest): void {
    const readDevices = () => this.#inputs.readForeignDevices()
    const hasOtherDevices =
      namespaces.has(HOST_NAMESPACE) && this.deps.scheduler.attempt({ part: "host devices" }, readDevices)
    if (kind !== "full" && (withHost || hasOtherDevices)) this.#check()
  }

  /**
   * Checks the host's firewall rules before a full reconcile creates links. If the rules do not cover the links, as at
   * the daemon's start, this blocks until they do. If a background read or write of the rules is running, the reconcile
   * is deferred instead.
   */
  prepare({ networks }: Pass): Promise<unknown> | null {
    const isCovered = tryOr(false, () => this.#covers([...networks.keys(), ...this.deps.ports.transitIds]))
    if (!isCovered && this.#job.isIdle) {
      this.#isCheckDue = true
      this.#job.runBlocking()
      return null
    }
    this.#check()
    if (isCovered) return null
    this.update()
    return this.pendingWrite
  }

  /**
   * A full reconcile may have removed the last links that needed rules. A running removal writes the rules at its end.
   */
  endPass({ kind }: Pass): void {
    if (kind === "full" && !this.deps.removals.isBusy) this.update()
  }

  /** Calls `create` when the rules cover `needs`, synchronously if they do. Throws the errors of the write and of `create`. */
  async whenCovered(needs: FirewallNeeds, create: () => void): Promise<void> {
    const { removals, timer } = this.deps
    removals.finish()
    this.#holds.add(needs)
    try {
      this.update()
      const write = this.#job.pending()
      const failure = write ? (await write)?.error : this.#written ? null : this.#failure
      if (failure) throw failure
      create()
      this.#holds.delete(needs)
    } catch (error) {
      // The rules that were written for the failed attach are taken back before it is answered.
      this.#holds.delete(needs)
      this.update()
      timer.requestReconcile()
      await this.pendingWrite
      throw error
    }
  }

  /** Makes the rules cover an egress bridge with IPv6, whether or not it exists, until this is called with false. */
  expectIpv6Egress(isExpected: boolean): void {
    if (isExpected) this.#holds.add(IPV6_EGRESS)
    else this.#holds.delete(IPV6_EGRESS)
    this.update()
  }

  /** Runs a removal that awaits `settled`. Throws what `remove` throws, or `port_not_closed` if a port stays published. */
  async closingPorts<T>(remove: () => Promise<T>): Promise<T> {
    const before = this.#unclosedPorts()
    const result = await remove()
    const { added } = portChanges(before, this.#unclosedPorts())
    if (added.length === 0) return result
    const message = `still published: ${added.map(formatPortMapping).join(", ")}: ${this.#failure!.message}`
    throw new OvlError("port_not_closed", message, {
      hint: "the rest is done, and the daemon retries; see `ovl status`",
    })
  }

  /** Returns the changes that the rules need, one line each. The list is empty while a write is due or running. */
  difference(): string[] {
    if (this.#vniWrite.isPending) this.#writeVnis()
    const isAboutToChange = this.#vniWrite.isPending || !this.#job.isIdle
    if (isAboutToChange && !this.#isCurrent()) return []
    return runBlocking(this.deps.kernel.firewallDifference(this.#inputs.rulesFor(this.#currentInputs())))
  }

  close(): Promise<void> | undefined {
    if (this.#vniWrite.isPending) this.#writeVnis()
    this.#vniWrite.close()
    return this.#job.drain()?.then(() => this.#stale.close()) ?? this.#stale.close()
  }

  /** Starts the delayed write of VNIs, unless links are being deleted: a VXLAN device must not outlast its filter. */
  #writeVnis(): void {
    if (this.deps.removals.isBusy) return this.#vniWrite.set(VNI_WRITE_DELAY_MS)
    this.#vniWrite.cancel()
    if (!this.#isCurrent()) this.#job.requestUnawaited()
  }

  #isCurrent(): boolean {
    return tryOr(false, () => this.#written !== null && isSame(this.#written.inputs, this.#currentInputs()))
  }

  /**
   * Returns true if the rules in the kernel, and those of the write in progress, differ from these inputs at most in the
   * VNIs of networks without an endpoint on this node.
   */
  #suffices(inputs: Inputs): boolean {
    if (this.#written === null || !isSameButForVnis(this.#written.inputs, inputs)) return false
    return [this.#written.inputs, ...this.#attempted].every((each) => this.#inputs.haveSameLocalVnis(each, inputs))
  }

  /** Starts to read the rules, and to write them if they differ. What other programs have changed counts as a repair. */
  #check(): void {
    this.#isCheckDue = true
    this.#job.requestUnawaited()
  }

  #currentInputs(): Inputs {
    return this.#inputs.current([this.deps.needs(), ...this.#holds])
  }

  /** Returns the ports that a failed write has left in the kernel. */
  #unclosedPorts(): readonly PublishedPort[] {
    return this.#failure ? portChanges(this.#published ?? NO_PORTS, this.#inputs.publishedPorts()).gone : NO_PORTS
  }

  /** Returns true if the last write, and the one in progress, both cover these networks and the egress bridge. */
  #covers(networkIds: readonly string[]): boolean {
    const bridge = this.#inputs.bridgeOf(this.deps.needs())
    const covers = (inputs: Inputs) => networkIds.every(inputs.coversNetwork) && [inputs.bridge, ""].includes(bridge)
    return this.#attempted.length > 0 && this.#attempted.every(covers)
  }

  *#run(): Steps<void> {
    const isCheck = this.#isCheckDue
    this.#isCheckDue = false
    try {
      yield* isCheck ? this.#repair() : this.#writeChanges()
      this.#failure = null
    } catch (error) {
      // A failed write of VNIs may have reached the kernel.
      if (this.#written?.inputs.vnis !== this.#attempted.at(-1)?.vnis) this.#written = null
      this.#failure = asOvlError(error, "firewall")
      throw this.#failure
    } finally {
      this.#attempted = this.#attempted.slice(-1)
    }
  }

  *#writeChanges(): Steps<void> {
    const before = this.#written
    const inputs = this.#currentInputs()
    if (before && isSame(before.inputs, inputs)) return
    this.#attempted.push(inputs)
    this.#sources.beforeNat(inputs)
    const hasOnlyOtherPorts = before?.inputs.key === inputs.key && before.inputs.vnis === inputs.vnis
    let rules = hasOnlyOtherPorts ? this.#changePorts(before.rules, inputs.ports) : null
    if (rules === null) {
      if (!this.#suffices(inputs)) this.#written = null
      rules = this.#inputs.rulesFor(inputs)
      this.deps.kernel.beginFirewallWrite(rules, this.#closedBridges())
      this.deps.edge.check()
      yield* this.deps.kernel.applyFirewall(rules)
    }
    this.#recordWritten(inputs, rules, false)
    this.#sources.afterNat(inputs)
  }

  /** Writes only the entries of changed ports, and returns the new rules. Returns null if the change needs more than that. */
  #changePorts(before: FirewallState, published: readonly PublishedPort[]): FirewallState | null {
    if (before.egress === null) return null
    const rules = { ...before, egress: { ...before.egress, published } }
    const { gone, added } = portChanges(before.egress.published, published)
    return this.deps.kernel.changePublishedPorts(rules, gone, added) ? rules : null
  }

  *#repair(): Steps<void> {
    const { kernel, scheduler } = this.deps
    this.#inputs.readForeignDevices()
    const before = this.#written
    const inputs = this.#currentInputs()
    const wanted = this.#inputs.rulesFor(inputs)
    this.#attempted.push(inputs)
    if (!this.#suffices(inputs)) this.#written = null
    const mayBeFlushed = kernel.beginFirewallWrite(wanted, this.#closedBridges())
    const difference = yield* kernel.firewallDifference(wanted)
    let byOthers: string[] = []
    if (difference.length > 0) {
      if (before?.inputs.vnis === inputs.vnis) this.#written = null
      // What follows from a new VNI, or from a new device or route of the host, is not a change by others.
      if (before)
        byOthers = Bun.deepEquals(before.rules, wanted) ? difference : yield* kernel.firewallDifference(before.rules)
      if (byOthers.length > 0) this.#written = null
    }
    if (mayBeFlushed || difference.length > 0) this.deps.edge.check()
    this.#sources.beforeNat(inputs)
    if (difference.length > 0) yield* kernel.applyFirewall(wanted)
    this.#recordWritten(inputs, wanted, difference.length > 0)
    if (byOthers.length > 0) scheduler.report(firewallRepair(byOthers))
    this.#sources.afterNat(inputs)
  }

  #keepThroughFlush({ areRulesWritten }: { areRulesWritten: boolean }): void {
    if (this.#written) this.deps.kernel.keepThroughFlush(this.#written.rules, this.#closedBridges(), areRulesWritten)
  }

  #closedBridges(): string[] {
    return [...this.#closedSources.keys()].sort()
  }

  #countClosedSources(workload: EdgeWorkload | undefined, step: 1 | -1): void {
    if (!workload?.policy.isClosed) return
    for (const { bridge } of workload.sources) {
      const count = (this.#closedSources.get(bridge) ?? 0) + step
      if (count > 0) this.#closedSources.set(bridge, count)
      else this.#closedSources.delete(bridge)
    }
  }

  /** `wasRepaired` means that connections to any published port may have begun without the port's rules. */
  #recordWritten(inputs: Inputs, rules: FirewallState, wasRepaired: boolean): void {
    const { clusterState, nodeId, kernel, onPublished } = this.deps
    const before = this.#published
    const { ports, servicePorts } = inputs
    this.#written = { inputs, rules }
    this.#published = ports
    kernel.untrackVxlan(ownVxlan(rules, clusterState.nodes.get(nodeId)?.address))
    kernel.probeLog.setWanted(rules.vxlan !== null)
    this.#keepThroughFlush({ areRulesWritten: true })
    onPublished(servicePorts ? [...ports, ...loopbackPorts(servicePorts)] : ports)
    this.#stale.servicePortsChanged(servicePorts, wasRepaired)
    if (before === null) return
    const { gone, added } = portChanges(before, ports)
    this.#stale.portsChanged(gone, wasRepaired ? ports : added, ports)
  }
}

function isSame(a: Inputs, b: Inputs): boolean {
  return a.vnis === b.vnis && isSameButForVnis(a, b)
}

function isSameButForVnis(a: Inputs, b: Inputs): boolean {
  if (a.key !== b.key || a.ports.length !== b.ports.length) return false
  return a.ports === b.ports || portChanges(a.ports, b.ports).added.length === 0
}

/** Returns the ports that have gone and come. Ports of unchanged records are the same objects, and are not compared. */
function portChanges(before: readonly PublishedPort[], now: readonly PublishedPort[]) {
  const byText = (ports: Set<PublishedPort>) => new Map([...ports].map((port) => [portText(port), port]))
  const old = new Set(before)
  const fresh = new Set(now)
  const left = byText(old.difference(fresh))
  const came = byText(fresh.difference(old))
  return {
    gone: [...left].flatMap(([text, port]) => (came.has(text) ? [] : port)),
    added: [...came].flatMap(([text, port]) => (left.has(text) ? [] : port)),
  }
}

function portText(port: PublishedPort): string {
  return `${formatPortMapping(port)} ${port.to} ${port.to6} ${port.publishFrom}`
}

/** Describes a repair of the firewall by its first lines, since after `iptables -F` the whole rule set differs. */
export function firewallRepair(lines: readonly string[]): Repair {
  const more = lines.length > REPORTED_RULES_MAX ? [`and ${lines.length - REPORTED_RULES_MAX} more`] : []
  const found = [...lines.slice(0, REPORTED_RULES_MAX), ...more].join("; ")
  const finding = { object: "iptables rules", expected: "as ovl made them", found: `not so: ${found}` }
  return { findings: [finding], plan: `iptables-restore --noflush: ${found}` }
}
