/** Validates the requested subnets, gateways and address range of a network, and chooses a default subnet. */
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
  lastHostIp,
  isPointToPoint,
  parseIp,
  parseSubnet,
  type Subnet,
  subnetContains,
  subnetContainsSubnet,
  subnetsOverlap,
  whyNotAssignable,
} from "./ip.ts"
import { type Cidr, cidrSize, formatCidr, overlaps, parseCidr, parseIpv4 } from "./ipv4.ts"
import { addressPools, nextFit, poolCapacity } from "./ipam.ts"
import type { NetworkRecord, NetworkSpec } from "../network.ts"

/** In place of a subnet or a gateway. */
export const NONE = "none"

/** Default subnets: /24 of 10.0.0.0/8 as in Docker, starting at 10.0.1.0/24. */
const DEFAULT_POOL = parseCidr("10.0.0.0/8")
const DEFAULT_PREFIX = 24
const DEFAULT_FIRST = 1
const DEFAULT_SIZE = cidrSize({ address: 0, prefix: DEFAULT_PREFIX })
const DEFAULT_COUNT = cidrSize(DEFAULT_POOL) / DEFAULT_SIZE

/**
 * The next default subnet after number `last` (null: from the start) that overlaps none of `used` and contains none of
 * the `underlay` addresses. `marks` are results of `defaultSubnetsOverlapping`: the subnet is not marked as `taken`, and as
 * `avoided` only if no other is left. Errors: `subnets_exhausted` (conflict).
 */
export function nextDefaultSubnet(
  last: number | null,
  used: Cidr[],
  underlay: number[],
  marks: { taken?: Uint8Array; avoided?: Uint8Array } = {},
): { subnet: Cidr; number: number } {
  const interval = { first: DEFAULT_FIRST, last: DEFAULT_COUNT - 1 }
  const taken = defaultSubnetsOverlapping(
    [...used, ...underlay.map((address) => ({ address, prefix: 32 }))],
    marks.taken,
  )
  const number =
    nextFit(interval, last, (n) => taken[n] === 1 || marks.avoided?.[n] === 1) ??
    nextFit(interval, last, (n) => taken[n] === 1)
  if (number !== null)
    return { subnet: { address: DEFAULT_POOL.address + number * DEFAULT_SIZE, prefix: DEFAULT_PREFIX }, number }
  throw new OvlError("subnets_exhausted", "no free subnet: 10.0.0.0/8 is used up", { hint: "choose one with --subnet" })
}

/** Adds the network's IPv4 subnets to a list. Some choices do that for all networks of the cluster, so it allocates little. */
export function collectIpv4Subnets({ subnets }: { subnets: readonly { subnet: string }[] }, list: Cidr[]): void {
  for (const { subnet } of subnets) {
    const slash = subnet.indexOf("/")
    const address = parseIpv4(subnet.slice(0, slash))
    if (address !== null) list.push({ address, prefix: Number(subnet.slice(slash + 1)) })
  }
}

/** By the number of a default subnet: 1 if it overlaps one of `subnets`, or is marked in `besides`. */
export function defaultSubnetsOverlapping(subnets: readonly Cidr[], besides?: Uint8Array): Uint8Array {
  const marks = besides?.slice() ?? new Uint8Array(DEFAULT_COUNT)
  for (const subnet of subnets.filter((each) => overlaps(each, DEFAULT_POOL))) {
    const start = (subnet.address - DEFAULT_POOL.address) / DEFAULT_SIZE
    marks.fill(1, Math.max(0, Math.floor(start)), Math.ceil(start + cidrSize(subnet) / DEFAULT_SIZE))
  }
  return marks
}

/**
 * Ranges that no network can use. IPv4: "this network", loopback, multicast and reserved (RFC 6890). IPv6: loopback and
 * IPv4-embedded, link-local, multicast.
 */
