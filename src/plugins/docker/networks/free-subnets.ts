/** Gets subnets from the cluster for networks that are created through Docker without one. */
import { dropOldest } from "../../../base/drop-oldest.ts"
import { OvlError } from "../../../base/errors.ts"
import { KeyedQueue } from "../../../base/keyed-queue.ts"
import { randomHex } from "../../../base/random.ts"
import { systemRandom } from "../../../linux/runtime/system-clock.ts"
import { findOverlap, mergeRanges, rangeOf } from "../../../model/addresses/address-ranges.ts"
import { type Family, familyOf, parseSubnet } from "../../../model/addresses/ip.ts"
import { subnetTexts } from "../../../model/addresses/network-subnets.ts"
import {
  chooseSubnet,
  DEFAULT_POOLS,
  DEFAULT_PREFIX,
  firstFree,
  rangesOfNetworks,
  rangesOfNodes,
  type SubnetQuery,
  subnetsExhausted,
} from "../../../model/addresses/subnet-choice.ts"
import { DEFAULT_TENANT } from "../../../model/name-rule.ts"
import { mayServe } from "../../../model/tenants/tenant.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import type { PluginContext } from "../host.ts"
import type { ChosenSubnet } from "../saved-state.ts"
import { isUnspecified } from "./network-spec.ts"

/**
 * This many subnet requests without a creation count as an endless loop. Docker asks again and again while the answer
 * overlaps a route or a name server of the host (RequestPool in moby's libnetwork/ipams/remote).
 */
const OFFERS_MAX = 256
/**
 * The first Docker version for which ovl chooses an IPv6 subnet. Older engines do not choose one for their own networks
 * either. Docker 20.10 shows the gateway of a chosen subnet with a prefix length, and every command of a current
 * Compose then fails.
 */
const FIRST_WITH_IPV6_CHOICE = 27

/**
 * The subnet of docker_gwbridge has an address for each port that a bridge can have. The search begins in the last part
 * of the default range, so that hosts choose the same subnet, and networks keep the part before it.
 */
const BRIDGE_QUERY: SubnetQuery = { family: 4, prefix: 21, from: rangeOf("10.59.0.0")[0] }

export interface PoolRequest {
  /** The requested subnet. An empty text, or an unspecified address as in `0.0.0.0/26`, asks for any subnet. */
  pool: string
  family: Family
  /** The network that the request names. */
  network: NetworkRecord | undefined
}

export class FreeSubnets {
  readonly #c: Pick<PluginContext, "node" | "kernel" | "api">
  /** Answers to RequestPool that no creation has taken yet. */
  readonly #offered = new Set<string>()
  #offersInRow = 0
  /**
   * Where the search for a free IPv4 subnet continues. It advances with each choice, because the cluster state shows a
   * new network only later.
   */
  #nextIpv4 = 0
  readonly #turns = new KeyedQueue()
  /** The latest subnets that were chosen although a host uses them. */
  readonly #inUse = new Set<string>()

  constructor(context: Pick<PluginContext, "node" | "kernel" | "api">) {
    this.#c = context
  }

