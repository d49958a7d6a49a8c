import type { Kernel } from "../../kernel/kernel.ts"
import type { OwnProbes } from "../../model/flows/own-probes.ts"
import { NO_ANTI_SPOOFING } from "../../base/matched-texts.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  egressDevice,
  FLOOD_MAC,
  hiddenNamespace,
  HOST_NAMESPACE,
  type NamespacePath,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { ForeignInterface } from "../../model/kernel/container-ports.ts"
import type { TraceEnd, TraceTask } from "../../model/diagnostics/trace.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isGuest, managedNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { hasNoSubnet, type NetworkRecord } from "../../model/networks/network.ts"
import { isSecureAmong } from "../../model/tunnel/paths.ts"
import type { PathView } from "../../model/nodes/node.ts"
import type { ObservedNetwork, ObservedRoute } from "../../model/kernel/observed.ts"
import { isRouter } from "../../model/routing/router-routes.ts"
import { isInTunnelRange, TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import { pathText, vxlanPortOf } from "../../model/tunnel/usage.ts"
import { splitEndpoint } from "../../model/tunnel/wireguard.ts"
import { peerOf } from "../../overlay/desired-network.ts"
import { portName } from "../../overlay/port-name.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { networkPath, workedAround } from "../reachability/path-reports.ts"
import type { Paths } from "../reachability/paths.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import { namespaceSource } from "../../model/wireguard/client-namespace.ts"
import type { Problem } from "../../model/problem.ts"
import { leavingEndpoint, seenFromWorkload } from "../../model/networks/single-interface.ts"

/** The most tap devices that are watched for the packet that a guest forwards. */
const GUEST_EXITS_MAX = 64

export interface TraceHost extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock"> {
  dataplane: Pick<DataPlane, "antiSpoofing" | "edge" | "egress" | "firewall" | "presence">
  tunnel: Pick<TunnelManager, "view"> | null
  paths: Pick<Paths, "pairs" | "pairsWith" | "measureLoss">
  ownProbes?: Pick<OwnProbes, "announce">
  /** Whether this host has the installed service. */
  hasService(): boolean
}

export interface LocalEnd {
  task: TraceTask
  role: TraceEnd["role"]
  endpoint: EndpointRecord
  network: NetworkRecord
  /** The other endpoint, if it is on the same network. */
  peer: EndpointRecord | null
  /** The address that this end sends to. */
  peerIp: string
  /** The workload's namespace; null if it cannot be entered. */
  netns: NamespacePath | null
  ifname: string
  /** The endpoints by which the workload can pass a packet on. */
  exits: EndpointRecord[]
  bridge: { netns: NamespacePath; name: string; port: string }
  /** The interface by which a container leaves through its runtime's bridge and the host; null for any other way. */
  runtimeInterface: ForeignInterface | null
  /** The state of the network's namespace, read before the first packet is sent. */
  observed: ObservedNetwork | null
  vxlanPort: number
  /** The workload's route to `peerIp`, and the host's route to the next host. */
  route: FoundRoute | null
  hostRoute: FoundRoute | null
  /** The address that the host sends to; null if the packet stays here. */
  nextHost: string | null
  /** How WireGuard reaches the next host; null if the packet does not use the tunnel. */
  tunnelPath: string | null
  /** The path between the two nodes. Null unless the other endpoint is on another node of the network. */
  pair: NodePair | null
}

interface NodePair {
  path: PathView
  measureLoss(): Promise<number | undefined>
  /** The faults that ovl works around. */
  warnings: Problem[]
  /** The address to which WireGuard sends UDP for the relay; null without one, or over a TLS link. */
  relayAddress: string | null
}

export interface FoundRoute extends ObservedRoute {
  /** The route as `ip route get` prints it. */
  text: string
}

export function localEnds(host: TraceHost, task: TraceTask): LocalEnd[] {
  return (["source", "target"] as const).flatMap((role) => localEnd(host, task, role) ?? [])
}

