/**
 * Finds the container that a new container replaces. Compose, and so Coolify, gives the successor its predecessor's
 * name. Portainer and Watchtower also copy the MAC, and Portainer renames the predecessor first.
 */
import type { FormerAddress } from "../../../agent/reservations/former-addresses.ts"
import { addressOfMac } from "../../../model/addresses/mac.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import type { ListedContainer } from "../docker-api.ts"

/** Matches the short id that Compose puts before a container's name while it is replacing a container. */
export const TEMPORARY_NAME = /^([0-9a-f]{12})_/

/** The addresses that a container should get at its start. */
export interface Inheritance {
  /** The container's present name. */
  name: string
  former?: FormerAddress
  /** The address from which the container's MAC is derived, if no former container of this host had that MAC. */
  ip?: string
}

/**
 * Returns what a container inherits on one network, or null. `macs` are the MACs that it requests on any network, and
 * `entries` the network's former addresses that are not in use, oldest first.
 */
export function inheritanceOf(
  { Id, Name: name }: ListedContainer,
  macs: readonly string[],
  entries: readonly FormerAddress[],
  subnets: NetworkRecord["subnets"],
): Inheritance | null {
  const finalName = name.replace(TEMPORARY_NAME, "")
  const closest = (among: readonly FormerAddress[]) =>
    among.find((each) => each.containerId === Id) ??
    among.findLast((each) => each.name === finalName || each.formerName === finalName)
  const withMac = entries.filter(({ mac }) => mac !== undefined && macs.includes(mac))
  if (withMac.length > 0) return { name, former: closest(withMac) ?? withMac.at(-1) }
  const [ip] = macs.flatMap((mac) => addressOfMac(mac, subnets) ?? [])
  if (ip) return { name, ip }
  const former = closest(entries)
  return former ? { name, former } : null
}