  /**
   * Returns the subnet for Docker's RequestPool. `likely` lists the subnets of the networks that Docker may be creating
   * again, which are offered first and need no server. With `inDocker`, the subnets of Docker's networks, this node
   * chooses any other subnet by itself. Errors: subnet_invalid, subnets_exhausted, and the errors of Docker's API.
   */
  async offer(request: PoolRequest, likely: readonly string[], inDocker?: readonly string[]): Promise<string> {
    const { pool, family, network } = request
    if (pool !== "" && !isUnspecified(pool)) {
      this.#offered.delete(pool)
      return pool
    }
    if (++this.#offersInRow > OFFERS_MAX) {
      this.#offersInRow = 0
      throw subnetsExhausted("Docker refuses each one for a route of this host")
    }
    if (network) return subnetOf(network, family)
    if (family === 6 && pool === "") await this.#requireIpv6Choice()
    const prefix = pool === "" ? DEFAULT_PREFIX[family] : parseSubnet(pool).prefix
    const fits = (each: string) => familyOf(each) === family && each.endsWith(`/${prefix}`) && !this.#offered.has(each)
    const local =
      likely.find(fits) ??
      (inDocker && this.#besideRoutes(this.#query(family, prefix), [...inDocker, ...this.#offered]))
    if (this.#offersInRow === 1 && !local) await this.#c.node.hostRanges.refresh()
    const subnet = local ?? (await this.choose(family, prefix))
    dropOldest(this.#offered.add(subnet), OFFERS_MAX)
    return subnet
  }

  /**
   * Returns which of the subnets ovl has chosen. Call with the subnets of each network creation that uses ovl's IPAM.
   */
  take(subnets: readonly string[]): ChosenSubnet[] {
    this.#offersInRow = 0
    const chosen = subnets.filter((subnet) => this.#offered.delete(subnet))
    return chosen.map((subnet) => ({ subnet, prefix: parseSubnet(subnet).prefix }))
  }

  /** False if a network or a node of the cluster has addresses in the subnet. */
  isFree(subnet: string): boolean {
    const { taken, foreign } = this.#usedInCluster()
    return ![...taken, ...foreign].some((merged) => findOverlap(merged, rangeOf(subnet)))
  }

  /** Returns whether `choose` has returned the subnet although a host uses it, and forgets that. */
  takeInUse(subnet: string): boolean {
    return this.#inUse.delete(subnet)
  }

  /** Returns the cluster's choice of a subnet. Errors: subnets_exhausted, and those of a call to the leader. */
  choose(family: Family, prefix: number): Promise<string> {
    const { cluster } = this.#c.node
    return this.#turns.run(`${family}`, async () => {
      const query = this.#query(family, prefix)
      const choice = await cluster.chooseSubnet(query)
      const subnet = (choice.isInUse && this.#besideRoutes(query)) || choice.subnet
      if (choice.isInUse) this.#inUse.add(subnet)
      dropOldest(this.#inUse, OFFERS_MAX)
      if (family === 4) this.#nextIpv4 = rangeOf(subnet)[1] + 1
      return subnet
    })
  }

  /** Returns a subnet for a bridge of this host, and needs no server. Errors: subnets_exhausted. */
  async chooseForBridge(): Promise<string> {
    const hosts = await this.#c.node.hostRanges.read()
    const choice = chooseSubnet(BRIDGE_QUERY, { ...this.#usedInCluster(), hosts })
    const subnet = choice.isInUse ? this.#besideRoutes(BRIDGE_QUERY) : choice.subnet
    if (subnet === null) throw subnetsExhausted("each one overlaps a route of this host")
    return subnet
  }

  #query(family: Family, prefix: number): SubnetQuery {
    const from = family === 4 ? this.#nextIpv4 : Number.parseInt(`fd${randomHex(systemRandom, 10)}`, 16)
    return { family, prefix, from }
  }

  /**
   * Returns a subnet outside `excluded` and this host's main routing table, since Docker refuses others. The second try
   * ignores routes through a gateway, whose overlap current engines accept.
   */
  #besideRoutes(query: SubnetQuery, excluded: readonly string[] = []): string | null {
    const { taken, foreign } = this.#usedInCluster()
    const routes = this.#c.kernel.hostFacts().routes.filter(({ dst }) => dst !== "default")
    const beside = (some: typeof routes) =>
      firstFree(query, DEFAULT_POOLS[query.family], [
        ...taken,
        ...foreign,
        mergeRanges([...excluded, ...some.map(({ dst }) => dst)].map(rangeOf)),
      ])
    return beside(routes) ?? beside(routes.filter(({ via }) => via === null))
  }

  async #requireIpv6Choice(): Promise<void> {
    const { Version } = await this.#c.api.version()
    if (Number.parseInt(Version, 10) < FIRST_WITH_IPV6_CHOICE)
      throw new OvlError("subnet_invalid", `--ipv6 or enable_ipv6: Docker ${Version} needs an IPv6 subnet`, {
        hint: "name one with --subnet",
      })
  }

  #usedInCluster() {
    const { networks, nodes } = this.#c.node.clusterState
    const { own, foreign } = rangesOfNetworks(networks.values(), DEFAULT_TENANT)
    const serving = [...nodes.values()].filter((node) => mayServe(node, DEFAULT_TENANT))
    return { taken: [own, rangesOfNodes(serving)], foreign: [foreign] }
  }
}

function subnetOf(network: NetworkRecord, family: Family): string {
  const found = subnetTexts(network.subnets).find((subnet) => familyOf(subnet) === family)
  if (found) return found
  throw new OvlError("subnet_invalid", `network ${network.name}: has no IPv${family} subnet`, {
    hint: family === 6 ? "leave out --ipv6 or enable_ipv6" : "networks with IPv6 only need Docker 28",
  })
}
