/** Faults on the path of a trace that are not in ovl's own objects: routes, listening sockets, connection tracking. */
import type { Diagnostics } from "../../kernel/kernel.ts"
import { forwardingOffAt } from "../../model/diagnostics/docker-causes.ts"
import { antiSpoofText, conntrackFull } from "../../model/diagnostics/drop-causes.ts"
import { familyOf, parseSubnet } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { portText, type TraceFault, type TraceProtocol } from "../../model/diagnostics/trace.ts"
import { bareAddressesOf } from "../../model/endpoints/endpoint.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { formatExposedPort } from "../../model/endpoints/host-device.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { commandIn } from "../../model/kernel/namespace-command.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { destinationsOf } from "../../model/routing/settings.ts"
import { containsAny } from "../../model/services/selector.ts"
import { refusingRoute } from "../reachability/workload-routes.ts"
import { admitsAnySource, type LocalEnd, type TraceHost } from "./local-end.ts"

export function hostFaults({ clusterState, kernel: { diagnostics } }: TraceHost, end: LocalEnd): TraceFault[] {
  const { netns } = end
  // A leg of a routed path was derived from the workload's route, so there only the source address is checked.
  const ofRoute = end.task.leg
    ? forwardedSourceFault
    : end.task.way === "overlay"
      ? overlayRouteFault
      : egressRouteFault
  // The routes and sockets of a guest or WireGuard client are not in the endpoint's namespace, and cannot be read.
  const isHidden = end.role === "target" && isBehindNamespace(end.endpoint)
  const inWorkload =
    netns === null || isHidden
      ? []
      : [
          ofRoute(end, netns, clusterState),
          neighbourFault(diagnostics, end, netns),
          unexposedPortFault(end) ?? closedPortFault(diagnostics, end, netns),
        ]
  const inHost = [
    hostRouteFault(end),
    forwardingFault(diagnostics, end),
    conntrackFault(diagnostics),
    heldPortFault(diagnostics, end),
  ]
  return [...inWorkload, ...inHost, ...workedAroundFaults(end)].filter((fault) => fault !== null)
}

/** Returns the path faults that ovl works around. Both ends find the same faults, so only the source reports them. */
function workedAroundFaults({ role, pair }: LocalEnd): TraceFault[] {
  const warnings = (role === "source" && pair?.warnings) || []
  return warnings.map(({ code, message, hint }) => ({ place: "underlay", stops: "none", code, detail: message, hint }))
}

function routeFault(detail: string, hint: string): TraceFault {
  return { place: "interface", stops: "outbound", code: "trace_route", detail, hint }
}

function overlayRouteFault(end: LocalEnd, netns: string, clusterState: ClusterState): TraceFault | null {
  const { route, endpoint, network, peer, peerIp, ifname, task } = end
  if (peer?.id === endpoint.id) return null
  const ownIp = end.role === "source" ? task.from : task.to
  const hint = commandIn(netns, `ip route replace ${peerIp} dev ${ifname} src ${ownIp}`)
  if (route === null) return routeFault(`${endpoint.workload} has no route to ${peerIp}`, hint)
  const taken = `the route of ${endpoint.workload} is ${route.text}`
  if (route.via !== null) return routeFault(`${taken}, but ${peerIp} is on the link ${ifname}`, hint)
  if (route.device !== ifname) {
    const other = [...clusterState.endpointsOfWorkload(endpoint.workload, network.tenant)].find(
      (each) => each.ifname === route.device,
    )
    const into = other ? `into ${clusterState.networks.get(other.networkId)?.name}, not into` : "away from"
    return routeFault(`${taken}, which leads ${into} ${network.name}`, hint)
  }
  if (route.source === null || bareAddressesOf(endpoint).includes(route.source)) return null
  if (admitsAnySource(end) || end.role === "target") return null
  const detail = antiSpoofText(route.source, `the address of ${endpoint.workload} is ${ownIp}`)
  return { place: "port", stops: "outbound", code: "trace_dropped", detail, hint }
}

