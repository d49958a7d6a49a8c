/** Validates the requested subnets, gateways and address range of a network. */
import { OvlError, tryOr } from "../../base/errors.ts"
import { SUBNETS_PER_NETWORK_MAX } from "../../base/limits.ts"
import {
  bareIp,
  canonicalIp,
  type Family,
  familyOf,
  firstHostIp,
  formatIp,
  formatSubnet,
  isPointToPoint,
  lastHostIp,
  parseIp,
  parseSubnet,
  type Subnet,
  SUBNET_EXAMPLES,
  subnetContains,
  subnetContainsSubnet,
  subnetsOverlap,
  whyNotAssignable,
} from "./ip.ts"
import { addressPools, poolCapacity } from "./ipam.ts"
import type { NetworkRecord, NetworkSpec } from "../networks/network.ts"

/** The word that users write in place of a subnet or a gateway to have none. */
export const NONE = "none"

/**
 * Ranges that no network can use. IPv4: "this network", loopback, multicast and reserved (RFC 6890). IPv6: loopback and
 * IPv4-embedded, link-local, multicast.
 */
const NOT_UNICAST = ["0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3", "::/8", "fe80::/10", "ff00::/8"].map((text) =>
  parseSubnet(text),
)
/** The prefix lengths of the smallest subnets that hold two endpoints. */
const LONGEST_PREFIX: Record<Family, number> = { 4: 31, 6: 127 }

/** Throws `subnet_invalid` for a subnet that is a single address, or not unicast. */
export function checkSubnet(subnet: Subnet): void {
  const text = formatSubnet(subnet)
  const longest = LONGEST_PREFIX[subnet.family]
  if (subnet.prefix > longest) {
    throw new OvlError("subnet_invalid", `subnet ${text}: too small for two endpoints`, {
      hint: `the smallest has the prefix length ${longest}`,
    })
  }
  const clash = NOT_UNICAST.find((reserved) => subnetsOverlap(reserved, subnet))
  if (!clash) return
  throw new OvlError("subnet_invalid", `subnet ${text}: overlaps ${formatSubnet(clash)}, which has no host addresses`, {
    hint: `choose one of the private ranges, such as ${SUBNET_EXAMPLES[subnet.family]}`,
  })
}

/**
 * Returns the subnet's gateway as canonical text: the requested address, or else the subnet's first host address.
 * Errors: `gateway_invalid`.
 */
export function chooseGateway(subnet: Subnet, requested: string | undefined): string {
  const first = formatIp({ family: subnet.family, value: firstHostIp(subnet) })
  if (requested === undefined) return first
  const ip = parseIp(requested)
  const own = ip?.family === subnet.family ? ip : null
  const why = own === null ? `not an IPv${subnet.family} address` : whyNotAssignable(subnet, own)
  if (own !== null && why === null) return formatIp(own)
  throw new OvlError("gateway_invalid", `gateway ${requested}: ${why}`, {
    kind: own === null ? "usage" : "invalid",
    hint: `leave it out to get ${first}`,
  })
}

/**
 * Returns `--ip-range` as canonical text. Throws `ip_range_invalid` for a range that is outside the subnets or has no
 * address for an endpoint.
 */
export function checkIpRange(subnets: NetworkRecord["subnets"], requested: string): string {
  const range = parseSubnet(requested, "ip_range_invalid")
  const text = formatSubnet(range)
  const familySubnets = subnets.filter(({ subnet }) => familyOf(subnet) === familyOf(requested))
  const near = (familySubnets.length > 0 ? familySubnets : subnets).map(({ subnet }) => subnet)
  const refuse = (why: string) =>
    new OvlError("ip_range_invalid", `ip range ${text}: ${why}`, {
      kind: "invalid",
      hint: `choose a part of ${near.join(" or ")}`,
    })
  const own = subnets.find(({ subnet }) => subnetContainsSubnet(parseSubnet(subnet), range))
  if (!own) throw refuse(`outside the ${near.length > 1 ? "subnets" : "subnet"} ${near.join(", ")}`)
  const [pool] = addressPools({ subnets: [own], ipRange: text })
  if (!pool || poolCapacity(pool) < 1) throw refuse("has no address for an endpoint")
  return text
}

