/**
 * Observes that one network's bridge carries frames between its ports. The ports of some workloads and the vxlan device
 * form a ring, in which each sends to the next. Successive probes take the next workloads.
 */
import type { BridgeCrossing, BridgeEnd, CrossingOutcome } from "../../kernel/kernel.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { FoundCause, SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { hiddenNamespace, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import { hasNoSubnet, type NetworkRecord, recordsFlows } from "../../model/networks/network.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import { portName } from "../../overlay/port-name.ts"
import {
  BRIDGE_PROBE_PORTS,
  type BridgeProbe,
  bridgeProbeFrame,
  bridgeProbeMac,
  UNRECORDED_PORT,
} from "../../packets/bridge-probe.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { CauseSearch } from "../observations/cause-search.ts"
import { inconclusive, notObserved, type ProbeResult } from "../observations/monitor.ts"
import { ProbeCounters } from "../traffic/probe-counters.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

/** The most workloads whose ports one probe crosses. */
export const PROBED_PORTS_MAX = 8

export interface BridgeCheckOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  kernel: Pick<AgentContext["kernel"], "bridgeProber">
  dataplane: Pick<DataPlane, "settled" | "hasCurrentRules">
  causes: CauseSearch
  /** Returns whether a user has cut or impaired links between workloads on purpose, as in a lab. */
  hasInjectedFaults: () => boolean
}

interface End extends BridgeEnd {
  /** The id of the endpoint behind the port, or null for the vxlan device. */
  id: string | null
  name: string
  addresses: string[]
}

interface Crossing extends BridgeCrossing {
  entry: End
  exit: End
}

export class BridgeCheck {
  readonly counters = new ProbeCounters()
  /** The position of the first probed workload among the network's workloads on this node. */
  #first = 0
  #lost: Crossing | undefined

  constructor(
    private readonly deps: BridgeCheckOptions,
    private readonly networkId: string,
  ) {}

