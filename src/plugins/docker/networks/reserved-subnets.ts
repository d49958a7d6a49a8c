/**
 * Keeps Docker from giving a bridge network the subnet of a network of ovl, which Docker's own IPAM does not know. Only
 * the tenant `default` reserves subnets, because another tenant could use up Docker's pools.
 */
import { messageOf } from "../../../base/errors.ts"
import { findOverlap, mergeRanges, rangeOf } from "../../../model/addresses/address-ranges.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import { subnetTexts } from "../../../model/addresses/network-subnets.ts"
import { DOCKER_POOLS } from "../../../model/addresses/subnet-choice.ts"
import { DEFAULT_TENANT, tenantOf } from "../../../model/name-rule.ts"
import type { PluginContext } from "../host.ts"

export class ReservedSubnets {
  readonly #c: Pick<PluginContext, "node" | "kernel" | "state" | "log">
  /** The subnets of Docker's new networks, by their id, until the saved state has their networks of the cluster. */
  readonly #new = new Map<string, readonly string[]>()
  /** The subnets of the last update; null before the first one. */
  #reserved: string[] | null = null

  constructor(context: Pick<PluginContext, "node" | "kernel" | "state" | "log">) {
    this.#c = context
  }

  /** True if one of the subnets is reserved. Docker then refuses it from ovl's IPAM too, unless it has asked for it. */
  hasAny(subnets: readonly string[]): boolean {
    return subnets.some((subnet) => this.#reserved?.includes(subnet))
  }

  created(dockerId: string, subnets: readonly string[]): void {
    this.#new.set(dockerId, subnets)
    this.update()
  }

  removed(dockerId: string): void {
    this.#new.delete(dockerId)
    this.update()
  }

  /** Reserves the subnets that ovl's networks in Docker have within Docker's pools, and frees all others. */
  update(): void {
    const { node, state, kernel, log } = this.#c
    for (const id of this.#new.keys()) if (state.networks.has(id)) this.#new.delete(id)
    const pools = mergeRanges((state.addressPools?.length ? state.addressPools : DOCKER_POOLS).map(rangeOf))
    const networks = [...state.networks.values()].flatMap((id) => node.clusterState.networks.get(id) ?? [])
    const own = networks
      .filter((network) => tenantOf(network) === DEFAULT_TENANT)
      .map(({ subnets }) => subnetTexts(subnets))
    const subnets = [...own, ...this.#new.values()].flat()
    const wanted = subnets.filter((subnet) => familyOf(subnet) === 4 && findOverlap(pools, rangeOf(subnet)))
    if (wanted.length === 0 && this.#reserved?.length === 0) return
    try {
      kernel.gatewayBridge.reserveSubnets(wanted)
      this.#reserved = wanted
    } catch (error) {
      log.warn("cannot reserve subnets in Docker's pools, will retry", { why: messageOf(error) })
    }
  }
}
