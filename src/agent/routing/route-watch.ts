/**
 * Observes one prefix of a route in two parts: the path through this host, and the answers from the destination. Only
 * probes of ovl's own count as obstacles. Workloads' unanswered connections cause a warning at most.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { macOfAddress } from "../../model/addresses/mac.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import type { Egress } from "../../model/endpoints/endpoint.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import { isIn, type RouteTarget, silentContacts } from "../../model/routing/route-probe.ts"
import type { probe } from "../checks/probes.ts"
import type { ProbeSender } from "../forwarding/host-prober.ts"
import { type Failure, inconclusive, Monitor, type MonitorOptions, type ProbeResult } from "../observations/monitor.ts"
import type { LocalDrops } from "../observations/local-drops.ts"
import { HostPath, type HostPathOptions } from "./host-path.ts"

export const ROUTE_PROBE_MS = 6_000
const CONNECT_TIMEOUT_MS = 1_500
/** An answer to a workload shows for this long that the destination is reachable. */
const ANSWER_FRESH_MS = 60_000
/** The most silent addresses that a symptom names. */
const NAMED_MAX = 3

export interface RouteWatchOptions extends HostPathOptions {
  clock: Clock
  /** The servers that the operator has named with `--route-probe`. */
  routeProbes: readonly RouteTarget[]
  connect: typeof probe
  drops: Pick<LocalDrops, "reason">
  /** Whether ovl has changes of the kernel still to make, so that a lost probe proves nothing. */
  isChanging(): boolean
}

/** The namespace from which a route is probed. */
export interface WatchSource {
  ns: NamespacePath
  /** The interface on the egress bridge; null for a route with `--device`, which bypasses the host's IP stack. */
  egress: Egress | null
  /** True for the router itself, and false on a node that stands by. */
  isRouter: boolean
}

export interface RouteFault extends Failure {
  /**
   * What has failed: this host's forwarding, a server of `--route-probe`, or the workloads' connections. A host that
   * has never passed a probe is a `filter`, because its firewall may admit exactly the servers that workloads will use.
   */
  kind: "host" | "filter" | "server" | "connections"
}

type Part = "host" | "destination"

export class RouteWatch {
  readonly path: HostPath
  readonly #servers: readonly RouteTarget[]
  readonly #monitors = new Map<Part, Monitor>()
  /** The parts that have no result from the present source yet. */
  readonly #undecided = new Set<Part>()
  /** The failures found from an earlier source. Each holds until the present source has a result. */
  readonly #inherited = new Map<Part, Failure>()
  #source: WatchSource | null = null
  /** Since when the host has forwarded without a failed probe, on the monotonic clock. */
  #forwardsSince = 0
  #silent: RouteTarget | null = null
  #hasPassed = false

  constructor(
    private readonly deps: RouteWatchOptions,
    private readonly prefix: string,
  ) {
    this.#servers = deps.routeProbes.filter((each) => isIn(prefix, each))
    this.path = new HostPath(deps, prefix)
  }

