/** The result of ADD, in the form of the configuration's version. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { Catalog } from "../../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { networkMtu } from "../../model/views.ts"
import type { CniConfig, CniResult } from "./config.ts"
import type { CniVersion } from "./versions.ts"

/**
 * Lists the interface that the runtime asked for. The egress interface is left out: runtimes would take its address for one
 * of the container's.
 */
export function resultOf(
  catalog: Catalog,
  endpoint: EndpointRecord,
  { version, netns, config }: { version: CniVersion; netns: string; config: CniConfig },
): CniResult {
  const network = catalog.networks.get(endpoint.networkId)
  const before: CniResult = config.prevResult ?? {}
  const interfaces = before.interfaces ?? []
  const gateways = (network?.subnets ?? []).map(({ gateway }) => gateway)
  const isOld = version === "0.3.1" || version === "0.4.0"
  const mtu = network ? networkMtu(catalog, network) : undefined
  return {
    ...before,
    cniVersion: version,
    interfaces: [
      ...interfaces,
      {
        name: endpoint.ifname,
        mac: endpoint.mac,
        sandbox: netns,
        ...(version === "1.1.0" ? { mtu } : {}),
      },
    ],
    ips: [
      ...(before.ips ?? []),
      ...addressesOf(endpoint).map((address) => {
        const gateway = subnetOfAddress(network?.subnets ?? [], address)?.gateway
        return {
          ...(isOld ? { version: String(familyOf(address)) } : {}),
          address,
          ...(gateway ? { gateway } : {}),
          interface: interfaces.length,
        }
      }),
    ],
    routes: [...(before.routes ?? []), ...defaultRoutes(endpoint)],
    dns: dnsOf(gateways, config),
  }
}

function defaultRoutes({ egress }: EndpointRecord): { dst: string; gw: string }[] {
  if (!egress) return []
  const ipv6 = egress.gateway6 ? [{ dst: "::/0", gw: bareIp(egress.gateway6) }] : []
  return [{ dst: "0.0.0.0/0", gw: bareIp(egress.gateway) }, ...ipv6]
}

/** The network's gateway answers names of containers and passes on all others. */
function dnsOf(gateways: readonly string[], { dns, runtimeConfig }: CniConfig) {
  const wanted = runtimeConfig?.dns ?? dns ?? {}
  const servers = wanted.servers ?? wanted.nameservers ?? []
  const search = wanted.searches ?? wanted.search ?? []
  return {
    nameservers: [...new Set([...gateways.slice(0, 1), ...servers])],
    ...(wanted.domain ? { domain: wanted.domain } : {}),
    ...(search.length > 0 ? { search } : {}),
    ...(wanted.options?.length ? { options: wanted.options } : {}),
  }
}
