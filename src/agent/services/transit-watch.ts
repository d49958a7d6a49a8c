/**
 * Probes whether this host forwards the connections of published ports from the transit to its own members. The members'
 * checks do not take that path. While it fails, the nodes prefer the members of other hosts for published ports.
 */
import type { Family } from "../../model/addresses/ip.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { ServicePortState } from "../../model/services/ports.ts"
import { GATEWAY_NUMBER, gatewayAddress, pairAddress, transitMac } from "../../model/services/transit.ts"
import { TRANSIT_PORT_NAME } from "../../overlay/services/transits.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { AgentContext, Component } from "../components.ts"
import type { PublishedPorts } from "../dataplane/published-ports.ts"
import type { HostProber } from "../forwarding/host-prober.ts"
import { type CauseSearch, diagnosis } from "../observations/cause-search.ts"
import { Monitor, type ProbeResult } from "../observations/monitor.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export const TRANSIT_PROBE_MS = 10_000
/** A port gets one probe for each local member, which leaves their turns as they were, but no more than this. */
const PROBES_MAX = 16

export interface TransitWatchOptions extends Pick<AgentContext, "clock"> {
  publishedPorts: Pick<PublishedPorts, "transits" | "servicePorts">
  prober: Pick<HostProber, "probe">
  causes: CauseSearch
  /** Called when `blockedFamilies` has changed. */
  onChange(): void
}

export class TransitWatch implements Component {
  /** The families in which the host has ceased to forward. The list is the same object until it changes. */
  blockedFamilies: readonly Family[] = []
  readonly #monitors = new Map<Family, Monitor>()
  /** The families in which a probe has passed. In the others, a firewall may drop the probe and admit the clients. */
  readonly #passed = new Set<Family>()
  #ports: PublishedPorts["servicePorts"]

  constructor(private readonly deps: TransitWatchOptions) {}

  applyBatch(): void {
    const { publishedPorts, clock } = this.deps
    if (publishedPorts.servicePorts === this.#ports) return
    this.#ports = publishedPorts.servicePorts
    for (const family of FAMILIES) {
      const isNeeded = this.#portsWithMembers(family).length > 0
      if (isNeeded === this.#monitors.has(family)) continue
      this.#monitors.get(family)?.close()
      this.#monitors.delete(family)
      if (!isNeeded) continue
      const monitor = new Monitor({
        clock,
        subject: { function: "port", subject: null },
        idleMs: TRANSIT_PROBE_MS,
        probe: () => this.#probe(family),
        findCause: () => this.#findCause(family),
        onChange: () => this.#update(),
      })
      this.#monitors.set(family, monitor)
      monitor.suspect()
    }
    this.#update()
  }

  problems(): Problem[] {
    return [...this.#monitors].flatMap(([family, { failure }]): Problem[] => {
      if (!failure) return []
      return [
        newProblem(this.#passed.has(family) ? "service_member_unreachable" : "probe_dropped", {
          ...diagnosis(failure.symptom, failure.cause, "look at this host's `nft list ruleset` and `ip rule`"),
        }),
      ]
    })
  }

  close(): void {
    for (const monitor of this.#monitors.values()) monitor.close()
  }

  #update(): void {
    const blocked = [...this.#monitors].flatMap(([family, { failure }]) =>
      failure && this.#passed.has(family) ? [family] : [],
    )
    if (Bun.deepEquals(blocked, this.blockedFamilies)) return
    this.blockedFamilies = blocked
    this.deps.onChange()
  }

  #portsWithMembers(family: Family): ServicePortState[] {
    return (this.deps.publishedPorts.servicePorts ?? []).filter(
      (port) => port.family === family && port.members.length > 0,
    )
  }

  /** Probes the first port. If it fails, further ports are tried, because a firewall may close single ones. */
  async #probe(family: Family): Promise<ProbeResult> {
    const ports = this.#portsWithMembers(family).slice(0, PROBES_MAX)
    if (ports.length === 0) return { state: "not_observed", detail: "no member runs on this host" }
    const passes = async (some: ServicePortState[]) =>
      (await Promise.all(some.map((port) => this.#passes(port)))).includes(true)
    if ((await passes(ports.slice(0, 1))) || (await passes(ports.slice(1)))) {
      this.#passed.add(family)
      return { state: "working", detail: "a probe has passed" }
    }
    const detail = `this host does not forward IPv${family} connections of published ports to its members of services`
    return { state: "failing", detail }
  }

  async #passes(port: ServicePortState): Promise<boolean> {
    const { sender, target } = this.#probeOf(port)
    const count = port.hasAffinity ? 1 : Math.min(port.members.length, PROBES_MAX)
    return (
      (
        await this.deps.prober.probe(
          sender,
          Array.from({ length: count }, () => target),
        )
      ).length > 0
    )
  }

  async #findCause(family: Family): Promise<FoundCause | null> {
    const [port] = this.#portsWithMembers(family)
    if (!port?.members[0]) return null
    const { transit, sender, target } = this.#probeOf(port)
    const translated = { to: port.members[0], port: port.target }
    const packet = { ...target, from: sender.from, arrivesAt: transit.device, translated, mark: transit.table }
    return this.deps.causes.find([packet], () => this.#passes(port))
  }

  /** Describes a connection that has entered at this node and comes back from the transit. */
  #probeOf({ family, device, protocol, transitPort }: ServicePortState) {
    const transit = this.deps.publishedPorts.transits.find((each) => each.device === device)
    if (!transit) throw new Error(`the transit ${device} is not set up`)
    const macs = { from: transitMac(transit, GATEWAY_NUMBER), to: transitMac(transit, transit.number) }
    const sender = {
      ns: hiddenNamespace(transit.id),
      device: TRANSIT_PORT_NAME,
      macs,
      from: gatewayAddress(transit, family),
    }
    const to = pairAddress(transit, family, transit.number, transit.number)
    return { transit, sender, target: { to, protocol, port: transitPort } }
  }
}
