/** Converts the links, ports and addresses of a namespace into the values that plans compare. */
import { isUnplugged, markedId, type PortFlags, portFlagsOf } from "../../model/kernel/dataplane.ts"
import type { ObservedBridge, ObservedLink, ObservedPort } from "../../model/kernel/observed.ts"
import { type Address, addr, type FdbEntry, type Link, type NetlinkSocket } from "../../netlink/index.ts"
import { readSysctl } from "../sysctl.ts"

export type NameOf = (index: number | null) => string | null

export function namesOf(links: readonly Link[]): NameOf {
  const names = new Map(links.map((one) => [one.index, one.name]))
  return (index) => (index === null ? null : (names.get(index) ?? null))
}

export function observedLink(one: Link, nameOf: NameOf): ObservedLink {
  const { name, kind, mac, mtu, up, alias, qdisc } = one
  const rare = { ...(qdisc && { qdisc }), ...(isUnplugged(one) && { unplugged: true as const }) }
  return { name, kind, mac: mac ?? "", mtu, up, alias, master: nameOf(one.master), ...rare }
}

export function flagsOf(one: Link): PortFlags | null {
  return one.port && portFlagsOf(one.port)
}

/** Returns a link's addresses with their prefix lengths. */
export function addressesOf(socket: NetlinkSocket, index: number): string[] {
  return addr.list(socket, { index }).map(addressText)
}

export function observedBridge(
  one: Link,
  nameOf: NameOf,
  rest: Pick<ObservedBridge, "addresses" | "ipv6">,
): ObservedBridge {
  const { mcastSnooping = false, filtered } = one.bridge ?? {}
  return { ...observedLink(one, nameOf), multicastSnooping: mcastSnooping, ...(filtered && { filtered }), ...rest }
}

/**
 * Returns true if IPv6 is enabled on the device, and false on a kernel without IPv6. Call it inside the device's
 * namespace.
 */
export function hasIpv6(device: string): boolean {
  return readSysctl(`net.ipv6.conf.${device}.disable_ipv6`) === "0"
}

/**
 * Returns the MACs of the `static` FDB entries by port index. The kernel's own entry for a port's address is
 * `permanent`, and is left out.
 */
export function staticRows(rows: readonly FdbEntry[]): Map<number, string[]> {
  const macs = new Map<number, string[]>()
  for (const row of rows)
    if (row.on === "master" && row.state === "static") macs.getOrInsert(row.index, []).push(row.mac)
  return macs
}

export function observedPorts(links: readonly Link[], macs: Map<number, string[]>, nameOf: NameOf): ObservedPort[] {
  return links.map((one) => ({
    ...observedLink(one, nameOf),
    endpointId: markedId(one.alias),
    flags: flagsOf(one),
    staticMacs: macs.get(one.index) ?? [],
  }))
}

export function addressText({ address, prefixLength }: Address): string {
  return `${address}/${prefixLength}`
}
