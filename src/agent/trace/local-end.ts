/** An end of a trace that is on this node: the devices on its path, and the route that its workload takes. */
import { shellWord } from "../../base/shell-word.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  egressDevice,
  hiddenNamespace,
  HOST_NAMESPACE,
  type NamespacePath,
  NETNS_DIRECTORY,
  VXLAN_NAME,
} from "../../model/dataplane.ts"
import type { TraceEnd, TraceTask } from "../../model/diagnostics/trace.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { ObservedNetwork, ObservedRoute } from "../../model/observed.ts"
import { isInTunnelRange, TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import { pathText, vxlanPortOf } from "../../model/tunnel/usage.ts"
import { portName } from "../../overlay/port-name.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"

export interface TraceHost extends Pick<AgentContext, "nodeId" | "catalog" | "kernel" | "clock"> {
  dataplane: DataPlane
  tunnel: Pick<TunnelManager, "view"> | undefined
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
  bridge: { netns: NamespacePath; name: string; port: string }
  /** The network's namespace before the first packet. */
  observed: ObservedNetwork | null
  vxlanPort: number
  /** The workload's route to `peerIp`, and the host's route to the next host. */
  route: FoundRoute | null
  hostRoute: FoundRoute | null
  /** The address that the host sends to; null if the packet stays here. */
  nextHost: string | null
  /** How WireGuard reaches the next host; null if the packet does not use the tunnel. */
  tunnelPath: string | null
}

export interface FoundRoute extends ObservedRoute {
  /** As `ip route get` prints it. */
  text: string
}

export function localEnds(host: TraceHost, task: TraceTask): LocalEnd[] {
  return (["source", "target"] as const).flatMap((role) => localEnd(host, task, role) ?? [])
}

function localEnd(
  { catalog, nodeId, kernel, tunnel }: TraceHost,
  task: TraceTask,
  role: LocalEnd["role"],
): LocalEnd | null {
  const [ownId, peerId] = role === "source" ? [task.sourceId, task.targetId] : [task.targetId, task.sourceId]
  const endpoint = catalog.endpoints.get(ownId ?? "")
  const network = endpoint && catalog.networks.get(endpoint.networkId)
  if (!network || endpoint.nodeId !== nodeId) return null
  const isOverlay = task.way === "overlay"
  const peer = (isOverlay && catalog.endpoints.get(peerId ?? "")) || null
  const peerIp = role === "source" ? task.to : task.from
  const netns = endpoint.netns && kernel.identify(endpoint.netns) !== null ? endpoint.netns : null
  const hidden = hiddenNamespace(network.id)
  const observed = isOverlay ? kernel.observeNetwork(hidden) : null
  const subnets = network.subnets.map(({ subnet }) => subnet)
  const nextHost = isOverlay ? (observed?.fdb.find(({ mac }) => mac === peer?.mac)?.dst ?? null) : peerIp
  return {
    ...{ task, role, endpoint, network, peer, peerIp, netns, observed, nextHost },
    ifname: isOverlay ? endpoint.ifname : (endpoint.egress?.ifname ?? endpoint.ifname),
    bridge: isOverlay
      ? { netns: hidden, name: BRIDGE_NAME, port: portName(endpoint, subnets).device }
      : { netns: HOST_NAMESPACE, name: EGRESS_BRIDGE_NAME, port: egressDevice(endpoint.id) },
    vxlanPort: vxlanPortOf(network),
    tunnelPath:
      nextHost !== null && isInTunnelRange(nextHost)
        ? pathText(tunnel?.view()?.peers.find(({ address }) => address === nextHost) ?? { path: "down" })
        : null,
    route: netns === null ? null : findRoute(kernel, netns, peerIp, null),
    hostRoute: nextHost === null ? null : findRoute(kernel, HOST_NAMESPACE, nextHost, observed?.vxlan?.local ?? null),
  }
}

function findRoute(kernel: Kernel, ns: NamespacePath, to: string, from: string | null): FoundRoute | null {
  const found = kernel.diagnostics.route(ns, to, from)
  if (!found) return null
  const { device, via, mtu } = found
  const source = from ?? found.source
  const words = [to, via && `via ${via}`, `dev ${device}`, source && `src ${source}`, `mtu ${mtu}`]
  return { ...found, source, text: words.filter(Boolean).join(" ") }
}

/** The command line that runs `command` in a namespace, with the host's programs. */
export function commandIn(netns: NamespacePath, command: string): string {
  if (netns === HOST_NAMESPACE) return command
  if (!netns.startsWith(`${NETNS_DIRECTORY}/`)) return `nsenter --net=${shellWord(netns)} ${command}`
  const name = shellWord(netns.slice(NETNS_DIRECTORY.length + 1))
  const [program, ...rest] = command.split(" ")
  const takesName = program === "ip" || program === "bridge"
  return takesName ? `${program} -n ${name} ${rest.join(" ")}` : `ip netns exec ${name} ${command}`
}

// Describes the kernel state that determines forwarding at each hop of one end of a trace.

type Places = TraceEnd["places"]

export function placeDetails(end: LocalEnd): Places {
  const { task, endpoint, network, ifname, bridge, route, hostRoute, observed } = end
  const isOverlay = task.way === "overlay"
  const own = addressesOf((!isOverlay && endpoint.egress) || endpoint)
    .map(bareIp)
    .join(", ")
  // The packet uses `lo`, or an egress interface that ovl does not manage, such as Docker's.
  const aside = route?.device === "lo" || (!isOverlay && endpoint.egress === null) ? route : null
  const isOpen = isOverlay && network.allowSpoof
  const udp = `udp dport ${end.vxlanPort} passes`
  return {
    interface: {
      at: aside?.device ?? ifname,
      outbound: `route ${route?.text ?? "unknown"}`,
      inbound: `${endpoint.workload} has ${aside?.source ?? own}`,
    },
    port: {
      at: bridge.port,
      outbound: isOpen ? "anti-spoofing is off" : `anti-spoofing admits ${own}`,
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
        ? { at: TUNNEL_DEVICE, outbound: `WireGuard peer ${end.nextHost}, ${end.tunnelPath}`, inbound: "is decrypted" }
        : { at: "underlay", outbound: `route ${hostRoute?.text ?? "unknown"}`, inbound: "arrives" },
  }
}

function bridgeRow({ observed, peerIp }: LocalEnd, mac: string | undefined): string {
  if (mac === undefined) return `${peerIp} is not an endpoint`
  const port = observed?.ports.find(({ staticMacs }) => staticMacs.includes(mac))
  return port ? `fdb ${mac} dev ${port.name} static` : `${mac} is on no local port: to ${VXLAN_NAME}`
}

function vxlanRows({ observed, peer, peerIp, nextHost }: LocalEnd): string {
  const neighbour = observed?.neighbours.find(({ ip }) => ip === peerIp)
  const fdb = `fdb ${peer?.mac} dst ${nextHost ?? "unknown"}`
  return neighbour ? `neigh ${peerIp}, ${fdb}` : fdb
}