  get fault(): RouteFault | null {
    const host = this.#failureOf("host")
    const destination = this.#failureOf("destination")
    if (host) return { ...host, kind: this.path.known ? "host" : "filter" }
    return destination && { ...destination, kind: this.#servers.length > 0 ? "server" : "connections" }
  }

  /** Whether probes from the present source have had a result. */
  get isDecided(): boolean {
    return this.#source !== null && this.#undecided.size === 0
  }

  /** Whether the route has been without an obstacle at some time, according to probes from the present source. */
  get hasPassed(): boolean {
    return this.#hasPassed
  }

  /** Starts to probe from another namespace, or pauses without one. A fault stays until probes show otherwise. */
  setSource(source: WatchSource | null): void {
    if (Bun.deepEquals(source, this.#source)) return
    for (const part of this.#monitors.keys()) {
      const failure = part === "host" || this.#servers.length > 0 ? this.#failureOf(part) : null
      if (failure) this.#inherited.set(part, failure)
    }
    this.close()
    this.#source = source
    this.#hasPassed = false
    if (!source) return
    this.#forwardsSince = this.deps.clock.monotonic()
    const from = this.#addressOf(source)
    if (from && source.egress) {
      const macOf = (address: string) => macOfAddress(bareIp(address))
      const macs = { from: macOf(source.egress.ip), to: macOf(source.egress.gateway) }
      const sender = { ns: source.ns, device: source.egress.ifname, macs, from }
      this.#start("host", { probe: () => this.#probeHost(sender), findCause: () => this.path.findCause(sender) })
    }
    const findCause = () => this.#findCause(source)
    if (this.#servers.length > 0) this.#start("destination", { probe: () => this.#probeServers(source), findCause })
    else if (source.isRouter) this.#start("destination", { probe: async () => this.#readAnswers(source), findCause })
    keepOnly(this.#inherited, this.#monitors)
  }

  /** Returns the worst of what the two parts show, or null if nothing is probed. */
  observation(): Pick<Observation, "state" | "detail" | "observedAt"> | null {
    const all = Array.from(this.#monitors.values(), (monitor) => monitor.observation())
    return (
      all.find(({ state }) => state === "failing") ?? all.findLast(({ state }) => state === "working") ?? all[0] ?? null
    )
  }

  /** Stops the probes and drops the faults that they have found. */
  reset(): void {
    this.setSource(null)
    this.#inherited.clear()
  }

  close(): void {
    for (const monitor of this.#monitors.values()) monitor.close()
    this.#monitors.clear()
    this.#undecided.clear()
  }

  #failureOf(part: Part): Failure | null {
    return this.#monitors.get(part)?.failure ?? this.#inherited.get(part) ?? null
  }

  #start(part: Part, { probe, findCause }: Pick<MonitorOptions, "probe" | "findCause">): void {
    const decide = () => {
      if (this.#monitors.get(part) !== monitor) return
      this.#undecided.delete(part)
      this.#inherited.delete(part)
    }
    const probeAndDecide = async () => {
      let result: ProbeResult | undefined
      try {
        result = await probe()
        return result
      } finally {
        if (result?.state !== "failing") decide()
        this.#hasPassed ||= result?.state === "working" && this.isDecided && this.fault === null
      }
    }
    const subject = { function: "route", subject: this.prefix } as const
    const options = { clock: this.deps.clock, subject, idleMs: ROUTE_PROBE_MS, findCause }
    const monitor: Monitor = new Monitor({ ...options, probe: probeAndDecide, onChange: decide })
    this.#monitors.set(part, monitor)
    this.#undecided.add(part)
    monitor.suspect()
  }

  #addressOf({ egress }: WatchSource): string | null {
    const address = familyOf(this.prefix) === 4 ? egress?.ip : egress?.ip6
    return address ? bareIp(address) : null
  }

  async #probeHost(sender: ProbeSender): Promise<ProbeResult> {
    const result = await this.path.probe(sender)
    const now = this.deps.clock.monotonic()
    this.#forwardsSince = result.state === "failing" ? Number.POSITIVE_INFINITY : Math.min(this.#forwardsSince, now)
    if (result.state !== "failing") return result
    const isExcused = this.#failureOf("host") === null && this.deps.isChanging()
    return isExcused ? inconclusive("ovl is changing the host's interfaces") : result
  }

  async #probeServers({ ns }: WatchSource): Promise<ProbeResult> {
    const { clock, connect } = this.deps
    const deadline = new AbortController()
    const timer = new Timer(clock, () => deadline.abort())
    timer.set(CONNECT_TIMEOUT_MS)
    const namespace = ns === HOST_NAMESPACE ? undefined : ns
    const connections = this.#servers.map(({ to, port }) => connect({ namespace, address: to, port }, deadline.signal))
    const results = await Promise.all(connections).finally(() => timer.close())
    const passed = results.find((each) => each?.isPassing)
    if (passed) return { state: "working", detail: passed.output }
    if (results.includes(null)) return inconclusive("this host lacks the resources for a probe")
    this.#silent = this.#servers[0]!
    return { state: "failing", detail: `cannot connect to its probed server (${results[0]!.output})` }
  }

  #readAnswers({ ns }: WatchSource): ProbeResult {
    const { kernel, clock } = this.deps
    const contacts = kernel.routerNamespaces
      .contacts(ns, familyOf(this.prefix))
      .filter((each) => isIn(this.prefix, each))
    // Attempts that this host has lost say nothing about the destination.
    const silent = silentContacts(this.prefix, contacts, clock.monotonic() - this.#forwardsSince)
    this.#silent = silent[0] ?? null
    if (silent.length > 0) {
      const addresses = [...new Set(silent.map(({ to }) => to))].slice(0, NAMED_MAX).join(", ")
      return { state: "failing", detail: `gets no answer from ${addresses}, which answered before` }
    }
    const answered = contacts.find(({ answeredAgoMs }) => answeredAgoMs < ANSWER_FRESH_MS)
    if (answered) return { state: "working", detail: "the destination has answered a workload within a minute" }
    return {
      state: "not_observed",
      detail: "no workload has had an answer within a minute, and --route-probe names no server there",
    }
  }

  async #findCause(source: WatchSource): Promise<FoundCause | null> {
    const { causes, kernel } = this.deps
    if (!this.#silent) return null
    const { to, protocol, port } = this.#silent
    const from = this.#addressOf(source)
    if (!from) return causes.find([{ to, protocol, port, from: null, netns: source.ns }])
    const host = kernel.diagnostics.route(HOST_NAMESPACE, to, null)?.source ?? from
    return causes.find([
      { to, protocol, port, from, arrivesAt: EGRESS_BRIDGE_NAME },
      { to: host, protocol, sourcePort: port, from: to, arrivesAt: true, isReply: true, translated: { to: from } },
    ])
  }
}
