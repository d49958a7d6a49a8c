/** Finds the device, qdisc or neighbour that stops a packet. Pure. */
import { shellWord } from "../../base/shell-word.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { deviceSysctl, EGRESS_BRIDGE_NAME, markedId } from "../../model/kernel/dataplane.ts"
import { isTransitMac, TRANSITS } from "../../model/services/transit.ts"
import type { QdiscDrops } from "../../netlink/qdisc.ts"
import { type Device, formerDefaultRoute, holderOf, type Passage } from "./passage.ts"
import { contains } from "./route-walk.ts"

/** These qdiscs are defaults, which drop some packets of any fast sender in order to slow it down. */
const FAIR_QDISCS = ["fq", "fq_codel", "cake", "pfifo_fast", "mq"]

/** The names of ovl's links on the host by which forwarded packets arrive and leave. */
const OWN_DEVICES = [EGRESS_BRIDGE_NAME, ...TRANSITS.map(({ device }) => device)]

/** Returns another program's link that has the name of one of ovl's, so that no other cause advises a change to it. */
export function foreignLink(passage: Passage): FoundCause | null {
  const isOwn = ({ alias, mac }: Device) => markedId(alias) !== null || (mac !== null && isTransitMac(mac))
  const foreign = devicesOnWay(passage).find((device) => OWN_DEVICES.includes(device.name) && !isOwn(device))
  if (!foreign) return null
  return { text: `another program's link has the name ${foreign.name}`, hint: "give that link another name" }
}

/** Returns the devices that the packet crosses, or would cross if they were up. */
function devicesOnWay({ stack, packet, arrival, exit, query, decision }: Passage): Device[] {
  const isOnLink = exit !== null && decision.route?.via === null
  // A device that is down has lost its routes, so it is found by its addresses.
  const neighbouring = stack.addresses
    .filter(({ address, prefixLength }) => !isOnLink && contains(`${address}/${prefixLength}`, query.to))
    .map(({ index }) => stack.links.find((link) => link.index === index && !link.up))
  const wanted = stack.links.find(({ name }) => name === packet.leavesBy)
  return [arrival, wanted, exit, holderOf(stack, packet.from), ...neighbouring].flatMap((device) => device ?? [])
}

export function linkDown(passage: Passage): FoundCause | null {
  const down = devicesOnWay(passage).find(({ up, noCarrier }) => !up || noCarrier)
  if (!down) return null
  const name = shellWord(down.name)
  return down.up
    ? { text: `the device ${down.name} has no carrier`, hint: `ip link show dev ${name}` }
    : { text: `the device ${down.name} is down`, hint: `ip link set dev ${name} up` }
}

export function ipv6Disabled({ stack, packet, arrival, exit }: Passage): FoundCause | null {
  if (familyOf(packet.to) === 4) return null
  const devices = [arrival?.name, exit?.name, packet.leavesBy].flatMap((name) => name ?? [])
  // The key `all` only sets the keys of the devices, so it counts only if the packet is left without a device.
  const keys = [...devices, ...(exit ? [] : ["all"])].map((name) => deviceSysctl(6, name, "disable_ipv6"))
  const set = keys.filter((key) => stack.sysctl(key) === "1")
  const key = (exit || !arrival ? set.at(-1) : set.length > 1 || !holderOf(stack, packet.to) ? set[0] : null) ?? null
  if (key === null) return null
  return { text: `IPv6 is switched off: ${key} is 1`, hint: `sysctl -w ${shellWord(`${key}=0`)}` }
}

export function missingSource({ way, stack, packet: { from } }: Passage): FoundCause | null {
  if (way !== "output" || from === null || from.startsWith("127.") || holderOf(stack, from)) return null
  return { text: `no device has the address ${from}`, hint: "ip address show" }
}

/**
 * Returns the qdisc or the tc filters that drop packets on the packet's devices. Only the drops since the
 * earlier sample `before` count.
 */
