/**
 * Creates the cluster's network for `docker network create -d ovl`. CreateNetwork does not pass the name, and Docker's
 * API lists the network only afterwards. Everything else is validated during the call, where errors reach the user.
 */
import { networkNotSecure } from "../../../agent/endpoints/secure-successor.ts"
import { asOvlError, OvlError } from "../../../base/errors.ts"
import { SharedTasks } from "../../../base/keyed-queue.ts"
import { requireFeature } from "../../../model/features.ts"
import { networkNameTaken } from "../../../cluster/networks/errors.ts"
import { checkEgressClash, checkMtuFits, checkNetworkSpec } from "../../../cluster/networks/validate.ts"
import { bareIp, familyOf } from "../../../model/addresses/ip.ts"
import { formatCidr, parseCidr, parseIpv4 } from "../../../model/addresses/ipv4.ts"
import { nextDefaultSubnet } from "../../../model/addresses/network-subnets.ts"
import { foldName } from "../../../model/names.ts"
import type { NetworkRecord, NetworkSpec } from "../../../model/network.ts"
import { checkEncryption, specOfOptions } from "../../containers/network-options.ts"
import { checkOptions } from "../../containers/options/option-checks.ts"
import type { DockerNetwork } from "../docker-api.ts"
import { type PluginContext, PROGRAM } from "../host.ts"
import { DefaultSubnets } from "./default-subnets.ts"
import { NETWORK_OPTION, specOf } from "./network-spec.ts"
import { notFound } from "../../../model/lookup.ts"

const NETWORK_ID = /^[0-9a-f]{64}$/

export interface NewNetwork {
  dockerId: string
  options: Record<string, string>
  internal: boolean
  /** IPv4 first. */
  pools: { subnet: string; gateway: string; hasAuxAddresses: boolean; isOfDocker: boolean }[]
}

export class NetworkAdoption {
  readonly defaultSubnets: DefaultSubnets
  readonly #c: PluginContext
  /** By the id of Docker's network. */
  readonly #running = new SharedTasks<NetworkRecord>()
  /** Ids of Docker's networks that a user is creating, until they are adopted. */
  readonly #requested = new Set<string>()
  /** The number of the last subnet of `chooseSubnet`. */
  #lastChosen: number | null = null

  constructor(context: PluginContext) {
    this.#c = context
    this.defaultSubnets = new DefaultSubnets(context)
  }

  /** Errors: container_option_unsupported, nodes_too_old, no_leader, and those of a network's creation. */
  async check({ dockerId, options, internal, pools }: NewNetwork): Promise<void> {
    const { node } = this.#c
    if (pools.some(({ gateway }) => gateway === "")) throw ipamRefused()
    const subnets = pools.map(({ subnet, gateway }) => ({ subnet, gateway: bareIp(gateway) }))
    const spec = { name: "docker", subnets, internal, ...specOfOptions(options) }
    if (pools.some(({ hasAuxAddresses }) => hasAuxAddresses)) throw auxAddressesRefused()
    checkOptions("dockerNetwork", options, spec)
    checkNetworkSpec(spec)
    await this.#checkCluster(spec)
    if (pools[0]?.isOfDocker) await this.defaultSubnets.inquire(dockerId, pools[0].subnet)
    const typed = subnets.filter(({ subnet }) => subnet !== this.defaultSubnets.chosenFor(dockerId))
    checkEgressClash(spec, typed, node.catalog.nodes.values())
    this.#requested.add(dockerId)
  }

