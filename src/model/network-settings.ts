/** The settings that a request gives a network, and the feature that nodes need for them. */
import type { SubnetSettings } from "./addresses/network-subnets.ts"
import type { FeatureUse } from "./features.ts"
import { hasGateway, isWire, type NetworkRecord, type NetworkSpec } from "./network.ts"
import { parseRouters } from "./routes.ts"

type NetworkSettings = Omit<NetworkRecord, "id" | "name" | "tenant" | "vni" | "secure" | "created">

/** With what the subnets imply: no egress without a gateway, and no restriction on a wire. */
export function networkSettings(spec: NetworkSpec, addresses: SubnetSettings): NetworkSettings {
  const wire = isWire(addresses)
  return {
    ...addresses,
    mtu: spec.mtu ?? 0,
    internal: spec.internal || !hasGateway(addresses),
    multicast: spec.multicast || wire,
    ...((spec.allowSpoof || wire) && { allowSpoof: true }),
    ...((spec.noDhcp || wire) && { noDhcp: true }),
    ...(spec.routers?.length ? { routers: parseRouters(spec.routers, addresses.subnets) } : {}),
    labels: spec.labels ?? {},
  }
}

/** Undefined for a network that every release can have in its catalog. List the newest feature first. */
export function featureOfNetwork(network: NetworkSettings): FeatureUse | undefined {
  if (isWire(network)) return { feature: "plain_segments", what: "--subnet none" }
  if (!hasGateway(network)) return { feature: "plain_segments", what: "--gateway none" }
  if (network.routers) return { feature: "routes", what: "--router" }
  if (network.noDhcp) return { feature: "plain_segments", what: "--no-dhcp" }
  return undefined
}