function egressRouteFault(end: LocalEnd, netns: string, clusterState: ClusterState): TraceFault | null {
  const { route, endpoint, network, peerIp, ifname } = end
  const refusal = route === null && refusingRoute(clusterState, endpoint, peerIp)
  if (refusal) return routeFault(refusal.detail, refusal.hint)
  const { workload, egress } = endpoint
  const family = familyOf(peerIp)
  const gateway = family === 4 ? egress?.gateway : egress?.gateway6
  if (!gateway) {
    const why = network.internal ? `${network.name} is an internal network` : `it has no egress by IPv${family}`
    const detail = `${workload} has no route to ${peerIp}: ${why}`
    return route ? null : routeFault(detail, `ovl endpoint inspect ${endpoint.name}`)
  }
  if (route?.device === "lo" || (route?.device === ifname && (route.via ?? gateway) === gateway)) return null
  const detail = route
    ? `the route of ${workload} is ${route.text}, but the way out is via ${gateway}`
    : `${workload} has no route to ${peerIp}`
  return routeFault(detail, commandIn(netns, `ip route replace ${peerIp} via ${gateway} dev ${ifname}`))
}

function forwardedSourceFault(end: LocalEnd, netns: string, clusterState: ClusterState): TraceFault | null {
  const { role, task, endpoint, network, ifname } = end
  const { from, to } = task.leg!.packet
  const own = bareAddressesOf((task.way === "egress" && endpoint.egress) || endpoint)
  if (role === "target" || admitsAnySource(end) || own.includes(from)) return null
  if (task.way === "overlay" && isRouterOf(clusterState, end)) return null
  const [why, hint] =
    task.way === "overlay"
      ? [
          `${network.name} has no --allow-spoof, and ${endpoint.workload} is not its --router`,
          `ovl network inspect ${network.name}`,
        ]
      : [
          `${endpoint.workload} routes ${to} to the outside without source NAT`,
          commandIn(netns, `ip${familyOf(to) === 6 ? 6 : ""}tables -t nat -A POSTROUTING -o ${ifname} -j MASQUERADE`),
        ]
  const detail = antiSpoofText(from, why)
  return { place: "port", stops: "outbound", code: "trace_dropped", detail, hint }
}

/** Whether the endpoint is the router of a route that covers the packet's source address. */
function isRouterOf(clusterState: ClusterState, { task, endpoint, network }: LocalEnd): boolean {
  const { from } = task.leg!.packet
  if (subnetOfAddress(network.subnets, from)) return false
  const sources = [...clusterState.routesOf(network.id)]
    .filter((route) => routerOf(clusterState, route)?.id === endpoint.id)
    .flatMap(destinationsOf)
  return sources.some((each) => containsAny(parseSubnet(each), [from]))
}

function neighbourFault(diagnostics: Diagnostics, end: LocalEnd, netns: string): TraceFault | null {
  const { role, task, endpoint, network, peer, peerIp } = end
  // A router may answer ARP with an additional MAC address, as VRRP does.
  if (peer === null || (task.leg && (network.allowSpoof || role === "target"))) return null
  const macs = diagnostics.neighbours(netns).flatMap(({ ip, mac }) => (ip === peerIp ? mac : []))
  if (macs.length === 0 || macs.includes(peer.mac)) return null
  const detail = `${endpoint.workload} has the neighbour ${peerIp} at ${macs[0]}, but ${peer.name} has ${peer.mac}`
  const hint = commandIn(netns, `ip neigh del ${peerIp} dev ${endpoint.ifname}`)
  return { place: "interface", stops: "outbound", code: "trace_neighbour", detail, hint }
}

function unexposedPortFault({ role, task, endpoint, network }: LocalEnd): TraceFault | null {
  const { host, name, workload } = endpoint
  if (role !== "target" || !host || task.ports === null) return null
  const { protocol, inner: port } = task.ports
  if (host.expose.some((each) => each.protocol === protocol && each.port <= port && port <= (each.last ?? each.port)))
    return null
  const expose = [...host.expose.map(formatExposedPort), protocol === "udp" ? `${port}/udp` : port].join()
  const hint = `\`ovl network disconnect ${network.name} ${workload}\`, then attach it as before with --expose ${expose}`
  const detail = `${name} is a host, and does not expose ${portText(protocol, port)}`
  return { place: "interface", stops: "all", code: "trace_port_closed", detail, hint }
}

