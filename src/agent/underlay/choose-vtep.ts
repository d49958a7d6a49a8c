/**
 * Chooses this node's VTEP address. It prefers the address that the user gave, then the previous address if the host
 * still has it, then the address on the default route's device, then an IPv6 address. A node whose address is on a
 * separate device, such as a VPN's, never leaves that device by itself. A joining node may take the address of
 * `route-source.ts` instead.
 */
import { type Clock, waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { ETHERNET_MTU_BYTES, MTU_MAX_BYTES } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { restartWith } from "../../linux/host/installed-service.ts"
import { bareIp, canonicalIp, type Family, familyOf, isAddress } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import {
  ADDRESSES_MAX,
  isPrivateAddress,
  isPublicAddress,
  isReachableAddress,
} from "../../model/nodes/node-addresses.ts"
import type { UnderlayDevice } from "../../model/nodes/underlay-device.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { underlayMtu } from "../../overlay/egress-ipv4.ts"
import type { Identity } from "../host/identity.ts"

/** How long the node's address may be missing before another one replaces it: renumbering takes several steps. */
export const VTEP_SETTLE_MS = 300
export const VTEP_RETRY_MS = 1_000

export interface Vtep {
  address: string
  /** MTU of the underlay, in bytes. */
  mtu: number
}

/** What an existing node has saved of its address. */
export type KnownAddress = Pick<Identity, "address" | "underlay">

/**
 * Returns the VTEP address and its MTU. `known` is the node's previous address, or null for a new node. Errors:
 * address_invalid (usage), address_missing, and for a new node address_unknown if the host does not have the address.
 */
export function chooseVtep(facts: HostFacts, advertise: string | null, known: KnownAddress | null): Vtep {
  const requested = advertise === null ? null : parseAdvertised(advertise)
  const address = known === null ? (requested ?? defaultAddress(facts)) : addressAfterRestart(facts, requested, known)
  if (known === null && deviceWithAddress(facts, address) === null)
    throw new OvlError("address_unknown", `cannot advertise ${address}: no interface of this host has it`, {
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

/** Returns the name of the device that has the address, or null. */
export function deviceWithAddress(facts: Pick<HostFacts, "addresses">, address: string): string | null {
  return facts.addresses.find((each) => bareIp(each.address) === address)?.device ?? null
}

/**
 * Chooses the address of an existing node. At boot the daemon may start before the network, so another address is taken
 * only if it clearly replaces the old address.
 */
function addressAfterRestart(facts: HostFacts, advertise: string | null, known: KnownAddress): string {
  const { address, underlay } = known
  const present = [advertise, address].find((each) => each !== null && deviceWithAddress(facts, each) !== null)
  if (present) return present
  return advertise ?? replacementAddress(facts, familyOf(address), underlay) ?? address
}

/**
 * Describes the device that has `address`. On a host without an IPv4 default route, the device is separate if the user
 * has given the address.
 */
export function describeDevice(facts: HostFacts, address: string, device: string, isGiven: boolean): UnderlayDevice {
  const uplinks = defaultDevices(facts)
  return { address, device, isSeparate: uplinks.length > 0 ? !uplinks.includes(device) : isGiven }
}

function defaultDevices({ routes }: Pick<HostFacts, "routes">): string[] {
  return routes.flatMap(({ dst, device }) => (dst === "default" && device !== null ? device : []))
}

/**
 * Returns an address of this family to replace a missing address, or null. It prefers the device that had the missing
 * address, and then the default route's device. A separate device has no substitute: its address may only be late, and
 * frames that a VPN or a private network carried would travel unencrypted by the default route.
 */
export function replacementAddress(
  facts: Pick<HostFacts, "addresses" | "routes">,
  family: Family,
  former?: UnderlayDevice,
): string | null {
  const isAllowed = (device: string) => !former?.isSeparate || device === former.device
  const candidates = usable(facts).filter((each) => familyOf(each.address) === family && isAllowed(each.device))
  const devices = [former?.device, defaultDevices(facts)[0]]
  const found = devices.flatMap((deviceName) => candidates.filter((each) => each.device === deviceName))[0]
  // `routes` has no IPv6 routes, so for IPv6 any address that other hosts can reach will do.
  const chosen = found ?? (family === 6 ? candidates.find(isOfHost) : undefined)
  return chosen ? bareIp(chosen.address) : null
}

/** Devices of ovl, container engines and hypervisors, whose addresses only this host reaches. */
const INTERNAL_DEVICE =
  /^(lo$|ovl|docker|br-[0-9a-f]{12}$|podman|cni|nerdctl|virbr|lx[cd]br|incusbr|flannel|cali|cilium|kube-|tunl|vxlan\.|weave)/

function isOfHost({ device, address, transient }: HostFacts["addresses"][number]): boolean {
  return !transient && !INTERNAL_DEVICE.test(device) && isReachableAddress(bareIp(address))
}

/**
 * Returns the addresses besides the VTEP at which other hosts may reach this host. If there are too many, each family
 * gets at least half of the places.
 */
export function furtherAddresses(facts: Pick<HostFacts, "addresses">, vtep: string): string[] {
  const all = new Set(facts.addresses.filter(isOfHost).map(({ address }) => bareIp(address)))
  all.delete(vtep)
  const sorted = [...all].sort((a, b) => Number(isPrivateAddress(a)) - Number(isPrivateAddress(b)) || (a < b ? -1 : 1))
  const [ipv4 = [], ipv6 = []] = [4, 6].map((family) => sorted.filter((address) => familyOf(address) === family))
  const ipv4Max = Math.max(ADDRESSES_MAX / 2, ADDRESSES_MAX - ipv6.length)
  return [...ipv4.slice(0, ipv4Max), ...ipv6].slice(0, ADDRESSES_MAX)
}

/**
 * Returns what a first server says about its address if the host has both a public and a private one of that family,
 * and otherwise null.
 */
export function firstAddressAdvice(facts: Pick<HostFacts, "addresses">, address: string) {
  const kindOf = (each: string) => (isPublicAddress(each) ? "public" : "private")
  const isOtherKind = (each: string) => familyOf(each) === familyOf(address) && kindOf(each) !== kindOf(address)
  const other = furtherAddresses(facts, address).find(isOtherKind)
  if (other === undefined) return null
  return {
    message: `this server advertises its ${kindOf(address)} address ${address}, not its ${kindOf(other)} address ${other}`,
    hint: `to take ${other}, ${restartWith("advertise", other)}; do so before other hosts join, which choose their addresses by this one`,
  }
}

function usable(facts: Pick<HostFacts, "addresses">): HostFacts["addresses"] {
  const ours = ["lo", EGRESS_BRIDGE_NAME]
  return facts.addresses.filter(
    (each) => !ours.includes(each.device) && !each.transient && !/^fe80:/i.test(each.address),
  )
}

function defaultAddress(facts: HostFacts): string {
  const [uplink] = defaultDevices(facts)
  const candidates = usable(facts).filter((each) => !each.address.includes(":"))
  const chosen = candidates.find((each) => (uplink ? each.device === uplink : isOfHost(each)))
  if (chosen) return bareIp(chosen.address)
  const ipv6 = furtherAddresses(facts, "").find((address) => familyOf(address) === 6)
  if (ipv6) return ipv6
  if (!uplink && candidates[0]) return bareIp(candidates[0].address)
  throw new OvlError("address_missing", "cannot choose this node's address: no interface has a usable address", {
    hint: "set one with --advertise ADDR",
  })
}

/** A new node that has no address after this time exits; the service manager may start it again. */
export const VTEP_NEW_WAIT_MS = 60_000

export interface WaitForVtepOptions {
  kernel: Pick<Kernel, "hostFacts">
  /** The address that the user gave, or null if the node chooses its address. */
  advertise: string | null
  /** The address of an existing node, which does not wait here, or null for a new node. */
  known: KnownAddress | null
  clock: Clock
  log: Log
  /** Resolves when the daemon should stop, which ends the wait. */
  stopped: Promise<unknown>
}

/**
 * Waits for a new node's address, because at boot the daemon may start before the network. A cluster cannot be created
 * or joined with an address that does not answer. It works like `chooseVtep`, but throws `address_unknown` only after
 * VTEP_NEW_WAIT_MS or when the daemon should stop.
 */
export async function waitForVtep(options: WaitForVtepOptions): Promise<Vtep> {
  const { kernel, advertise, known, clock, log } = options
  const until = clock.monotonic() + VTEP_NEW_WAIT_MS
  let stopped = false
  void options.stopped.then(() => {
    stopped = true
  })
  for (let waited = false; ; waited = true) {
    try {
      const vtep = chooseVtep(kernel.hostFacts(), advertise, known)
      if (!waited) return vtep
      log.info("the advertised address is available", { address: vtep.address })
      // Allow time for the rest of the network configuration, such as routes to the servers.
      await waitAtMost(clock, VTEP_SETTLE_MS, options.stopped)
      return vtep
    } catch (error) {
      if (!isAddressUnknown(error) || stopped || clock.monotonic() >= until) throw error
      if (!waited)
        log.warn("waiting for the advertised address", {
          why: error.message,
          hint: error.hint,
          seconds: VTEP_NEW_WAIT_MS / 1_000,
        })
    }
    await waitAtMost(clock, VTEP_RETRY_MS, options.stopped)
  }
}

function isAddressUnknown(error: unknown): error is OvlError {
  return error instanceof OvlError && error.code === "address_unknown"
}