  probe(): ProbeResult {
    const { clusterState, kernel, dataplane, hasInjectedFaults } = this.deps
    const network = clusterState.networks.get(this.networkId)
    if (!network || hasNoSubnet(network))
      return notObserved("workloads of a network without a subnet would get the probes")
    if (hasInjectedFaults()) return notObserved("the lab has faults between workloads")
    const netns = hiddenNamespace(network.id)
    const isConnected = (end: End) => kernel.bridgeProber.isConnected(netns, end)
    let crossings = crossingsOf(network, this.#ends().filter(isConnected))
    let outcomes = crossings.length > 0 ? this.#cross(crossings) : []
    if (outcomes.includes("lost") && (dataplane.settled() !== null || !dataplane.hasCurrentRules))
      return inconclusive("ovl was changing the kernel during the last probe")
    // A rule against invalid packets does no harm, so valid packets decide.
    if (outcomes.includes("lost")) {
      const port = recordsFlows(network) ? UNRECORDED_PORT : BRIDGE_PROBE_PORTS.port
      crossings = crossings.map((each) => ({ ...each, probe: { ...each.probe, isValid: true, port } }))
      outcomes = this.#cross(crossings)
    }
    // A workload may have set its interface down during the probe.
    const lost = crossings.filter((each, at) => outcomes[at] === "lost" && [each.entry, each.exit].every(isConnected))
    // The search for a cause knows more about IP packets than about ARP.
    this.#lost = lost.find(({ probe }) => probe.kind !== "neighbour") ?? lost[0]
    if (this.#lost) return { state: "failing", detail: symptomOf(this.#lost, lost) }
    // The last workload of this probe is the first of the next, so that no workload is left alone in its ring.
    this.#first += PROBED_PORTS_MAX - 1
    if (outcomes.includes("queued")) return inconclusive("a busy queue has delayed or displaced the last probe")
    const exits = new Set(crossings.filter((_, at) => outcomes[at] === "passed").map(({ exit }) => exit))
    if (exits.size === 0)
      return notObserved("no two ports can be probed: their interfaces are down, or they are guests or clients")
    if (enforcesRules(network))
      return notObserved("ARP or neighbour discovery crosses the bridge; the rules stop other probes")
    return { state: "working", detail: `probes cross the bridge to ${exits.size} of its ports` }
  }

  /** Searches for what has stopped a frame of the last probe. */
  async findCause(): Promise<FoundCause | null> {
    const lost = this.#lost
    const netns = hiddenNamespace(this.networkId)
    if (!lost) return null
    return this.deps.causes.find([{ ...packetOf(lost), netns }], async () => this.#cross([lost]))
  }

  /** Sends the probes, and counts those that pass. */
  #cross(crossings: readonly Crossing[]): CrossingOutcome[] {
    const { clusterState, kernel } = this.deps
    const outcomes = kernel.bridgeProber.cross(hiddenNamespace(this.networkId), crossings)
    const hasProxy = !clusterState.networks.get(this.networkId)?.multicast
    for (const { entry, exit, probe } of crossings.filter((_, at) => outcomes[at] === "passed")) {
      const bytes = bridgeProbeFrame(probe).length
      // A vxlan device with `proxy` consumes ARP without counting it (arp_reduce in vxlan_core.c).
      const isConsumed = hasProxy && exit.id === null && protocolOf(probe) === "ARP"
      this.counters.add(entry.id, "transmit", bytes)
      if (!isConsumed) this.counters.add(exit.id, "receive", bytes)
    }
    this.counters.prune((id) => clusterState.endpoints.has(id))
    return outcomes
  }

  /** Returns the next workloads of this node, and the vxlan device if the network has an endpoint elsewhere. */
  #ends(): End[] {
    const { clusterState, nodeId } = this.deps
    const subnets = subnetsOf(clusterState, this.networkId)
    const endOf = (endpoint: EndpointRecord) => ({ mac: endpoint.mac, addresses: bareAddressesOf(endpoint) })
    // The namespace of a guest or a WireGuard client passes frames on, whatever their MAC is.
    const all = [...clusterState.indexOfNode(nodeId).byNetwork.get(this.networkId)].filter(
      (endpoint) => endpoint.netns !== null && !isBehindNamespace(endpoint),
    )
    this.#first = all.length > PROBED_PORTS_MAX ? this.#first % all.length : 0
    const chosen = [...all.slice(this.#first), ...all.slice(0, this.#first)].slice(0, PROBED_PORTS_MAX)
    const local = chosen.map((each): End => {
      return {
        ...endOf(each),
        id: each.id,
        name: each.workload,
        port: portName(each, subnets).device,
        netns: each.netns,
      }
    })
    const remote = Iterator.from(clusterState.endpointsOf(this.networkId)).find((each) => each.nodeId !== nodeId)
    return remote
      ? [...local, { ...endOf(remote), id: null, name: "other nodes", port: VXLAN_NAME, netns: null }]
      : local
  }
}

/** Returns the probes from each end to the next, in each address family that both have. */
function crossingsOf(network: NetworkRecord, ends: readonly End[]): Crossing[] {
  const kinds: BridgeProbe["kind"][] = enforcesRules(network) ? ["neighbour"] : ["neighbour", "tcp", "udp"]
  const { port } = BRIDGE_PROBE_PORTS
  return ends.flatMap((entry, at) => {
    const exit = ends[(at + 1) % ends.length]
    if (!exit || exit === entry) return []
    const macs = { from: entry.mac, to: bridgeProbeMac(at) }
    return entry.addresses.flatMap((from) => {
      const to = exit.addresses.find((each) => familyOf(each) === familyOf(from))
      return to ? kinds.map((kind) => ({ entry, exit, probe: { kind, macs, from, to, port } })) : []
    })
  })
}

function protocolOf({ kind, to }: BridgeProbe): string {
  if (kind === "neighbour") return familyOf(to) === 4 ? "ARP" : "neighbour discovery"
  return `${kind.toUpperCase()} in IPv${familyOf(to)}`
}

function symptomOf({ entry, exit }: Crossing, lost: readonly Crossing[]): string {
  const protocols = lost.filter((each) => each.entry === entry).map(({ probe }) => protocolOf(probe))
  const pairs = new Set(lost.map((each) => each.entry)).size
  const others = pairs > 1 ? ", and between other ports" : ""
  return `its bridge on this node loses frames from ${entry.name} to ${exit.name} (${protocols.join(", ")})${others}`
}

function packetOf({ entry, exit, probe: { kind, macs, from, to, port } }: Crossing): SoughtPacket {
  const frame = { from, to, arrivesAt: entry.port, leavesBy: exit.port, bridgedTo: macs.to }
  if (kind === "neighbour") return { ...frame, protocol: familyOf(to) === 4 ? "arp" : "icmp" }
  return { ...frame, ...BRIDGE_PROBE_PORTS, port, protocol: kind }
}
