/** The settings that a request gives a network, and the feature that nodes need for them. */
import { SubjectError } from "../base/errors.ts"
import type { SubnetSettings } from "./addresses/network-subnets.ts"
import type { FeatureUse } from "./features.ts"
import { hasGateway, isWire, type NetworkRecord, type NetworkSpec, type NetworkUpdate } from "./network.ts"
import { parseRouters } from "./routes.ts"

type NetworkSettings = Omit<NetworkRecord, "id" | "name" | "tenant" | "vni" | "secure" | "created">

/** With what the subnets imply: no egress without a gateway, and no restriction on a wire. Errors: network_not_closable. */
export function networkSettings(spec: NetworkSpec, addresses: SubnetSettings): NetworkSettings {
  const wire = isWire(addresses)
  return checkClosable(spec.name, {
    ...addresses,
    mtu: spec.mtu ?? 0,
    internal: spec.internal || !hasGateway(addresses),
    multicast: spec.multicast || wire,
    ...((spec.allowSpoof || wire) && { allowSpoof: true }),
    ...((spec.noDhcp || wire) && { noDhcp: true }),
    ...(spec.routers?.length ? { routers: parseRouters(spec.routers, addresses.subnets) } : {}),
    ...(spec.closed && { closed: true }),
    ...(spec.flows && { flows: true }),
    labels: spec.labels ?? {},
  })
}

/** Errors: network_not_closable (usage). */
export function updatedNetwork({ closed, flows, ...network }: NetworkRecord, update: NetworkUpdate): NetworkRecord {
  const kept = Object.entries(network.labels).filter(([key]) => !update.removeLabels?.includes(key))
  return checkClosable<NetworkRecord>(network.name, {
    ...network,
    ...((update.closed ?? closed) && { closed: true }),
    ...((update.flows ?? flows) && { flows: true }),
    labels: { ...Object.fromEntries(kept), ...update.labels },
  })
}

function checkClosable<Settings extends NetworkSettings>(name: string, network: Settings): Settings {
  if (!network.closed || !network.allowSpoof) return network
  const option = isWire(network) ? "--subnet none" : "--allow-spoof"
  throw new SubjectError("network_not_closable", `network ${name}`, `--closed and ${option} exclude each other`, {
    hint: `rules identify workloads by their addresses: create a network without ${option}`,
  })
}

/** Undefined for a network that every release can have in its catalog. List the newest feature first. */
export function featureOfNetwork(network: NetworkSettings): FeatureUse | undefined {
  if (network.closed) return { feature: "rules", what: "--closed" }
  if (network.flows) return { feature: "rules", what: "--flows" }
  if (isWire(network)) return { feature: "plain_segments", what: "--subnet none" }
  if (!hasGateway(network)) return { feature: "plain_segments", what: "--gateway none" }
  if (network.routers) return { feature: "routes", what: "--router" }
  if (network.noDhcp) return { feature: "plain_segments", what: "--no-dhcp" }
  return undefined
}