function closedPortFault(
  diagnostics: Diagnostics,
  { role, task, endpoint }: LocalEnd,
  netns: string,
): TraceFault | null {
  if (role !== "target" || task.ports === null) return null
  const to = task.leg?.packet.to ?? task.to
  // A router forwards the connection, so it needs no listening socket.
  if (task.leg && task.way === "overlay" && diagnostics.route(netns, to, null)?.device !== "lo") return null
  const called = task.way === "egress" && endpoint.egress ? bareAddressesOf(endpoint.egress) : [to]
  const { protocol, inner: port } = task.ports
  return listenerFault(diagnostics, { workload: endpoint.workload, netns, called, protocol, port })
}

/** Returns a fault unless a program in the workload listens on the port at one of the `called` addresses. */
export function listenerFault(
  diagnostics: Diagnostics,
  wanted: { workload: string; netns: string; called: string[]; protocol: TraceProtocol; port: number },
): TraceFault | null {
  const { workload, netns, called, protocol, port } = wanted
  const bound = diagnostics
    .listeningPorts(netns)
    .filter((each) => each.protocol === protocol && each.port === port)
    .map(({ address }) => address)
  if (bound.some((address) => address === null || called.includes(address))) return null
  const detail =
    bound.length === 0
      ? `no program in ${workload} listens on ${portText(protocol, port)}`
      : `${workload} listens on ${portText(protocol, port)} only at ${bound.join(", ")}, not at ${called[0]}`
  const hint = commandIn(netns, listSockets(protocol))
  return { place: "interface", stops: "none", code: "trace_port_closed", detail, hint }
}

function listSockets(protocol: TraceProtocol): string {
  return protocol === "udp" ? "ss -lunp" : "ss -ltnp"
}

function hostRouteFault({ nextHost, hostRoute, tunnelPath }: LocalEnd): TraceFault | null {
  if (nextHost === null || hostRoute !== null) return null
  const [detail, hint] =
    tunnelPath !== null
      ? ["the WireGuard device or its route is missing; nothing is sent without it", "ovl status"]
      : [`the host has no route to ${nextHost}`, `ip route show table all match ${nextHost}`]
  return { place: "underlay", stops: "outbound", code: "trace_route", detail, hint }
}

/** Returns a fault if the host does not forward between the bridge of a container's runtime and the uplink. */
function forwardingFault(
  diagnostics: Diagnostics,
  { runtimeInterface, bridge, hostRoute, peerIp }: LocalEnd,
): TraceFault | null {
  if (!runtimeInterface || !hostRoute) return null
  const sysctl = (key: string) => diagnostics.sysctl(HOST_NAMESPACE, key)
  const cause = forwardingOffAt([bridge.name, hostRoute.device], familyOf(peerIp), sysctl)
  const detail = `the host does not forward: ${cause?.text}`
  return cause && { place: "firewall", stops: "all", code: "path_blocked", detail, hint: cause.hint }
}

/** Returns a fault if the conntrack table is full, which drops the first packet of each new connection. */
function conntrackFault(diagnostics: Diagnostics): TraceFault | null {
  const cause = conntrackFull(diagnostics.trackedConnections())
  return cause && { place: "firewall", stops: "all", code: "conntrack_full", detail: cause.text, hint: cause.hint }
}

/** Reports a host process that listens on a published port: it receives connections that bypass the NAT rule. */
function heldPortFault(diagnostics: Diagnostics, { role, task, endpoint }: LocalEnd): TraceFault | null {
  if (role !== "target" || task.way !== "egress" || task.ports === null) return null
  return hostListenerFault(diagnostics, { ...task.ports, port: task.ports.called }, endpoint.workload)
}

/** Returns a fault if a program other than the daemon listens on the host port that `publisher` has published. */
export function hostListenerFault(
  diagnostics: Diagnostics,
  { protocol, port }: { protocol: TraceProtocol; port: number },
  publisher: string,
): TraceFault | null {
  const holder = diagnostics.listeningProcesses(protocol, port).find(({ pid }) => pid !== process.pid)
  if (!holder) return null
  const name = holder.pid === null ? "another program" : `${holder.program} (pid ${holder.pid})`
  const detail = `${name} listens on ${portText(protocol, port)} of the host, which ${publisher} has published`
  const hint = `${listSockets(protocol)} sport = :${port}`
  return { place: "firewall", stops: "none", code: "port_taken", detail, hint }
}