const NOT_UNICAST = ["0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3", "::/8", "fe80::/10", "ff00::/8"].map((text) =>
  parseSubnet(text),
)
/** The smallest subnets that hold two endpoints. */
const LONGEST_PREFIX: Record<Family, number> = { 4: 31, 6: 127 }
const PRIVATE_EXAMPLES: Record<Family, string> = { 4: "10.65.10.0/24", 6: "fd00:65:10::/64" }

/** Errors: `subnet_invalid` for a subnet that is a single address, or not unicast. */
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
    hint: `choose one of the private ranges, such as ${PRIVATE_EXAMPLES[subnet.family]}`,
  })
}

/** The requested gateway, or the first address, as canonical text. Errors: `gateway_invalid`. */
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

/** Errors: `ip_range_invalid` for a range outside the subnets, or without an address for an endpoint. */
export function checkIpRange(subnets: NetworkRecord["subnets"], requested: string): string {
  const range = parseSubnet(requested, "ip_range_invalid")
  const text = formatSubnet(range)
  const ofFamily = subnets.filter(({ subnet }) => familyOf(subnet) === familyOf(requested))
  const near = (ofFamily.length > 0 ? ofFamily : subnets).map(({ subnet }) => subnet)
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

/** For a request without a subnet: `subnet` is the one that was chosen for it. */
export function withDefaultSubnet({ noGateway }: SubnetRequest, subnet: Cidr = DEFAULT_POOL): SubnetSettings {
  return validateSubnets({ subnets: [{ subnet: formatCidr(subnet) }], noGateway })!
}

/**
 * The requested subnets with their gateways, IPv4 first, otherwise in the given order. Null where the request leaves the
 * subnet to ovl.
 * Errors: subnet_invalid, subnets_too_many, subnet_overlap (conflict), gateway_invalid, ip_range_invalid.
 */
export function validateSubnets(spec: SubnetRequest): SubnetSettings | null {
  const requested = spec.subnets ?? []
  const isWire = requested.some(({ subnet }) => subnet === NONE)
  if (isWire && requested.length > 1)
    throw new OvlError("subnet_invalid", "subnet none: cannot be combined with another subnet", {
      hint: "for addresses without a gateway of ovl, use --gateway none",
    })
  if (isWire) refuseGateways(requested, "the subnet is none")
  if (requested.length === 0 || isWire) {
    if (spec.ipRange === undefined) return isWire ? { subnets: [], ipRange: null } : null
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

/** All subnets of a network have a gateway, or none has. A point-to-point subnet has no address left for one. */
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

/** Routers often have the first address. The gateway then takes the last one. */
function besideRouter(subnet: Subnet, routers: readonly string[]): string | undefined {
  const addressAt = (value: bigint) => formatIp({ family: subnet.family, value })
  const isTaken = routers.some((router) => canonicalIp(bareIp(router)) === addressAt(firstHostIp(subnet)))
  return isTaken ? addressAt(lastHostIp(subnet)) : undefined
}

/** Errors: `gateway_invalid` if one of the subnets has a gateway address. */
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

/** The fields of a request for the values of `--subnet` and `--gateway`. Errors: those of `assignGateways`. */
export function subnetRequest(subnets: readonly string[], gateways: readonly string[]): SubnetRequest {
  const addresses = gateways.filter((gateway) => gateway !== NONE)
  const requested = assignGateways(subnets, addresses)
  return { ...(requested.length > 0 && { subnets: requested }), ...(gateways.includes(NONE) && { noGateway: true }) }
}

/** Ignores malformed subnets: `validateSubnets` reports them. */
function gatewaySubnet(requested: readonly RequestedSubnet[], gateway: string): RequestedSubnet | undefined {
  if (requested.length === 1) return requested[0]
  const ip = parseIp(gateway)
  const containing = requested.find(({ subnet }) => tryOr(false, () => ip && subnetContains(parseSubnet(subnet), ip)))
  const ofFamily = requested.filter(({ subnet }) => familyOf(subnet) === familyOf(gateway))
  return containing ?? (ofFamily.length === 1 ? ofFamily[0] : undefined)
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
