/** Checks the host's addresses and routes. */
import { MOVE_EGRESS_HINT } from "../../agent/dataplane/egress-problems.ts"
import { chooseVtep, deviceWithAddress } from "../../agent/underlay/choose-vtep.ts"
import { nullOnCode, OvlError } from "../../base/errors.ts"
import { ADDRESS_BITS, formatSubnet, parseIp, type Subnet, subnetsOverlap } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import { CATCH_ALL_PREFIX_MAX, chooseEgressAddress } from "../../overlay/egress-ipv4.ts"
import { type Check, failed, type Finding, ok, skipped, warning } from "../check.ts"

/** Checks that the node has an underlay address (VTEP) on one of the host's interfaces. */
export const address: Check = {
  name: "address",
  run(context): Finding[] {
    const { facts, options } = context
    const known = context.readableIdentity()
    try {
      const { address: vtep, mtu } = chooseVtep(facts, options.advertise, known)
      const device = deviceWithAddress(facts, vtep)
      if (device !== null) return [ok(`${vtep} on ${device}, MTU ${mtu}`)]
      return [
        failed(
          `no interface of this host has the address ${vtep}`,
          "add it, or choose another one with --advertise ADDR",
        ),
      ]
    } catch (error) {
      if (error instanceof OvlError) return [failed(error.message, error.hint)]
      throw error
    }
  },
}

/** Finds subnets of networks and of the egress bridge that overlap routes of the host. */
export const routes: Check = {
  name: "routes",
  async run(context): Promise<Finding[]> {
    const { facts, kernel } = context
    const answers = await context.daemonAnswers()
    const networks = answers instanceof OvlError ? [] : answers.networks
    // Another program's link with the bridge's name is reported by the daemon, and must not end this check.
    const own = nullOnCode("egress_bridge_taken", () => kernel.observeEgress())
    const bridge = own?.bridge.addresses.find((each) => !each.includes(":")) ?? null
    const found = [...networkClashes(facts, networks), ...egressClashes(facts, bridge)]
    if (bridge === null) found.push(...noEgressSubnet(facts))
    if (answers instanceof OvlError || answers.unlisted.includes("networks"))
      return [
        ...(found.length > 0 ? found : [ok("the egress subnet overlaps no route of this host")]),
        skipped("not checked: no daemon has listed the networks", "", "routes: networks"),
      ]
    return found.length > 0 ? found : [ok("no subnet overlaps a route of this host")]
  },
}

/**
 * Finds networks that overlap a route of the host, whose destinations their workloads cannot reach. Exported for tests.
 */
export function networkClashes(facts: Pick<HostFacts, "routes">, networks: readonly NetworkView[]): Finding[] {
  const hosts = facts.routes.flatMap(({ dst, device }) => {
    const subnet = device === EGRESS_BRIDGE_NAME ? null : subnetOf(dst)
    return subnet ? [{ subnet, device }] : []
  })
  return networks.flatMap(({ name, tenant, subnets, internal }) =>
    subnets.flatMap(({ subnet }) => {
      const own = subnetOf(subnet)
      const clash = internal ? undefined : hosts.find((host) => own !== null && subnetsOverlap(own, host.subnet))
      if (clash === undefined) return []
      return [
        warning(
          `network ${qualifiedName({ name, tenant })} (${subnet}) overlaps this host's route ${formatSubnet(clash.subnet)} dev ${clash.device}`,
          "its workloads cannot reach the destinations of that route: create the network with another --subnet",
          "routes: networks",
        ),
      ]
    }),
  )
}

/**
 * Finds an overlap of the egress bridge's subnet with the host's routes or addresses. `bridge` is the bridge's address
 * with prefix length, or null if it does not exist. Exported for tests.
 */
export function egressClashes(facts: Pick<HostFacts, "routes" | "addresses">, bridge: string | null): Finding[] {
  const own = bridge === null ? null : subnetOf(bridge)
  if (own === null) return []
  const others = [
    ...facts.routes.map(({ dst, device }) => ({ subnet: subnetOf(dst), device })),
    ...facts.addresses.map(({ address, device }) => ({ subnet: subnetOf(address), device })),
  ]
  const clash = others.find(
    ({ subnet, device }) => device !== EGRESS_BRIDGE_NAME && subnet !== null && subnetsOverlap(own, subnet),
  )
  if (!clash?.subnet) return []
  return [
    failed(
      `the egress bridge's subnet ${formatSubnet(own)} overlaps ${formatSubnet(clash.subnet)} dev ${clash.device}`,
      MOVE_EGRESS_HINT,
      "routes: egress",
    ),
  ]
}

function noEgressSubnet(facts: HostFacts): Finding[] {
  try {
    chooseEgressAddress(facts, { networks: new Map() }, null)
    return []
  } catch (error) {
    if (error instanceof OvlError) return [failed(error.message, error.hint, "routes: egress")]
    throw error
  }
}

/** The subnet of an address or route; null for the default route and its halves, which are no conflict. */
function subnetOf(text: string): Subnet | null {
  const [address = "", prefix] = text.split("/")
  const ip = parseIp(address)
  if (ip === null) return null
  const bits = ADDRESS_BITS[ip.family]
  const length = prefix === undefined ? bits : Number(prefix)
  const host = BigInt(bits - length)
  return length <= CATCH_ALL_PREFIX_MAX
    ? null
    : { family: ip.family, address: (ip.value >> host) << host, prefix: length }
}
