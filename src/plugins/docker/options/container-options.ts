/**
 * A container's options for a network. Docker passes neither link-local addresses nor priorities to a driver, so they
 * are read from its API once the container runs.
 */
import * as z from "zod"
import { keepOnly } from "../../../base/collections.ts"
import { messageOf } from "../../../base/errors.ts"
import { bareIp, canonicalIp, familyOf } from "../../../model/addresses/ip.ts"
import { linkLocalOf, macOfAddress } from "../../../model/addresses/mac.ts"
import { subnetOfAddress } from "../../../model/addresses/network-subnets.ts"
import type { ClusterState } from "../../../model/cluster-state.ts"
import { type EndpointRecord, LINK_LOCAL_ADDRESSES_MAX } from "../../../model/endpoints/endpoint.ts"
import { hasIpv6Subnet } from "../../../overlay/egress-ipv6.ts"
import { type GivenOptions, ignoredOptions, optionProblem } from "../../containers/options/option-checks.ts"
import { INTERFACE_NAME_OPTION } from "../../containers/options/option-table.ts"
import { boundEndpoint, type PluginContext } from "../host.ts"
import { gatewaysOf } from "../../../model/networks/network.ts"
import { problemOfTenant } from "../../../model/tenants/tenant.ts"
import type { Problem } from "../../../model/problem.ts"

/** The time between polls for an endpoint's container id, which it gets shortly after the container's start. */
const JOINING_POLL_MS = 50
const JOINING_MAX_MS = 10_000

const attachmentSchema = z.object({
  EndpointID: z.string(),
  Gateway: z.string().nullish(),
  IPv6Gateway: z.string().nullish(),
  /** The value of `--gw-priority`, which Docker has since version 28. */
  GwPriority: z.number().nullish(),
  DriverOpts: z.record(z.string(), z.string()).nullish(),
  IPAMConfig: z.object({ LinkLocalIPs: z.array(z.string()).nullish() }).nullish(),
})
type Attachment = z.infer<typeof attachmentSchema>

export class ContainerOptions {
  readonly #c: Pick<PluginContext, "api" | "state" | "node" | "log">
  /** Each endpoint's attachment and all attachments of its container, by the id of Docker's endpoint. */
  readonly #read = new Map<string, { own: Attachment; all: Attachment[] }>()
  #isClosed = false

  constructor(context: Pick<PluginContext, "api" | "state" | "node" | "log">) {
    this.#c = context
  }