  async #checkCluster({ mtu, vni, secure = false }: NetworkSpec): Promise<void> {
    const { cluster, catalog } = this.#c.node
    await this.#c.synced
    if ((await cluster.info()).leader === null)
      throw new OvlError("no_leader", "the cluster has no leader", { kind: "unavailable", hint: "check `ovl status`" })
    requireFeature(catalog, "placed_endpoints", "network of Docker")
    if (secure) this.#c.tunnel?.requireWireguard("-o encrypted")
    checkMtuFits(mtu, catalog.nodes.values(), secure)
    const owner = catalog.networks.values().find((each) => each.vni === vni)
    if (owner) throw new OvlError("vni_taken", `VNI ${vni}: in use by network ${owner.name}`, { kind: "conflict" })
  }

  /** Checks what `check` could not see: name and labels. Errors: name_invalid, labels_invalid, network_name_taken. */
  checkShown(network: DockerNetwork): void {
    checkNetworkSpec(specOf(network, null))
    const other = this.#c.node.catalog.findNetwork(network.Name)?.name ?? network.Name
    if (other !== network.Name && foldName(other) === foldName(network.Name)) throw networkNameTaken(network.Name)
  }

  /** The cluster's network for one of Docker, created if it is new. Errors: network_not_found if either was removed. */
  async networkOf(network: DockerNetwork): Promise<NetworkRecord> {
    const { node, state } = this.#c
    if (state.removed.has(network.Id)) throw notFound("network", network.Name)
    const id = state.networks.get(network.Id) ?? network.IPAM.Options?.[NETWORK_OPTION] ?? ""
    const record = NETWORK_ID.test(id) ? node.catalog.networks.get(id) : await this.#adoptOnce(network)
    if (!record) throw notFound("network", network.Name)
    checkEncryption(network.Options ?? {}, record)
    state.setNetwork(network.Id, record.id)
    this.#requested.delete(network.Id)
    return record
  }

  /** An IPv4 subnet that no network has, and that this host has not chosen recently. Errors: subnets_exhausted. */
  chooseSubnet(): string {
    const { networks, nodes } = this.#c.node.catalog
    const subnets = [...networks.values()].flatMap((each) => each.subnets)
    const used = subnets.flatMap(({ subnet }) => (familyOf(subnet) === 4 ? parseCidr(subnet) : []))
    const underlay = [...nodes.values()].flatMap(({ address }) => parseIpv4(address) ?? [])
    const { subnet, number } = nextDefaultSubnet(this.#lastChosen, used, underlay)
    this.#lastChosen = number
    return formatCidr(subnet)
  }

  #adoptOnce(network: DockerNetwork): Promise<NetworkRecord> {
    return this.#running.run(network.Id, () => this.#adopt(network))
  }

  async #adopt(network: DockerNetwork): Promise<NetworkRecord> {
    const { node, secureContainers } = this.#c
    const name = network.IPAM.Options?.[NETWORK_OPTION] ?? network.Options?.[NETWORK_OPTION] ?? network.Name
    // Docker may keep a network that the cluster and the saved state have lost, and start containers on it.
    const isMarked = secureContainers.of(PROGRAM).some((mark) => foldName(mark.network) === foldName(name))
    const wasSecure = isMarked && !this.#requested.has(network.Id)
    try {
      const spec = { ...this.#specOf(network), name, ...(wasSecure && { secure: true }) }
      const created = await node.cluster.createNetwork(spec)
      await node.waitForRevision(created.revision)
      return created.network
    } catch (error) {
      if (asOvlError(error).code !== "network_name_taken") throw error
      // Two hosts have created it at the same time, as with one Compose file.
      const existing = (await node.completeCatalog(null)).findNetwork(name)
      if (existing?.name !== name) throw error
      if (wasSecure && !existing.secure)
        throw networkNotSecure(`Docker's network ${network.Name}`, name, `docker network rm ${network.Name}`)
      return existing
    }
  }

  /** The cluster chooses an IPv4 subnet only for a network without any subnet. */
  #specOf(network: DockerNetwork): NetworkSpec {
    const spec = specOf(network, this.defaultSubnets.chosenFor(network.Id))
    const hasIpv4 = network.IPAM.Config?.some(({ Subnet }) => Subnet && familyOf(Subnet) === 4)
    if (!hasIpv4 || !spec.subnets || spec.subnets.some(({ subnet }) => familyOf(subnet) === 4)) return spec
    return { ...spec, subnets: [{ subnet: this.chooseSubnet() }, ...spec.subnets] }
  }
}

function ipamRefused(): OvlError {
  return new OvlError("container_option_unsupported", "--ipam-driver: the driver assigns no addresses", {
    kind: "invalid",
    hint: "use --ipam-driver ovl",
  })
}

function auxAddressesRefused(): OvlError {
  return new OvlError("container_option_unsupported", "--aux-address: not supported", {
    kind: "invalid",
    hint: "keep addresses free with --ip-range",
  })
}