type SubnetRequest = Pick<NetworkSpec, "subnets" | "noGateway" | "ipRange" | "routers">

/** Returns the subnet settings of a request that names no subnet. `subnet` is the default subnet chosen for it. */
export function withDefaultSubnet({ noGateway }: SubnetRequest, subnet = "10.0.0.0/8"): SubnetSettings {
  return validateSubnets({ subnets: [{ subnet }], noGateway })!
}

/**
 * Returns the requested subnets with their gateways, IPv4 first, otherwise in the given order. Returns null if the
 * request leaves the subnet to ovl.
 * Errors: subnet_invalid, subnets_too_many, subnet_overlap (conflict), gateway_invalid, ip_range_invalid.
 */
export function validateSubnets(spec: SubnetRequest): SubnetSettings | null {
  const requested = spec.subnets ?? []
  const hasNoSubnet = requested.some(({ subnet }) => subnet === NONE)
  if (hasNoSubnet && requested.length > 1)
    throw new OvlError("subnet_invalid", "subnet none: cannot be combined with another subnet", {
      hint: "for addresses without a gateway of ovl, use --gateway none",
    })
  if (hasNoSubnet) refuseGateways(requested, "the subnet is none")
  if (requested.length === 0 || hasNoSubnet) {
    if (spec.ipRange === undefined) return hasNoSubnet ? { subnets: [], ipRange: null } : null
    throw new OvlError("ip_range_invalid", `ip range ${spec.ipRange}: requires a subnet`, {
      kind: "usage",
      hint: "add the subnet that contains it: --subnet",
    })
  }
  if (requested.length > SUBNETS_PER_NETWORK_MAX)
    throw new OvlError(
      "subnets_too_many",
      `${requested.length} subnets: a network can have at most ${SUBNETS_PER_NETWORK_MAX}`,
      { hint: "use larger subnets, or several networks" },
    )
  const chosen = withGateways(requested, spec.noGateway ?? false, spec.routers ?? [])
  checkApart(chosen.map(({ subnet }) => subnet))
  chosen.sort((a, b) => a.subnet.family - b.subnet.family)
  const subnets = chosen.map(({ subnet, gateway }) => ({ subnet: formatSubnet(subnet), gateway }))
  return { subnets, ipRange: spec.ipRange === undefined ? null : checkIpRange(subnets, spec.ipRange) }
}

/**
 * Chooses the gateway of each subnet. Either all subnets of a network have a gateway or none has. A point-to-point
 * subnet has no address left for one.
 */
function withGateways(requested: readonly RequestedSubnet[], noGateway: boolean, routers: readonly string[]) {
  const parsed = requested.map(({ subnet, gateway }) => ({ subnet: parseSubnet(subnet), gateway }))
  for (const { subnet } of parsed) checkSubnet(subnet)
  const link = parsed.find(({ subnet }) => isPointToPoint(subnet))?.subnet
  const isOff = noGateway || parsed.some(({ gateway }) => gateway === NONE)
  if (isOff) refuseGateways(requested, "cannot be combined with the gateway none")
  if (link) refuseGateways(requested, `both addresses of ${formatSubnet(link)} are for endpoints`)
  return parsed.map(({ subnet, gateway }) => ({
    subnet,
    gateway: isOff || link ? null : chooseGateway(subnet, gateway ?? besideRouter(subnet, routers)),
  }))
}

/** Returns the subnet's last address for the gateway if a router has the first, as routers often do. */
function besideRouter(subnet: Subnet, routers: readonly string[]): string | undefined {
  const addressAt = (value: bigint) => formatIp({ family: subnet.family, value })
  const isTaken = routers.some((router) => canonicalIp(bareIp(router)) === addressAt(firstHostIp(subnet)))
  return isTaken ? addressAt(lastHostIp(subnet)) : undefined
}