  /** Waits for the container to start, then reads and applies its options. Call after Join. Never throws. */
  async joined(dockerEndpoint: string): Promise<void> {
    const end = performance.now() + JOINING_MAX_MS
    const isWaiting = () => boundEndpoint(this.#c, dockerEndpoint)?.owner?.id === ""
    while (isWaiting() && !this.#isClosed && performance.now() < end) await Bun.sleep(JOINING_POLL_MS)
    await this.#update(dockerEndpoint)
  }

  /** Applies the options of all containers, which makes up for a restart and for failures. Never throws. */
  async compare(): Promise<void> {
    const { bindings } = this.#c.state
    keepOnly(this.#read, bindings)
    for (const id of [...bindings.keys()]) await this.#update(id)
  }

  problems(): Problem[] {
    const { clusterState } = this.#c.node
    return [...this.#read].flatMap(([id, { own, all }]) => {
      const endpoint = boundEndpoint(this.#c, id)
      if (!endpoint) return []
      const given = { ...givenOptions(own, all, endpoint), ...linkLocal(clusterState, endpoint, own).ignored }
      // Other hosts cannot resolve the link-local address that a sender derives from its MAC, so replies are lost.
      const ipv6 = endpoint.linkLocal?.filter((address) => familyOf(address) === 6).join(" ")
      if (ipv6 && [...clusterState.nodesOf(endpoint.networkId)].length > 1)
        given["--link-local-ip of IPv6 across hosts"] = ipv6
      const ignored = ignoredOptions("dockerContainer", given, clusterState.networks.get(endpoint.networkId) ?? {})
      return ignored.map((each) =>
        problemOfTenant(optionProblem(`container ${endpoint.workload}`, each), endpoint.tenant),
      )
    })
  }

  close(): void {
    this.#isClosed = true
  }

  async #update(dockerEndpoint: string): Promise<void> {
    const { api, node, log } = this.#c
    const container = boundEndpoint(this.#c, dockerEndpoint)?.owner?.id
    if (!container || this.#isClosed) return
    try {
      // Inspect the container again if it has a gateway priority, which depends on its other networks, and these may
      // change.
      if (this.#read.get(dockerEndpoint)?.all.some(({ GwPriority }) => GwPriority) ?? true) {
        const { Networks } = (await api.container(container)).NetworkSettings
        const all = z.array(attachmentSchema).parse(Object.values(Networks))
        const own = all.find(({ EndpointID }) => EndpointID === dockerEndpoint)
        if (own) this.#read.set(dockerEndpoint, { own, all })
      }
      const endpoint = boundEndpoint(this.#c, dockerEndpoint)
      const read = this.#read.get(dockerEndpoint)
      if (!endpoint || !read) return
      const { usable } = linkLocal(node.clusterState, endpoint, read.own)
      if (usable.join() === (endpoint.linkLocal ?? []).join()) return
      await node.cluster.updateEndpoints([{ id: endpoint.id, linkLocal: usable }])
    } catch (error) {
      log.debug("container's options not applied yet, will retry", { why: messageOf(error) })
    }
  }
}

/**
 * Returns the attachment's options under their names in `OPTION_TABLE`. `--gw-priority` is included if it is overruled:
 * Docker takes the default route from the networks that have a gateway, and most networks of ovl give Docker none.
 */
function givenOptions(own: Attachment, all: readonly Attachment[], { ifname }: EndpointRecord): GivenOptions {
  const priority = own.GwPriority ?? 0
  const isOverruled =
    !own.Gateway &&
    !own.IPv6Gateway &&
    all.some((each) => (each.Gateway || each.IPv6Gateway) && (each.GwPriority ?? 0) < priority)
  const options = Object.entries(own.DriverOpts ?? {})
  return {
    ...Object.fromEntries(options.filter(([name, value]) => name !== INTERFACE_NAME_OPTION || value !== ifname)),
    ...(isOverruled && { "--gw-priority": String(priority) }),
  }
}

/**
 * Divides the addresses of `--link-local-ip` into usable and ignored addresses. If two endpoints have recorded the same
 * address, the endpoint with the lower id keeps it.
 */
function linkLocal(clusterState: ClusterState, endpoint: EndpointRecord, { IPAMConfig }: Attachment) {
  const wanted = [...new Set((IPAMConfig?.LinkLocalIPs ?? []).flatMap((address) => canonicalIp(address) ?? []))]
  const holds = (other: EndpointRecord, address: string) =>
    bareIp(linkLocalOf(other.mac)) === address ||
    (other.linkLocal?.includes(address) && (other.id < endpoint.id || !endpoint.linkLocal?.includes(address)))
  const network = clusterState.networks.get(endpoint.networkId)
  const subnets = network?.subnets ?? []
  const gatewayLinkLocals = gatewaysOf({ subnets }).map((gateway) => bareIp(linkLocalOf(macOfAddress(gateway))))
  const rowOf = (address: string, at: number) => {
    if (at >= LINK_LOCAL_ADDRESSES_MAX) return "--link-local-ip beyond the limit"
    if (familyOf(address) === 6 && !hasIpv6Subnet(network)) return "--link-local-ip of IPv6"
    // A subnet may lie in 169.254.0.0/16, and its addresses are the cluster's to assign.
    if (subnetOfAddress(subnets, address) || gatewayLinkLocals.includes(address))
      return "--link-local-ip of the network"
    const others = [...clusterState.endpointsOf(endpoint.networkId)].filter(({ id }) => id !== endpoint.id)
    return others.some((other) => holds(other, address)) ? "--link-local-ip in use" : "usable"
  }
  const { usable = [], ...rest } = Object.groupBy(wanted, rowOf)
  return { usable, ignored: Object.fromEntries(Object.entries(rest).map(([row, all]) => [row, all.join(" ")])) }
}
