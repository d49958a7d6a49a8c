/** The settings that a request gives a network. */
import { SubjectError } from "../../base/errors.ts"
import type { SubnetSettings } from "../addresses/network-subnets.ts"
import { hasGateway, hasNoSubnet, type NetworkRecord, type NetworkSpec, type NetworkUpdate } from "./network.ts"
import { parseRouters } from "../routing/router-routes.ts"
import { consulSettings } from "./consul-access.ts"
import { egressSettings } from "./egress-settings.ts"
import { proxyLabelsSetting } from "./proxy-labels.ts"

type NetworkSettings = Omit<NetworkRecord, "id" | "name" | "tenant" | "vni" | "secure" | "created">

/**
 * Returns a new network's settings, including those that its subnets imply: a network without a gateway has no egress,
 * and a network without a subnet lets every frame pass. Errors: network_not_closable, consul_access_invalid.
 */
export function networkSettings(spec: NetworkSpec, addresses: SubnetSettings): NetworkSettings {
  const withoutSubnet = hasNoSubnet(addresses)
  return checkClosable(spec.name, {
    ...addresses,
    mtu: spec.mtu ?? 0,
    internal: spec.internal || !hasGateway(addresses),
    multicast: spec.multicast || withoutSubnet,
    ...((spec.allowSpoof || withoutSubnet) && { allowSpoof: true }),
    ...((spec.noDhcp || withoutSubnet) && { noDhcp: true }),
    ...(spec.routers?.length ? { routers: parseRouters(spec.routers, addresses.subnets) } : {}),
    ...(spec.closed && { closed: true }),
    ...(spec.flows && { flows: true }),
    ...egressSettings(spec),
    ...proxyLabelsSetting(spec),
    ...consulSettings({ name: spec.name, ...addresses }, spec),
    labels: spec.labels ?? {},
  })
}

/** Returns the network with the update applied. Errors: network_not_closable, consul_access_invalid, network_stays_secure. */
export function updatedNetwork(before: NetworkRecord, update: NetworkUpdate): NetworkRecord {
  const { closed, flows, closedEgress, egressFlows, labelRules, consul, consulPrefix, ...network } = before
  const kept = Object.entries(network.labels).filter(([key]) => !update.removeLabels?.includes(key))
  return checkClosable<NetworkRecord>(network.name, {
    ...network,
    ...(becomesSecure(before, update) && { secure: true, wasUnencrypted: true }),
    ...((update.closed ?? closed) && { closed: true }),
    ...((update.flows ?? flows) && { flows: true }),
    ...egressSettings(update, { closedEgress, egressFlows, labelRules }),
    ...proxyLabelsSetting(update, before),
    ...consulSettings(network, { consul: update.consul ?? consul, consulPrefix: update.consulPrefix ?? consulPrefix }),
    labels: { ...Object.fromEntries(kept), ...update.labels },
  })
}

/** Whether the update makes an unencrypted network secure. Errors: network_stays_secure, for the other direction. */
export function becomesSecure(before: NetworkRecord, { secure = before.secure }: NetworkUpdate): boolean {
  if (secure || !before.secure) return secure && !before.secure
  throw networkStaysSecure(before, "create another network with --no-secure, and connect the workloads to it")
}

export function networkStaysSecure({ name }: NetworkRecord, hint: string): SubjectError {
  const why = "a secure network cannot become unencrypted"
  return new SubjectError("network_stays_secure", `network ${name}`, why, { hint })
}

function checkClosable<Settings extends NetworkSettings>(name: string, network: Settings): Settings {
  if (!(network.closed || network.closedEgress) || !network.allowSpoof) return network
  const closing = network.closed ? "--closed" : "--closed-egress"
  const option = hasNoSubnet(network) ? "--subnet none" : "--allow-spoof"
  throw new SubjectError("network_not_closable", `network ${name}`, `${closing} and ${option} exclude each other`, {
    hint: `rules identify workloads by their addresses: create a network without ${option}`,
  })
}