/** Throws `gateway_invalid` if one of the subnets has a gateway address. */
function refuseGateways(requested: readonly RequestedSubnet[], why: string): void {
  const gateway = requested.find((each) => (each.gateway ?? NONE) !== NONE)?.gateway
  if (gateway === undefined) return
  const hint = "leave it out: ovl has no address on such a network"
  throw new OvlError("gateway_invalid", `gateway ${gateway}: ${why}`, { kind: "invalid", hint })
}

/**
 * The subnets of one network must not overlap, as an address determines its subnet. Errors: `subnet_overlap`
 * (conflict).
 */
function checkApart(subnets: readonly Subnet[]): void {
  subnets.forEach((subnet, at) => {
    const other = subnets.slice(0, at).find((each) => subnetsOverlap(each, subnet))
    if (!other) return
    const why = `overlaps ${formatSubnet(other)} of the same network`
    throw new OvlError("subnet_overlap", `subnet ${formatSubnet(subnet)}: ${why}`, { hint: "leave one of them out" })
  })
}

/**
 * Assigns each gateway to the subnet that contains it, or else to the only subnet of its family, where `chooseGateway`
 * then reports what is wrong. Errors: `gateway_without_subnet` (usage).
 */
export function assignGateways(subnets: readonly string[], gateways: readonly string[]): RequestedSubnet[] {
  const requested: RequestedSubnet[] = subnets.map((subnet) => ({ subnet }))
  for (const gateway of gateways) {
    const own = gatewaySubnet(requested, gateway)
    const refuse = (why: string) =>
      new OvlError("gateway_without_subnet", `gateway ${gateway}: ${why}`, {
        hint: "add the --subnet that contains the gateway",
      })
    if (requested.length === 0) throw refuse("requires a --subnet")
    if (!own) throw refuse(`outside the subnets ${subnets.join(", ")}`)
    if (own.gateway !== undefined) throw refuse(`subnet ${own.subnet} already has the gateway ${own.gateway}`)
    own.gateway = gateway
  }
  return requested
}

/** Builds the fields of a request from the values of `--subnet` and `--gateway`. It throws as `assignGateways` does. */
export function subnetRequest(subnets: readonly string[], gateways: readonly string[]): SubnetRequest {
  const addresses = gateways.filter((gateway) => gateway !== NONE)
  const requested = assignGateways(subnets, addresses)
  return { ...(requested.length > 0 && { subnets: requested }), ...(gateways.includes(NONE) && { noGateway: true }) }
}

/**
 * Finds the requested subnet that a gateway belongs to. Malformed subnets are ignored: `validateSubnets` reports them.
 */
function gatewaySubnet(requested: readonly RequestedSubnet[], gateway: string): RequestedSubnet | undefined {
  if (requested.length === 1) return requested[0]
  const ip = parseIp(gateway)
  const containing = requested.find(({ subnet }) => tryOr(false, () => ip && subnetContains(parseSubnet(subnet), ip)))
  const familySubnets = requested.filter(({ subnet }) => familyOf(subnet) === familyOf(gateway))
  return containing ?? (familySubnets.length === 1 ? familySubnets[0] : undefined)
}

type RequestedSubnet = NonNullable<NetworkSpec["subnets"]>[number]
export type SubnetSettings = Pick<NetworkRecord, "subnets" | "ipRange">

/** The subnet that contains a valid address, which may have a prefix length. */
export function subnetOfAddress(subnets: NetworkRecord["subnets"], address: string) {
  return subnets.find(({ subnet }) => subnetContains(parseSubnet(subnet), parseIp(bareIp(address))!))
}

/**
 * The IPv6 subnets of egress bridges: unique local addresses (RFC 4193), the same on every node like 172.18.0.0/16, as
 * they never leave a node. A network with egress must not overlap the pool.
 */
export const EGRESS_IPV6_POOL: Subnet = parseSubnet("fd6f:766c:6777::/48")

type Subnets = readonly { subnet: string }[]

export function hasFamily(subnets: Subnets, family: Family): boolean {
  return subnets.some(({ subnet }) => familyOf(subnet) === family)
}

export function subnetTexts(subnets: Subnets): string[] {
  return subnets.map(({ subnet }) => subnet)
}
