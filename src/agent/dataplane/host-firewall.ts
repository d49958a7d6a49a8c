/**
 * The host's firewall rules, computed from the catalog. A key of all inputs is kept, so that a change of the catalog
 * that does not touch the rules costs nothing; the rules themselves are only read when other programs may have changed
 * them.
 */
import { type FirewallState, portsOfFamily, type PublishedPort } from "../../model/firewall.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import { desiredFirewall, formerOwners } from "../../overlay/desired-rules.ts"
import { publishedPorts } from "../../overlay/desired-egress.ts"
import { egressSources, forwardingDevices } from "../../overlay/egress-ipv4.ts"
import { egressIpv6Rules } from "../../overlay/egress-ipv6.ts"
import type { AgentContext } from "../components.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import type { Repair } from "./repair-tracker.ts"
import { addressingOf, clusterUsesTunnel } from "../../model/paths.ts"
import { familyOf } from "../../model/addresses/ip.ts"

/** Rules listed in the report of one repair. */
export const REPORTED_RULES_MAX = 5

export interface HostFirewallOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel"> {
  egress: EgressBridge
  /** Called with all published ports each time the rules were written. */
  onPublished?: (ports: readonly PublishedPort[]) => void
}

/** What the rules take from the cluster's nodes and networks. */
interface ClusterInputs {
  version: number
  text: string
  generation: number
  usesTunnel: boolean
}

export class HostFirewall {
  readonly #o: HostFirewallOptions
  /** The rules that are in the kernel, and their inputs; null: unknown. */
  #written: { key: string; rules: FirewallState } | null = null
  /** Ports published when the rules were last written; null: unknown. */
  #published: readonly PublishedPort[] | null = null
  #cluster: ClusterInputs | null = null
  /** As last read: a change of the catalog does not read them. */
  #foreignDevices: readonly string[] = []
  /** While set, the rules cover an egress bridge with IPv6, whether or not it exists. */
  expectsIpv6Egress = false

  constructor(options: HostFirewallOptions) {
    this.#o = options
  }

  /** Writes the rules if their inputs have changed. */
  ensure(networks: boolean, egress: boolean): void {
    const key = this.#keyOf(networks, egress)
    if (key === this.#written?.key) return
    const rules = this.#wanted(networks, egress)
    this.#o.kernel.applyFirewall(rules)
    this.#written = { key, rules }
    this.#publish(egress, false)
  }

  /** Call when the host's devices or addresses may have changed. True if the rules must follow. */
  readForeignDevices(): boolean {
    const before = this.#foreignDevices
    this.#foreignDevices = this.#o.kernel.foreignIpv6Devices()
    return before.join() !== this.#foreignDevices.join()
  }

  /** The changes that the rules need, one line each. Writes nothing. */
  difference(networks: boolean, egress: boolean): string[] {
    return this.#o.kernel.firewallDifference(this.#wanted(networks, egress))
  }

  /** Reads the rules and writes them if they differ. Returns what others had changed, one line each. */
  repair(networks: boolean, egress: boolean): string[] {
    const before = this.#written
    this.readForeignDevices()
    const key = this.#keyOf(networks, egress)
    const wanted = this.#wanted(networks, egress)
    const difference = this.#o.kernel.firewallDifference(wanted)
    let byOthers = before?.key === key ? difference : []
    if (difference.length > 0) {
      // What follows from new inputs, such as a VNI that is not written yet, is not a change by others.
      if (before && before.key !== key) byOthers = this.#o.kernel.firewallDifference(before.rules)
      this.#written = null
      this.#o.kernel.applyFirewall(wanted)
    }
    this.#written = { key, rules: wanted }
    this.#publish(egress, difference.length > 0)
    return byOthers
  }

  #ipv6Address(): string | null {
    const { egress } = this.#o
    return egress.wantedIpv6() ?? (this.expectsIpv6Egress ? egress.ipv6Address() : null)
  }

