/** The static routes of `podman network create --route`. The cluster's network keeps them in a label. */
import * as z from "zod"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"
import { bareIp, canonicalIp, familyOf, formatSubnet, parseSubnet } from "../../model/addresses/ip.ts"
import type { Egress } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { link, NetlinkSocket, route } from "../../netlink/index.ts"
import { OPTION_LABELS } from "../containers/options/option-checks.ts"

/** A route's default metric, which is DEFAULT_METRIC in netavark's src/network/constants.rs. */
const DEFAULT_METRIC = 100

/** Routes of the types blackhole, unreachable and prohibit have no gateway. */
export const routeSchema = z.object({
  destination: z.string(),
  gateway: z.string().nullish(),
  metric: z.int().min(0).max(0xffff_ffff).nullish(),
})
export type StaticRoute = z.infer<typeof routeSchema>

/** Formats a route as it is typed after `--route`. Errors: subnet_invalid, such as for a destination with host bits. */
export function routeText({ destination, gateway, metric }: StaticRoute): string {
  const fields = [formatSubnet(parseSubnet(destination)), canonicalIp(gateway ?? ""), metric]
  return fields.filter((field) => field != null).join(",")
}

/**
 * Returns the static routes in the network's label. Malformed routes are left out, because any user can set a label.
 */
export function routesOf({ labels }: Pick<NetworkRecord, "labels">): (StaticRoute & { gateway: string })[] {
  return (labels[`${OPTION_LABELS.podman}--route`]?.split(" ") ?? []).flatMap((text) => {
    const [destination = "", gateway = "", metric] = text.split(",")
    const found = { destination, gateway, ...(metric === undefined ? {} : { metric: Number(metric) }) }
    const isValid = canonicalIp(gateway) !== null && tryOr(false, () => routeText(routeSchema.parse(found)) === text)
    return isValid ? found : []
  })
}

export interface RoutedContainer {
  netns: string
  ifname: string
  /** The container's egress interface, whichever of its endpoints has it, or null. */
  egress: Egress | null
}

/** Adds the network's routes in a container. They end with their interface. Errors: kernel_refused. */
export function addRoutes(network: NetworkRecord, container: RoutedContainer): void {
  const routes = routesOf(network)
  if (routes.length === 0) return
  using socket = NetlinkSocket.open({ namespace: container.netns })
  for (const each of routes) {
    const hop = nextHop(each.gateway, network, container)
    if (hop === null) continue
    const index = link.get(socket, hop.ifname)?.index
    const via = hop.via
    try {
      route.append(socket, { dst: each.destination, via, index, metric: each.metric ?? DEFAULT_METRIC })
    } catch (cause) {
      if (isErrno(cause, "EEXIST")) continue
      throw new OvlError("kernel_refused", `--route ${routeText(each)}: ${messageOf(cause)}`, { cause })
    }
  }
}

/**
 * Returns the interface and next hop for a route through `gateway`. On a Podman bridge network the gateway is the host,
 * but an ovl network's gateway does not forward, so such a route goes to the host by the egress interface. Returns null
 * without that interface: another network's default route then leads to the host.
 */
function nextHop(gateway: string, { subnets, internal }: NetworkRecord, { ifname, egress }: RoutedContainer) {
  if (internal || !subnets.some((each) => each.gateway === gateway)) return { ifname, via: gateway }
  const host = familyOf(gateway) === 4 ? egress?.gateway : egress?.gateway6
  return egress && host ? { ifname: egress.ifname, via: bareIp(host) } : null
}
