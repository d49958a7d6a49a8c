/** The operations that turn the egress bridge's observed state into the wanted one. */
import { EGRESS_BRIDGE_NAME, EGRESS_MARK, type EgressState, HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import type { HostFacts, ObservedEgress } from "../model/kernel/observed.ts"
import type { Operation } from "../model/kernel/operation.ts"
import { addEgressIpv6, egressIpv6Addresses, repairEgressIpv6, enableIpv6Forwarding } from "./egress-ipv6.ts"
import {
  addEgress,
  addEgressPort,
  addRoute,
  isIpv6Text,
  removeEgress,
  enableForwarding,
  setRouteLocalnet,
} from "./operations.ts"
import { changeOf, NOT_OBSERVED, type ObservedInterfaces, planAddresses, planPorts } from "./plan-links.ts"
import { subnetOfInterface, formatSubnet } from "../model/addresses/ip.ts"

type RouteFacts = Pick<HostFacts, "addresses" | "routes">

/**
 * Returns the operations that repair the egress bridge and its ports. A null `desired` removes everything and restores
 * the saved sysctls.
 */
export function planEgress(
  desired: EgressState | null,
  observed: ObservedEgress | null,
  facts: Pick<HostFacts, "forwarding" | "forwardingDevices" | "switchedDevices" | "ipv6Switched"> & RouteFacts,
  interfaces: ObservedInterfaces = NOT_OBSERVED,
): Operation[] {
  if (desired === null) {
    if (observed !== null) return removeEgress(observed.ports.filter(isOurs).map((port) => port.name))
    const clean = facts.switchedDevices.length === 0 && !facts.ipv6Switched
    return clean ? [] : [{ op: "sysctl-restore", ns: HOST_NAMESPACE }]
  }
  const ns = HOST_NAMESPACE
  const ports = { ns, master: EGRESS_BRIDGE_NAME, add: addEgressPort }
  const forwarding = [...planForwarding(desired, observed, facts), ...enableIpv6Forwarding(desired)]
  const make = () => addEgress(desired, addEgressIpv6(desired))
  if (observed === null) {
    return [...make(), ...forwarding, ...[...desired.ports.values()].flatMap(addEgressPort)]
  }
  const bridge = observed.bridge.kind === null ? make() : repairEgress(desired, observed)
  const route = observed.bridge.up ? repairSubnetRoute(desired.address, facts) : []
  return [...bridge, ...route, ...forwarding, ...planPorts(ports, desired.ports, observed.ports, interfaces)]
}

function repairEgress(desired: EgressState, observed: ObservedEgress): Operation[] {
  const ns = HOST_NAMESPACE
  const addresses = [desired.address, ...egressIpv6Addresses(desired)]
  // Disabling IPv6 removes its addresses, and enabling it does not bring them back.
  const present = observed.bridge.addresses.filter((address) => desired.ipv6 !== null || !isIpv6Text(address))
  const change = changeOf(observed.bridge, { alias: EGRESS_MARK, mac: desired.mac, mtu: desired.mtu })
  return [
    ...(change ? [{ op: "link-set", ns, name: EGRESS_BRIDGE_NAME, ...change } as const] : []),
    ...repairEgressIpv6(desired, observed),
    ...(observed.loopback === desired.loopback ? [] : [setRouteLocalnet(desired.loopback)]),
    ...planAddresses(ns, EGRESS_BRIDGE_NAME, addresses, present),
  ]
}

/**
 * Restores the bridge's route to its own subnet. The kernel adds this route only when the bridge gets its address or
 * goes up.
 */
function repairSubnetRoute(address: string, { addresses, routes }: RouteFacts): Operation[] {
  const dst = formatSubnet(subnetOfInterface(address))
  const hasAddress = addresses.some((each) => each.device === EGRESS_BRIDGE_NAME && each.address === address)
  const hasRoute = routes.some((each) => each.device === EGRESS_BRIDGE_NAME && each.dst === dst)
  return hasAddress && !hasRoute ? [addRoute(HOST_NAMESPACE, EGRESS_BRIDGE_NAME, { dst, via: null })] : []
}

function isOurs(port: { endpointId: string | null }): boolean {
  return port.endpointId !== null
}

/**
 * Switches forwarding on where it is off. That includes the bridge itself, since a new device starts with the host's
 * default.
 */
function planForwarding(
  desired: EgressState,
  observed: ObservedEgress | null,
  facts: Pick<HostFacts, "forwardingDevices">,
): Operation[] {
  const on = new Set(facts.forwardingDevices)
  if (observed === null || observed.bridge.kind === null) on.delete(EGRESS_BRIDGE_NAME)
  return [EGRESS_BRIDGE_NAME, ...desired.forwarding].filter((device) => !on.has(device)).map(enableForwarding)
}
