/** Probes whether this host forwards from a router namespace to one prefix of a route. */
import type { Kernel } from "../../kernel/kernel.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { guessedTargets, isIn, type RouteTarget } from "../../model/routing/route-probe.ts"
import { EGRESS_DEVICE } from "../../model/routing/router-namespace.ts"
import type { CauseSearch } from "../observations/cause-search.ts"
import type { ProbeResult } from "../observations/monitor.ts"
import type { HostProber, ProbeSender } from "../forwarding/host-prober.ts"

/** The most servers of the destination that one probe is addressed to. */
const CONTACTS_TRIED_MAX = 8

export interface HostPathOptions {
  kernel: Pick<Kernel, "routerNamespaces" | "diagnostics">
  prober: Pick<HostProber, "probe">
  causes: CauseSearch
}

export class HostPath {
  /**
   * The target that is tried first: the last one that passed here, or on the node that runs the router. A firewall may
   * admit only some servers and ports, so one target that passes is enough.
   */
  known: RouteTarget | null = null
  /** The first target of the last probe that failed, and the device by which it should have left. */
  #failed: { target: RouteTarget; leavesBy: string | undefined; isLost: boolean } | null = null

  constructor(
    private readonly deps: HostPathOptions,
    private readonly prefix: string,
  ) {}

  /** Probes the path once. A failure's detail is worded to follow the node's name. Throws the kernel's errors. */
  async probe(sender: ProbeSender): Promise<ProbeResult> {
    const first = this.#firstTarget(sender)
    if (!first) return { state: "not_observed", detail: "the destination has no address beyond this host" }
    const result = await this.#probe(sender, [first])
    return result.state === "working"
      ? result
      : this.#probe(sender, [...this.#usable(sender, this.#candidates(sender)), first])
  }

  async findCause(sender: ProbeSender): Promise<FoundCause | null> {
    if (!this.#failed) return null
    const { target, leavesBy, isLost } = this.#failed
    const packet = { ...target, from: sender.from, arrivesAt: EGRESS_BRIDGE_NAME, leavesBy }
    // The trace of a probe that passes would name ovl's own rule, which stops it.
    return this.deps.causes.find([packet], isLost ? () => this.deps.prober.probe(sender, [target]) : undefined)
  }

  async #probe(sender: ProbeSender, targets: readonly RouteTarget[]): Promise<ProbeResult> {
    const caught = await this.deps.prober.probe(sender, targets)
    const ways = caught.filter(({ isLocal }) => !isLocal).map(({ target }) => this.#wayOf(sender, target))
    const passed = ways.find(({ device, leavesBy }) => device === (leavesBy ?? device))
    if (passed) {
      this.known = passed.target
      return { state: "working", detail: "a probe has passed this host's routing, firewall and NAT" }
    }
    if (ways.length < caught.length)
      return { state: "not_observed", detail: "a program of this host, such as a proxy, takes the route's packets" }
    const way = ways[0] ?? this.#wayOf(sender, targets[0]!)
    this.#failed = { ...way, isLost: ways.length === 0 }
    const detail = ways[0]
      ? `sends packets for ${this.prefix} by ${way.device} instead of ${way.leavesBy}`
      : `does not forward packets to ${this.prefix}`
    return { state: "failing", detail }
  }

  /** Returns the device by which the host routes the router's packets to the target, and the one that it should take. */
  #wayOf({ from }: ProbeSender, target: RouteTarget) {
    const leavesBy = this.#lanDevice(target)
    const route = leavesBy
      ? this.deps.kernel.diagnostics.route(HOST_NAMESPACE, target.to, from, EGRESS_BRIDGE_NAME)
      : null
    return { target, leavesBy, device: route?.device ?? leavesBy }
  }

  #firstTarget(sender: ProbeSender): RouteTarget | undefined {
    const [known] = this.#usable(sender, this.known ? [this.known] : [])
    return known ?? this.#usable(sender, this.#candidates(sender)).next().value
  }

  /** Returns the servers that have answered most recently, and then guesses within the host's route to the prefix. */
  #candidates({ ns }: ProbeSender): RouteTarget[] {
    const { routerNamespaces } = this.deps.kernel
    const contacts = routerNamespaces
      .contacts(ns, familyOf(this.prefix))
      .filter((each) => isIn(this.prefix, each))
      .sort((a, b) => a.answeredAgoMs - b.answeredAgoMs)
      .slice(0, CONTACTS_TRIED_MAX)
      .map(({ to, protocol, port }) => ({ to, protocol, port }))
    return [...contacts, ...guessedTargets(routerNamespaces.hostRoute(this.prefix)?.part ?? this.prefix)]
  }

  /** Leaves out the addresses of the network, of the egress bridge and of the host, which the route does not carry. */
  #usable({ ns }: ProbeSender, targets: readonly RouteTarget[]) {
    const { diagnostics } = this.deps.kernel
    return targets.values().filter(({ to }) => {
      const inside = diagnostics.route(ns, to, null)
      return (
        inside?.device === EGRESS_DEVICE &&
        inside.via !== null &&
        diagnostics.route(HOST_NAMESPACE, to, null)?.device !== "lo"
      )
    })
  }

  /** Returns the device of the LAN that has the target. Any device may be right for a target behind a gateway. */
  #lanDevice({ to }: RouteTarget): string | undefined {
    const { diagnostics, routerNamespaces } = this.deps.kernel
    const route = diagnostics.route(HOST_NAMESPACE, to, null)
    return route?.via === null && routerNamespaces.hostRoute(this.prefix)?.isDefault === false
      ? route.device
      : undefined
  }
}
