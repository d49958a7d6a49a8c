/**
 * Finds what a workload on this node does with the packet of a trace: where it sends the packet or its answer, or why
 * it drops the packet.
 */
import type { Kernel } from "../../kernel/kernel.ts"
import { notForwardedText, rpFilterText } from "../../model/diagnostics/drop-causes.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { deviceSysctl } from "../../model/kernel/dataplane.ts"
import type { TraceOnward, TracePacket } from "../../model/diagnostics/trace.ts"
import { isBehindNamespace, nounBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { commandIn } from "../../model/kernel/namespace-command.ts"
import { type FoundRoute, findRoute, type LocalEnd } from "./local-end.ts"
import type { WorkloadFrame } from "./observation-points.ts"

const TTL_MAX = 255

/**
 * Returns what the workload does next with the packet, or null if that is unknown. The source of a trace sends the
 * packet; every other workload must have received it first.
 */
export function onwardOf(kernel: Kernel, end: LocalEnd, frames: readonly WorkloadFrame[]): TraceOnward | null {
  const { role, task, netns, endpoint } = end
  const isOrigin = role === "source" && !task.leg
  const arrival = isOrigin ? undefined : arrivalOf(end, frames)
  if (netns === null || !(isOrigin || arrival)) return null
  const left = departureOf(end, frames, arrival)
  const isHidden = isBehindNamespace(endpoint) && !isOrigin
  if (isHidden && !left) return null
  const packet = left ? packetOf(left, left.kind === arrival?.kind) : expectedPacket(kernel, end, arrival)
  const found = isHidden ? null : routeOf(kernel, end, packet, arrival)
  const route = !left || frames.some(({ outgoing, device }) => outgoing && device === found?.device) ? found : null
  const device = left?.device ?? route?.device ?? null
  const exit = exitAt(end, left?.netns ?? netns, device)
  const via = (left && exit && !isHidden ? otherNextHop(kernel, left, route) : null) ?? route?.via ?? null
  const seen = `dev ${device}${isHidden ? `; the routes of a ${nounBehindNamespace(endpoint)} cannot be read` : ""}`
  const how = route?.via === via ? `route ${route.text}` : via ? `${seen} to the neighbour ${via}` : seen
  const [before, after] = [packet.isForwarded ? arrival! : packet, packet].map(({ from, to }) => `${from} > ${to}`)
  const verb = packet.isForwarded ? "forwards" : arrival ? "answers" : "sends"
  return {
    packet,
    device,
    exit,
    via,
    mac: left?.mac ?? null,
    detail: `${endpoint.workload} ${verb}: ${how}${before === after ? "" : `; NAT ${before} becomes ${after}`}`,
    refusal: arrival && !left ? refusalOf(kernel, end, arrival) : null,
  }
}

function packetOf({ kind, from, to, port, ttl }: WorkloadFrame, isForwarded: boolean): TracePacket {
  return { kind, from, to, port, ttl, isForwarded }
}

/**
 * Returns the next hop that the frame really went to, or null if the route lookup was right. Rules by mark or port, and
 * multipath routes, can choose another next hop than a lookup does.
 */
function otherNextHop({ diagnostics }: Kernel, left: WorkloadFrame, route: FoundRoute | null): string | null {
  const owners = diagnostics.neighbours(left.netns).flatMap(({ ip, mac }) => (mac === left.mac ? ip : []))
  if (owners.includes(route?.via ?? left.to)) return null
  return owners.find((ip) => familyOf(ip) === familyOf(left.to)) ?? owners[0] ?? null
}

/**
 * Returns the frame by which the packet arrived, as seen at the device that routes it. That device may be a bridge or
 * macvlan above the endpoint's interface.
 */
function arrivalOf({ role, task, netns, ifname }: LocalEnd, frames: readonly WorkloadFrame[]) {
  const isRequest = role === "target" && (task.leg?.packet.kind ?? "request") === "request"
  const incoming = frames.filter(
    (each) =>
      !each.outgoing &&
      each.netns === netns &&
      (each.kind === "request") === isRequest &&
      (role === "target" || !each.isForOtherHost),
  )
  const first = incoming.find(({ device }) => device === ifname)
  return incoming.findLast(({ ttl, from }) => ttl === first?.ttl && from === first.from)
}

/**
 * Returns the frame by which the packet or its answer left the workload. It prefers the packet itself to an answer,
 * then the earliest departure, then a departure at an endpoint's interface.
 */
function departureOf(end: LocalEnd, frames: readonly WorkloadFrame[], arrival: WorkloadFrame | undefined) {
  const isExit = ({ netns, device }: WorkloadFrame) => exitAt(end, netns, device) !== null
  const isHidden = isBehindNamespace(end.endpoint)
  const { kind, ttl } = arrival ?? { kind: "request", ttl: TTL_MAX }
  const answersItself = !frames.some((each) => !each.outgoing && each.kind !== "request" && !each.isForOtherHost)
  // A bridge keeps the TTL, but for a guest it must have fallen: the frames read for a guest include those of the
  // previous hop, if that hop is a guest too.
  const follows = (each: WorkloadFrame) =>
    each.kind === kind ? each.ttl <= ttl - Number(isHidden) : kind === "request" && (answersItself || isHidden)
  return frames
    .filter((each) => each.outgoing && follows(each) && (isExit(each) || !isHidden))
    .sort(
      (a, b) =>
        Number(b.kind === kind) - Number(a.kind === kind) || b.ttl - a.ttl || Number(isExit(b)) - Number(isExit(a)),
    )[0]
}

function exitAt({ exits }: LocalEnd, netns: string, device: string | null): TraceOnward["exit"] {
  const found = exits.find((each) => each.netns === netns && [each.ifname, each.egress?.ifname].includes(device ?? ""))
  return found
    ? { endpointId: found.id, networkId: found.networkId, way: found.ifname === device ? "overlay" : "egress" }
    : null
}

/** Returns the packet that the workload should have sent, for the case that no frame was seen leaving. */
function expectedPacket(kernel: Kernel, { task, route }: LocalEnd, arrival: WorkloadFrame | undefined): TracePacket {
  const own = { port: task.ports?.called ?? null, ttl: TTL_MAX, isForwarded: false }
  if (!arrival) return { kind: "request", from: route?.source ?? task.from, to: task.to, ...own }
  const { kind, from, to, ttl } = arrival
  const isLocal = isOwnAddress(kernel, arrival)
  if (isLocal && kind === "request") return { kind: "reply", from: to, to: from, ...own }
  // If an answer goes to the router's own address, the router had applied source NAT to the request.
  return { ...packetOf(arrival, true), to: isLocal ? (task.leg?.origin.from ?? to) : to, ttl: ttl - 1 }
}

function isOwnAddress({ diagnostics }: Kernel, { netns, to }: WorkloadFrame): boolean {
  return diagnostics.route(netns, to, null)?.device === "lo"
}

/** Looks up the packet's route. A forwarded packet is routed after destination NAT and before source NAT. */
function routeOf(kernel: Kernel, end: LocalEnd, packet: TracePacket, arrival?: WorkloadFrame): FoundRoute | null {
  if (!arrival) return end.route
  const { netns, from, device } = arrival
  const exact = packet.isForwarded
    ? findRoute(kernel, netns, packet.to, from, device)
    : findRoute(kernel, netns, packet.to, packet.from)
  return exact ?? findRoute(kernel, netns, packet.to, null)
}

/**
 * Returns why the workload's kernel drops the arriving packet, or null. It repeats the checks of ip_route_input_slow in
 * net/ipv4/route.c, and of ip6_forward.
 */
function refusalOf(kernel: Kernel, { endpoint }: LocalEnd, arrival: WorkloadFrame): TraceOnward["refusal"] {
  const { diagnostics } = kernel
  const { netns, device, from, to } = arrival
  if (arrival.isForOtherHost) {
    const detail = `the frame is for ${arrival.mac}, which ${endpoint.workload} does not have: the sender's neighbour row is wrong`
    return { code: "trace_neighbour", detail, hint: commandIn(netns, "ip link show") }
  }
  const family = familyOf(to)
  const isOff = (key: string) => diagnostics.sysctl(netns, key) === "0"
  const refusal = (detail: string, keys: string[], value: number) => {
    const hint = commandIn(netns, `sysctl -w ${keys.map((key) => `${key}=${value}`).join(" ")}`)
    return { code: "trace_dropped", detail, hint }
  }
  const forwarding = family === 4 ? deviceSysctl(4, device, "forwarding") : FORWARDING_KEYS[6]
  if (isOff(forwarding) && !isOwnAddress(kernel, arrival)) {
    const key = isOff(FORWARDING_KEYS[family]) ? FORWARDING_KEYS[family] : forwarding
    return refusal(notForwardedText(endpoint.workload, to, key), [key], 1)
  }
  if (diagnostics.route(netns, to, from, device) || !diagnostics.route(netns, to, null)) return null
  const filters = ["all", device].map((each) => deviceSysctl(4, each, "rp_filter")).filter((key) => !isOff(key))
  const back = findRoute(kernel, netns, from, null)
  if (family === 6 || filters.length === 0 || back?.device === device) {
    const detail = `${endpoint.workload} has a route to ${to}, but not for packets from ${from} at ${device}`
    return { code: "trace_route", detail, hint: commandIn(netns, `ip -${family} rule show`) }
  }
  const why = back ? `its route back is ${back.text}` : "it has no route back"
  return refusal(rpFilterText(endpoint.workload, from, device, why), filters, 0)
}