function localEnd(host: TraceHost, task: TraceTask, role: LocalEnd["role"]): LocalEnd | null {
  const { clusterState, nodeId, kernel, tunnel } = host
  const [ownId, peerId] = role === "source" ? [task.sourceId, task.targetId] : [task.targetId, task.sourceId]
  const endpoint = clusterState.endpoints.get(ownId ?? "")
  const network = endpoint && clusterState.networks.get(endpoint.networkId)
  if (!network || endpoint.nodeId !== nodeId) return null
  const isOverlay = task.way === "overlay"
  const peer = (isOverlay && clusterState.endpoints.get(peerId ?? "")) || null
  const peerIp = role === "source" ? task.to : task.from
  const managed = managedNamespace(endpoint)
  const netns = managed !== null && kernel.identify(managed) !== null ? managed : null
  const hidden = hiddenNamespace(network.id)
  const observed = isOverlay ? kernel.observeNetwork(hidden) : null
  const subnets = network.subnets.map(({ subnet }) => subnet)
  // A network without a subnet has no FDB entry per endpoint: it floods to each node that has an endpoint.
  const flooded = peer && hasNoSubnet(network) ? peerOf(clusterState, nodeId, peer)?.vtep : undefined
  const row = observed?.fdb.find(({ mac, dst }) => (flooded ? dst === flooded : mac === peer?.mac))
  const nextHost = isOverlay ? (row?.dst ?? null) : peerIp
  const route = netns === null ? null : findRoute(kernel, netns, peerIp, namespaceSource(endpoint, peerIp))
  const hostRoute =
    nextHost === null ? null : findRoute(kernel, HOST_NAMESPACE, nextHost, observed?.vxlan?.local ?? null)
  const leaving =
    !isOverlay && route?.via && route.source ? leavingEndpoint(clusterState, endpoint, route.source) : endpoint
  const mayUseRuntime =
    netns !== null && !isOverlay && !task.leg && leaving.egress === null && hostRoute?.device !== "lo"
  const interfaces = mayUseRuntime ? kernel.containerPorts.interfacesOf(netns) : []
  const runtimeInterface =
    interfaces.find(({ name, port }) => name === route?.device && port && port.bridge !== hostRoute?.device) ?? null
  const seen = seenFromWorkload(clusterState, leaving)
  const exit = runtimeInterface?.port ?? { bridge: EGRESS_BRIDGE_NAME, device: egressDevice(leaving.id) }
  return {
    task,
    role,
    endpoint: seen,
    network,
    peer,
    peerIp,
    netns,
    observed,
    nextHost,
    // Each tap device of a guest is an endpoint with its own name and tap namespace, so any guest's may be the exit.
    exits:
      task.leg && isGuest(endpoint)
        ? [
            endpoint,
            ...clusterState.of(network.tenant).endpointsOfNode(nodeId).filter(isGuest).slice(0, GUEST_EXITS_MAX),
          ]
        : clusterState.endpointsOfWorkloadOn(nodeId, endpoint.workload, network.tenant),
    ifname: isOverlay ? endpoint.ifname : (runtimeInterface?.name ?? seen.egress?.ifname ?? endpoint.ifname),
    runtimeInterface,
    bridge: isOverlay
      ? { netns: hidden, name: BRIDGE_NAME, port: portName(endpoint, subnets).device }
      : { netns: HOST_NAMESPACE, name: exit.bridge, port: exit.device },
    vxlanPort: vxlanPortOf(network),
    tunnelPath:
      nextHost !== null && isInTunnelRange(nextHost)
        ? pathText(tunnel?.view()?.peers.find(({ address }) => address === nextHost) ?? { path: "down" })
        : null,
    pair: peer && peer.nodeId !== nodeId ? nodePair(host, peer.nodeId, network) : null,
    route,
    hostRoute,
  }
}

function nodePair({ paths, tunnel }: TraceHost, nodeId: string, network: NetworkRecord): NodePair | null {
  const [facts] = paths.pairsWith([nodeId])
  if (!facts) return null
  const secure = isSecureAmong(facts.clusterState, network, [facts.self, facts.peer])
  const path = networkPath(facts, secure)
  const endpoint = tunnel?.view()?.peers.find(({ node }) => node === path.via)?.endpoint
  return {
    path,
    measureLoss: () => paths.measureLoss(facts, secure),
    warnings: workedAround(facts, secure),
    relayAddress: endpoint ? splitEndpoint(endpoint).address : null,
  }
}

