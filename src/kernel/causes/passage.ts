/** Works out how a packet crosses a namespace: where it arrives, how it is routed, and where it leaves. Pure. */
import { shellWord } from "../../base/shell-word.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { afterTranslation, type SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import type { Address } from "../../netlink/addr.ts"
import type { Link } from "../../netlink/link-decode.ts"
import type { Neighbour } from "../../netlink/neigh.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import type { Gateway } from "../probes.ts"
import { devicesOf, type RouteDecision, type RouteQuery, type Routing, walkRoutes } from "./route-walk.ts"

export type Device = Pick<Link, "index" | "name" | "up" | "noCarrier" | "noArp" | "master" | "kind" | "alias" | "mac">

/** The state of one namespace, for one address family. */
export interface NetworkStack extends Routing {
  links: readonly Device[]
  addresses: readonly Address[]
  neighbours: readonly Neighbour[]
  formerGateway?: Gateway
  sysctl(key: string): string | null
}

export interface Passage {
  packet: SoughtPacket
  stack: NetworkStack
  way: "input" | "forward" | "output"
  /** The device at which the packet arrives; null if the packet is sent locally or the device is unknown. */
  arrival: Device | null
  query: RouteQuery
  decision: RouteDecision
  /** The device by which the packet leaves; null if it is delivered locally or has no route. */
  exit: Device | null
}

export function passageOf(stack: NetworkStack, packet: SoughtPacket): Passage {
  const { to, from, port, sourcePort, mark = 0, arrivesAt } = afterTranslation(packet)
  const name = packet.protocol === "icmp" && familyOf(to) === 6 ? "icmp6" : packet.protocol
  const protocol = name === "arp" ? 0 : PROTOCOL[name]
  const arrival = arrivalOf(stack, packet)
  const device = arrivesAt === undefined ? "lo" : (arrival?.name ?? null)
  const query = { to, from, device, mark, protocol, port, sourcePort }
  if (packet.bridgedTo) {
    const exit = stack.links.find((link) => link.name === packet.leavesBy) ?? null
    return { packet, stack, way: "forward", arrival, query, decision: { rule: null, route: null }, exit }
  }
  const decision = walkRoutes(stack, query)
  const isLocal = holderOf(stack, to) !== null || (decision.route?.type === "local" && to.startsWith("127."))
  const way = arrivesAt === undefined ? "output" : isLocal ? "input" : "forward"
  return { packet, stack, way, arrival, query, decision, exit: exitOf(stack, decision) }
}

/** Returns the device that has the address, or null. */
export function holderOf({ addresses, links }: NetworkStack, address: string | null): Device | null {
  const index = addresses.find((each) => each.address === address)?.index
  return links.find((link) => link.index === index) ?? null
}

export function exitOf({ links }: NetworkStack, { route }: RouteDecision): Device | null {
  return (route?.type === "unicast" && links.find(({ index }) => index === devicesOf(route)[0])) || null
}

/** Looks up the route by which this host would answer the packet's sender. */
export function routeBack(stack: NetworkStack, sender: string, from: string): RouteDecision {
  return walkRoutes(stack, { to: sender, from, device: "lo", mark: 0, protocol: 0 })
}

function arrivalOf(stack: NetworkStack, { arrivesAt, from, to }: SoughtPacket): Device | null {
  if (arrivesAt !== true) return stack.links.find(({ name }) => name === arrivesAt) ?? null
  // A packet from one of the host's own addresses, such as the answer of a local resolver, arrives by loopback.
  if (from?.startsWith("127.") || holderOf(stack, from)) return stack.links.find(({ name }) => name === "lo") ?? null
  const holder = holderOf(stack, to)
  const back = from === null ? null : exitOf(stack, routeBack(stack, from, to))
  return back ?? (holder?.name === "lo" ? null : holder)
}

/** Returns the default route by the former gateway in the syntax of `ip route`, or null if its device is gone. */
export function formerDefaultRoute({ formerGateway: gateway, links }: NetworkStack): string | null {
  const exists = gateway && links.some(({ name }) => name === gateway.device)
  return exists ? `default via ${gateway.via} dev ${shellWord(gateway.device)}` : null
}
