/**
 * Chooses this node's VTEP address: the one given by the user, else the previous one if the host still has it, else the
 * one of the default route.
 */
import { OvlError } from "../../base/errors.ts"
import { ETHERNET_MTU_BYTES, MTU_MAX_BYTES } from "../../base/limits.ts"
import { canonicalIp, bareIp } from "../../model/addresses/ip.ts"
import { isAddress } from "../../model/addresses/ipv4.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/dataplane.ts"
import type { HostFacts } from "../../model/observed.ts"
import { underlayMtu } from "../../overlay/egress-ipv4.ts"

export interface Vtep {
  address: string
  /** MTU of the underlay, in bytes. */
  mtu: number
}

/**
 * Errors: address_invalid (usage), address_missing, and for a new node address_unknown if the host does not have the
 * address.
 */
export function chooseVtep(facts: HostFacts, advertise: string | null, known: string | null): Vtep {
  const requested = advertise === null ? null : parseAdvertised(advertise)
  const address = known === null ? (requested ?? defaultAddress(facts)) : addressAfterRestart(facts, requested, known)
  if (known === null && deviceWithAddress(facts, address) === null)
    throw new OvlError("address_unknown", `cannot advertise ${address}: no interface of this host has it`, {
      kind: "invalid",
      hint: `addresses of this host: ${facts.addresses.map((each) => bareIp(each.address)).join(", ") || "none"}`,
    })
  return { address, mtu: Math.min(underlayMtu(facts, address) ?? ETHERNET_MTU_BYTES, MTU_MAX_BYTES) }
}

/** Validates the address and returns it in the kernel's notation. */
function parseAdvertised(advertise: string): string {
  const address = canonicalIp(advertise) ?? advertise
  if (isAddress(address)) return address
  throw new OvlError("address_invalid", `cannot advertise ${address}: not an IP address`, {
    kind: "usage",
    hint: "give an address of this host, such as --advertise 192.168.1.51",
  })
}

/** Null where no device has the address. */
export function deviceWithAddress(facts: Pick<HostFacts, "addresses">, address: string): string | null {
  return facts.addresses.find((each) => bareIp(each.address) === address)?.device ?? null
}

/**
 * At boot the daemon may start before the network, so another address is taken only if it clearly replaces the old one.
 */
function addressAfterRestart(facts: HostFacts, advertise: string | null, known: string): string {
  const present = [advertise, known].find((each) => each !== null && deviceWithAddress(facts, each) !== null)
  if (present) return present
  return advertise ?? replacementAddress(facts, known, null) ?? known
}

/**
 * The address that replaces a missing one: of the same family, on the device that had it if known, else on the default
 * route's device. Null if there is none.
 */
export function replacementAddress(
  facts: Pick<HostFacts, "addresses" | "routes">,
  missing: string,
  device: string | null,
): string | null {
  const isIpv6 = missing.includes(":")
  const candidates = usable(facts).filter((each) => each.address.includes(":") === isIpv6)
  const route = facts.routes.find((each) => each.dst === "default" && each.device !== null)
  const devices = [device, route?.device].filter((each) => each != null)
  const found = devices.flatMap((deviceName) => candidates.filter((each) => each.device === deviceName))[0]
  return found ? bareIp(found.address) : null
}

function usable(facts: Pick<HostFacts, "addresses">): HostFacts["addresses"] {
  const ours = ["lo", EGRESS_BRIDGE_NAME]
  return facts.addresses.filter((each) => !ours.includes(each.device) && !/^fe80:/i.test(each.address))
}

function defaultAddress(facts: HostFacts): string {
  const route = facts.routes.find((each) => each.dst === "default" && each.device !== null)
  const candidates = usable(facts).filter((each) => !each.address.includes(":"))
  const chosen = candidates.find((each) => each.device === route?.device) ?? (route ? undefined : candidates[0])
  if (chosen) return bareIp(chosen.address)
  throw new OvlError("address_missing", "cannot choose this node's address: no interface has a usable address", {
    kind: "usage",
    hint: "set one with --advertise ADDR",
  })
}