export function findRoute(
  kernel: Kernel,
  ns: NamespacePath,
  to: string,
  from: string | null,
  iif?: string,
): FoundRoute | null {
  const found = kernel.diagnostics.route(ns, to, from, iif)
  if (!found) return null
  const { device, via, mtu } = found
  const source = from ?? found.source
  const words = [to, via && `via ${via}`, `dev ${device}`, iif ? `iif ${iif}` : source && `src ${source}`, `mtu ${mtu}`]
  return { ...found, source, text: words.filter(Boolean).join(" ") }
}

/** Whether anti-spoofing lets the endpoint send from addresses other than its own. */
export function admitsAnySource({ task, network, endpoint }: LocalEnd): boolean {
  return task.way === "overlay" && (network.allowSpoof || isRouter(network, addressesOf(endpoint)))
}

// Describes the kernel state that determines forwarding at each hop of one end of a trace.

type Places = TraceEnd["places"]

export function placeDetails(end: LocalEnd): Places {
  const { task, endpoint, network, ifname, bridge, route, hostRoute, observed, runtimeInterface } = end
  const isOverlay = task.way === "overlay"
  const addresses = runtimeInterface?.addresses ?? bareAddressesOf((!isOverlay && endpoint.egress) || endpoint)
  const own = addresses.join(", ")
  const admitted = admitsAnySource(end) ? NO_ANTI_SPOOFING : `anti-spoofing admits ${own}`
  // `aside` is set if the packet uses `lo`, or an egress interface that ovl does not manage, such as Docker's.
  const aside = !task.leg && (route?.device === "lo" || (!isOverlay && endpoint.egress === null)) ? route : null
  const nextHop = task.leg && isOverlay && end.role === "target" ? task.to : null
  const udp = `udp dport ${end.vxlanPort} passes`
  const tunnelPath = [end.tunnelPath, end.pair?.path.why].filter(Boolean).join("; ")
  return {
    interface: {
      at: aside?.device ?? ifname,
      outbound: `route ${route?.text ?? "unknown"}`,
      inbound: nextHop
        ? `${endpoint.workload} receives the frame for ${nextHop}`
        : `${endpoint.workload} has ${aside?.source ?? own}`,
    },
    port: {
      at: bridge.port,
      outbound: runtimeInterface ? `port of ${bridge.name}` : admitted,
      inbound: `pair with ${ifname} of ${endpoint.workload}`,
    },
    bridge: {
      at: bridge.name,
      outbound: isOverlay ? bridgeRow(end, end.peer?.mac) : `gateway ${route?.via ?? endpoint.egress?.gateway}`,
      inbound: isOverlay ? bridgeRow(end, endpoint.mac) : `port ${bridge.port}`,
    },
    vxlan: {
      at: VXLAN_NAME,
      outbound: vxlanRows(end),
      inbound: `VNI ${observed?.vxlan?.vni ?? network.vni} is ${network.name}`,
    },
    firewall: { at: "firewall", outbound: isOverlay ? udp : "passes", inbound: isOverlay ? udp : "passes" },
    underlay:
      end.tunnelPath !== null
        ? { at: TUNNEL_DEVICE, outbound: `WireGuard peer ${end.nextHost}, ${tunnelPath}`, inbound: "is decrypted" }
        : { at: "underlay", outbound: `route ${hostRoute?.text ?? "unknown"}`, inbound: "arrives" },
  }
}

function bridgeRow({ network, observed, peerIp }: LocalEnd, mac: string | undefined): string {
  if (hasNoSubnet(network)) return "a network without a subnet floods to all ports"
  if (mac === undefined) return `${peerIp} is not an endpoint`
  const port = observed?.ports.find(({ staticMacs }) => staticMacs.includes(mac))
  return port ? `fdb ${mac} dev ${port.name} static` : `${mac} is on no local port: to ${VXLAN_NAME}`
}

function vxlanRows({ network, observed, peer, peerIp, nextHost }: LocalEnd): string {
  const neighbour = observed?.neighbours.find(({ ip }) => ip === peerIp)
  const fdb = `fdb ${hasNoSubnet(network) ? FLOOD_MAC : peer?.mac} dst ${nextHost ?? "unknown"}`
  return neighbour ? `neigh ${peerIp}, ${fdb}` : fdb
}
