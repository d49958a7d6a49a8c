/** Probes one way out of the host: ovl's egress bridge or Docker's, in one address family. */
import { type Family, subnetOfInterface } from "../../model/addresses/ip.ts"
import { forwardingOffAt } from "../../model/diagnostics/docker-causes.ts"
import { type ExitBridge, OUTSIDE_ADDRESSES } from "../../model/diagnostics/forwarding.ts"
import { isOfDockerDriver } from "../../model/endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import { containsAny } from "../../model/services/selector.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { notObserved } from "../observations/monitor.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { type EgressInterface, EgressProbe, egressAddress } from "./egress-probe.ts"
import { areRunning } from "./port-prober.ts"
import { egressTargets, type ProbeTarget } from "./probe-peers.ts"
import { failing, type ProbeIds, type Verdict } from "./probe-tools.ts"
import { UplinkWatch } from "./uplink-watch.ts"

/** The most endpoints that one probe looks at for a usable egress interface. */
const INTERFACES_TRIED_MAX = 8
const ALL_CLOSED = "all workloads have closed egress, so no probe leaves this host"

export interface WayOutOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock"> {
  dataplane: Pick<DataPlane, "edge" | "egress" | "gatewayBridge">
  requests: Pick<NodeRequests, "call">
  probeIds: ProbeIds
}

type WorkloadSide = Omit<EgressInterface, "bridge" | "bridgeMac">

export class WayOut {
  readonly egress: EgressProbe
  readonly uplink: UplinkWatch
  readonly isDockers: boolean
  /** The positions of the probed endpoint and node among their candidates. */
  readonly #turns = { source: 0, target: 0 }

  constructor(
    private readonly deps: WayOutOptions,
    readonly bridge: ExitBridge,
    readonly family: Family,
  ) {
    this.egress = new EgressProbe(deps, family)
    this.uplink = new UplinkWatch({ ...deps, areRunning: (nodeIds) => areRunning(deps, nodeIds) }, family)
    this.isDockers = bridge === DOCKER_GATEWAY_BRIDGE
  }

  /** Returns the local endpoints whose workloads may leave by this way. */
  endpoints(): EndpointRecord[] {
    const { clusterState, nodeId, dataplane } = this.deps
    if (this.isDockers && !dataplane.gatewayBridge.families.includes(this.family)) return []
    return clusterState.endpointsOfNode(nodeId).filter((endpoint) => {
      const { id, networkId, netns, egress } = endpoint
      // The endpoint of a container gets its namespace when the container runs.
      if (this.isDockers) return isOfDockerDriver(endpoint) && netns && !clusterState.networks.get(networkId)?.internal
      return this.family === 4 ? egress !== null : Boolean(egress?.ip6) || dataplane.egress.ipv6Only.has(id)
    })
  }

  /** Probes the way to a target of `--egress-probe`, or without one to the outside and to another node. */
  async probe(outside: ProbeTarget | null): Promise<Verdict> {
    const { clusterState, nodeId } = this.deps
    const turns = this.#turns
    const source = this.#usableInterface(turns)
    if (!source) return notObserved("no workload has a usable egress interface")
    // ovl repairs forwarding and source NAT for its own bridge, but not for Docker's.
    const lostSetup = this.isDockers && !outside && (this.#forwardingOff(source) ?? this.uplink.missingNat(source))
    if (lostSetup) return lostSetup
    // The filter cannot tell a probe from a workload's imitation, so it passes only the probes that stay in the host.
    if (source.isClosed) {
      const verdict = outside ? null : await this.egress.run(source, undefined)
      if (verdict?.state === "failing") return verdict
      turns.source++
      return { ...(verdict ?? notObserved(ALL_CLOSED)), detail: ALL_CLOSED }
    }
    if (outside) return this.egress.runTo(source, outside)
    const targets = egressTargets(clusterState, nodeId, this.family)
    const target = targets[turns.target % targets.length]
    const verdict = await this.egress.run(source, target)
    if (verdict.isTargetSilent) turns.target++
    // The workloads take turns, but a failure is confirmed with the workload that has met it.
    if (verdict.state === "failing") return verdict
    turns.source++
    if (verdict.state === "not_observed" && verdict.isInconclusive) return verdict
    // The uplink's probes are compared with each other, so they always come from the first workload.
    const first = this.#usableInterface({ source: 0 }) ?? source
    const roundTrip = { targets, target, isSilent: verdict.isTargetSilent === true }
    return (await this.uplink.check(first, roundTrip)) ?? verdict
  }

  /** Without another node to answer, no probe would show that the uplink does not forward. */
  #forwardingOff({ bridge }: EgressInterface): Verdict | null {
    const { diagnostics } = this.deps.kernel
    const uplink = diagnostics.route(HOST_NAMESPACE, OUTSIDE_ADDRESSES[this.family], null)?.device
    const cause =
      uplink && forwardingOffAt([bridge, uplink], this.family, (key) => diagnostics.sysctl(HOST_NAMESPACE, key))
    return cause ? { ...failing("link", `this host does not forward between ${bridge} and ${uplink}`), cause } : null
  }

  /** Returns the next workload's interface on the bridge. The interface has closed egress only if all have. */
  #usableInterface(turns: { source: number }): (EgressInterface & { isClosed: boolean }) | null {
    const { dataplane, kernel } = this.deps
    const { bridge } = this
    const all = this.endpoints()
    const open = all.filter(({ id }) => !dataplane.edge.workloadOf(id)?.policy.isClosed)
    const isClosed = open.length === 0
    const endpoints = isClosed ? all : open
    const link = this.isDockers
      ? kernel.observeInterface(HOST_NAMESPACE, bridge)
      : kernel.observeEgress("without-ports")?.bridge
    const bridgeMac = link?.mac
    for (let tried = 0; bridgeMac && tried < Math.min(endpoints.length, INTERFACES_TRIED_MAX); tried++) {
      const endpoint = endpoints[turns.source % endpoints.length]!
      const side = this.isDockers ? this.#interfaceOfDocker(endpoint) : this.#ownInterface(endpoint)
      if (side) return { ...side, bridge, bridgeMac, isClosed }
      turns.source++
    }
    return null
  }

  /** Returns the egress interface if it is as ovl has set it up. A workload that has changed its own shows nothing. */
  #ownInterface(endpoint: EndpointRecord): WorkloadSide | null {
    const { dataplane, kernel } = this.deps
    const wanted = dataplane.egress.portOf(endpoint)?.workload
    const address = wanted && egressAddress(wanted.addresses, this.family)
    if (!wanted?.netns || !address) return null
    const { netns, ifname, mac } = wanted
    const observed = kernel.observeInterface(netns, ifname)
    return observed?.up && observed.mac === mac ? { netns, ifname, mac, address } : null
  }

  /** Returns the interface of a running container, unless the container has given it an address of another subnet. */
  #interfaceOfDocker({ netns }: EndpointRecord): WorkloadSide | null {
    const { kernel } = this.deps
    if (!netns) return null
    const found = kernel.containerPorts
      .interfacesOf(netns)
      .find(({ isUp, port }) => isUp && port?.bridge === this.bridge)
    const address = found && egressAddress(found.addresses, this.family)
    const subnets = kernel.observeInterface(HOST_NAMESPACE, this.bridge)?.addresses ?? []
    if (!address || !subnets.some((subnet) => containsAny(subnetOfInterface(subnet), [address]))) return null
    return { netns, ifname: found.name, mac: found.mac, address }
  }
}