  #keyOf(networks: boolean, hasEgress: boolean): string {
    const egress = hasEgress || this.expectsIpv6Egress
    const { generation, usesTunnel } = this.#clusterInputs()
    const published = egress ? this.#wantedPorts().map(portText) : []
    // Until the bridge exists, a new route of the host can change its addresses.
    const bridge = egress ? [this.#o.egress.address(), this.#ipv6Address()] : []
    const dropped = JSON.stringify(formerOwners(this.#o.catalog, this.#o.nodeId))
    return [networks, networks ? generation : usesTunnel, bridge, published, this.#foreignDevices, dropped].join(" ")
  }

  /** Lists the cluster only after a node or network has changed. `generation` changes whenever `text` does. */
  #clusterInputs(): ClusterInputs {
    const { catalog } = this.#o
    const version = catalog.nodesVersion + catalog.networksVersion
    if (version === this.#cluster?.version) return this.#cluster
    const members = [...catalog.nodes.values()].map((node) => addressingOf(catalog, node))
    const usesTunnel = clusterUsesTunnel(catalog)
    const text = `${members} ${[...catalog.networks.values()].map(({ vni }) => vni)} ${usesTunnel}`
    const generation = text === this.#cluster?.text ? this.#cluster.generation : version
    this.#cluster = { version, text, generation, usesTunnel }
    return this.#cluster
  }

  #wantedPorts(): PublishedPort[] {
    return publishedPorts(this.#o.catalog, this.#o.nodeId)
  }

  /**
   * Call when the rules are as wanted. Deletes the conntrack entries of published ports that changed, so that their
   * connections follow the new rules; with `all`, where rules had been removed, those of every published port.
   */
  #publish(egress: boolean, all: boolean): void {
    const before = this.#published
    const now = egress ? this.#wantedPorts() : []
    this.#published = now
    this.#o.onPublished?.(now)
    if (before === null) return
    const [old, fresh] = [new Set(before.map(portText)), new Set(now.map(portText))]
    const gone = before.filter((each) => !fresh.has(portText(each)))
    const changed = [...gone, ...now.filter((each) => all || !old.has(portText(each)))]
    const both = (ports: readonly PublishedPort[]) => [...portsOfFamily(ports, 4), ...portsOfFamily(ports, 6)]
    if (changed.length > 0) this.#o.kernel.deleteStaleConnections(both(changed), both(now))
  }

  #wanted(networks: boolean, hasEgress: boolean): FirewallState {
    const { catalog, kernel } = this.#o
    const egress = hasEgress || this.expectsIpv6Egress
    const facts = kernel.hostFacts()
    const address = egress ? this.#ipv6Address() : null
    const ipv6 =
      address === null
        ? null
        : { ...egressIpv6Rules(address, kernel.ipv6Facts(), facts), unguarded: this.#foreignDevices }
    const nodeAddress = catalog.nodes.get(this.#o.nodeId)?.address ?? ""
    const bridge = egress
      ? {
          address: this.#o.egress.address(),
          forwarding: forwardingDevices(facts),
          sources: egressSources(facts, nodeAddress),
        }
      : null
    const published = egress ? this.#wantedPorts() : []
    const rules = desiredFirewall(catalog, networks, bridge, facts, published, ipv6, familyOf(nodeAddress))
    const dropped = formerOwners(catalog, this.#o.nodeId)
    return dropped.length > 0 ? { ...rules, formerOwners: dropped } : rules
  }
}

function portText(port: PublishedPort): string {
  return `${formatPortMapping(port)} ${port.to} ${port.to6}`
}

/** Lists only the first lines: after `iptables -F` the whole rule set would be reported. */
export function firewallRepair(lines: readonly string[]): Repair {
  const more = lines.length > REPORTED_RULES_MAX ? [`and ${lines.length - REPORTED_RULES_MAX} more`] : []
  const found = [...lines.slice(0, REPORTED_RULES_MAX), ...more].join("; ")
  const finding = { object: "iptables rules", expected: "as ovl made them", found: `not so: ${found}` }
  return { findings: [finding], plan: `iptables-restore --noflush: ${found}` }
}