export function droppingQdisc(
  { arrival, exit, stack }: Passage,
  qdiscs: readonly QdiscDrops[],
  before: readonly QdiscDrops[],
): FoundCause | null {
  // The packet also crosses a port of a bridge or a member of a bond.
  const withPorts = (device: Device | null) =>
    device ? [device, ...stack.links.filter(({ master }) => master === device.index)] : []
  const incoming = withPorts(arrival)
  const outgoing = withPorts(exit)
  for (const { index, kind, handle, drops } of qdiscs) {
    const earlier = before.find((each) => each.index === index && each.handle === handle)?.drops ?? 0
    if (drops <= earlier || FAIR_QDISCS.includes(kind)) continue
    const hasFilters = kind === "ingress" || kind === "clsact"
    const devices = [...(hasFilters ? incoming : []), ...(kind === "ingress" ? [] : outgoing)]
    const device = devices.find((each) => each.index === index)
    if (!device) continue
    const name = shellWord(device.name)
    const removal = `tc qdisc del dev ${name} ${hasFilters ? kind : "root"}`
    if (!hasFilters)
      return {
        text: `the tc qdisc ${kind} of ${device.name} drops packets`,
        hint: `tc -s qdisc show dev ${name}`,
        removal,
      }
    const show = (side: string) => `tc -s filter show dev ${name} ${side}`
    const hint = kind === "ingress" ? show("ingress") : `${show("ingress")}; ${show("egress")}`
    return { text: `a tc filter of ${device.name} drops packets`, hint, removal }
  }
  return null
}

/** Returns a setting that keeps the packet's device from receiving answers: it has become a port, or has `arp off`. */
export function misconfiguredDevice({ stack, exit }: Passage): FoundCause | null {
  if (!exit || exit.name.startsWith("ovl")) return null
  const name = shellWord(exit.name)
  const found = (text: string, setting: string) => ({
    text: `the device ${exit.name} ${text}`,
    hint: `ip link show dev ${name}`,
    removal: `ip link set dev ${name} ${setting}`,
  })
  const master = stack.links.find(({ index, kind }) => index === exit.master && kind !== "vrf")
  if (master) return found(`has routes, but is a port of ${master.name}, which takes its frames`, "nomaster")
  return exit.noArp ? found("has ARP switched off", "arp on") : null
}

/** Returns a sysctl whose value keeps the host from resolving neighbours or answering them, or its packets from passing a router. */
export function harmfulSysctl({ stack, exit, decision, query, way }: Passage): FoundCause | null {
  if (!exit) return null
  const family = familyOf(query.to)
  const solicit = deviceSysctl(family, exit.name, "mcast_solicit").replace(".conf.", ".neigh.")
  const settings = [{ key: solicit, harmful: "0", usual: 3 }]
  if (family === 4) {
    for (const name of ["all", exit.name])
      settings.push({ key: deviceSysctl(4, name, "arp_ignore"), harmful: "8", usual: 0 })
    if (way === "output" && decision.route?.via)
      settings.push({ key: "net.ipv4.ip_default_ttl", harmful: "1", usual: 64 })
  }
  const { key, harmful, usual } = settings.find((each) => stack.sysctl(each.key) === each.harmful) ?? {}
  if (!key) return null
  return {
    text: `${key} is ${harmful}`,
    hint: `sysctl ${shellWord(key)}`,
    removal: `sysctl -w ${shellWord(`${key}=${usual}`)}`,
  }
}

/** Returns the packet's next hop if the kernel gets no MAC for it, and otherwise null. */
export function unansweredNeighbour({ stack, exit, decision, query }: Passage): string | null {
  const next = decision.route?.via ?? query.to
  const state = stack.neighbours.find(({ index, ip }) => index === exit?.index && ip === next)?.state
  return state === "failed" || state === "incomplete" ? next : null
}

export function silentNeighbour(passage: Passage): FoundCause | null {
  const { stack, exit, decision, query } = passage
  const via = decision.route?.via ?? null
  const next = via ?? query.to
  const row = stack.neighbours.find(({ index, ip }) => index === exit?.index && ip === next)
  if (!exit || !row) return null
  const entry = `${next} dev ${shellWord(exit.name)}`
  const hint = `ip neigh show ${entry}`
  const neighbour = via === null ? next : `the gateway ${via}`
  // A static entry is never verified, so it hides a changed MAC. ovl keeps the entries on its own devices correct.
  if (row.state === "permanent" && !exit.name.startsWith("ovl"))
    return {
      text: `${neighbour} has a static neighbour entry on ${exit.name}, and ${row.mac} may be wrong`,
      hint,
      removal: `ip neigh del ${entry}`,
    }
  if (unansweredNeighbour(passage) === null) return null
  const protocol = familyOf(next) === 4 ? "ARP" : "neighbour discovery"
  const text = `${neighbour} does not answer ${protocol} on ${exit.name}`
  const former = decision.route?.dst === "default" && stack.formerGateway?.via !== via && formerDefaultRoute(stack)
  if (!former) return { text, hint }
  return { text: `${text}, and has replaced \`${former}\``, hint, removal: `ip route replace ${former}` }
}
