/** Finds the tracked connections that must not go on after the ports of services have changed. Pure. */
import { type Family, parseSubnet, subnetContains } from "../../../model/addresses/ip.ts"
import type { ServicePortState } from "../../../model/services/ports.ts"
import { PAIR_RANGES } from "../../../model/services/transit.ts"
import { addressHex, type TrackedConnection } from "../../firewall/conntrack.ts"

const PAIRS = { 4: parseSubnet(PAIR_RANGES[4]), 6: parseSubnet(PAIR_RANGES[6]) }

/**
 * Returns a predicate for stale connections. `current` returns the ports, which may change while the connections are
 * listed. `own` are this node's addresses.
 */
export function staleServicePortConnections(
  current: () => readonly ServicePortState[],
  own: readonly string[],
): (connection: TrackedConnection) => boolean {
  const ours = new Set(own.map(addressHex))
  const indexes = new WeakMap<readonly ServicePortState[], ReturnType<typeof indexOf>>()
  return ({ protocol, originalAddress, originalPort, replyAddress, replyPort, isAnswered }) => {
    const family = originalAddress.length === 8 ? 4 : 6
    const { byTransitPort, byHostPort } = indexes.getOrInsertComputed(current(), indexOf)
    const entry = [originalAddress, ""]
      .map((at) => byHostPort.get(`${family} ${protocol} ${originalPort} ${at}`))
      .find(Boolean)
    // An answered TCP connection stays, because it cannot move and may still work. A repeated SYN can go to another
    // member.
    const isOpen = protocol === "tcp" && isAnswered
    const stays = (port: Indexed) => (isOpen ? port.present : port.usable).has(replyAddress)
    if (isPair(family, originalAddress)) {
      const port = byTransitPort.get(`${family} ${protocol} ${originalPort}`)
      return !port || !stays(port) || (!isOpen && replyPort !== port.target)
    }
    if (isPair(family, replyAddress))
      return !entry || entry.transitPort !== replyPort || !stays(entry) || !(entry.isOpen || isOpen)
    // An untranslated UDP flow to a published port began before the port was published, or while the rules were
    // missing.
    const isLocal = ours.has(originalAddress) || /^7f.{6}$/.test(originalAddress)
    return protocol === "udp" && isLocal && entry?.isOpen === true
  }
}

interface Indexed extends Pick<ServicePortState, "transitPort" | "target" | "isOpen"> {
  present: ReadonlySet<string>
  usable: ReadonlySet<string>
}

function indexOf(ports: readonly ServicePortState[]) {
  const byTransitPort = new Map<string, Indexed>()
  const byHostPort = new Map<string, Indexed>()
  for (const port of ports) {
    const { family, protocol, hostPort, count, takenPorts } = port
    const address = addressHex(port.address ?? "")
    const present = new Set(port.present.map(addressHex))
    const usable = new Set(port.usable.map(addressHex))
    for (let at = 0; at < count; at++) {
      const isOpen = port.isOpen && !takenPorts?.includes(hostPort + at)
      const indexed = { transitPort: port.transitPort + at, target: port.target + at, isOpen, present, usable }
      byTransitPort.set(`${family} ${protocol} ${indexed.transitPort}`, indexed)
      byHostPort.set(`${family} ${protocol} ${hostPort + at} ${address}`, indexed)
    }
  }
  return { byTransitPort, byHostPort }
}

function isPair(family: Family, hex: string): boolean {
  return subnetContains(PAIRS[family], { family, value: BigInt(`0x${hex || 0}`) })
}
