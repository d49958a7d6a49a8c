/**
 * Creates the cluster's network for `docker network create -d ovl`. CreateNetwork does not pass the name, and Docker's
 * API lists the network only afterwards. Everything else is validated during the call, where errors reach the user.
 */
import { networkNotSecure } from "../../../agent/endpoints/secure-successor.ts"
import { asOvlError, OvlError } from "../../../base/errors.ts"
import { SharedTasks } from "../../../base/keyed-queue.ts"
import { networkNameTaken } from "../../../cluster/networks/errors.ts"
import { checkEgressClash, checkIpv6Fits, checkMtuFits } from "../../../model/networks/network-fit.ts"
import { checkNetworkSpec } from "../../../cluster/networks/validate.ts"
import { bareIp, familyOf, parseSubnet } from "../../../model/addresses/ip.ts"
import { DEFAULT_PREFIX, subnetInUse } from "../../../model/addresses/subnet-choice.ts"
import { foldName } from "../../../model/names.ts"
import type { NetworkRecord, NetworkSpec } from "../../../model/networks/network.ts"
import { requireKnownOptions } from "../../../model/versions.ts"
import { checkClosed, checkEncryption, specOfOptions } from "../../containers/network-options.ts"
import { emitSubnetWarnings } from "../../containers/subnet-warnings.ts"
import { checkOptions } from "../../containers/options/option-checks.ts"
import { requestedSubnets } from "../../containers/stored-subnets.ts"
import { DRIVER, type DockerNetwork } from "../docker-api.ts"
import { type PluginContext, PROGRAM } from "../host.ts"
import type { ChosenSubnet } from "../saved-state.ts"
import { DefaultSubnets } from "./default-subnets.ts"
import { DeferredRemovals } from "./deferred-removals.ts"
import { FreeSubnets } from "./free-subnets.ts"
import { checkSameSettings } from "./network-differences.ts"
import { NETWORK_OPTION, requireGateway, specOf, withName } from "./network-spec.ts"
import { ReservedSubnets } from "./reserved-subnets.ts"
import { notFound } from "../../../model/lookup.ts"
import { chooseGateway, subnetTexts, validateSubnets } from "../../../model/addresses/network-subnets.ts"
import { networkSettings } from "../../../model/networks/network-settings.ts"
import { qualifiedName } from "../../../model/tenants/tenant.ts"
import { splitNetworkName } from "../../containers/runtime-names.ts"
import { nameInDocker } from "../../../model/networks/long-names.ts"

const NETWORK_ID = /^[0-9a-f]{64}$/

export interface NewNetwork {
  dockerId: string
  options: Record<string, string>
  internal: boolean
  /** The network's address pools, IPv4 first. */
  pools: { subnet: string; gateway: string; hasAuxAddresses: boolean; isOfDocker: boolean }[]
}

export class NetworkAdoption {
  readonly defaultSubnets: DefaultSubnets
  readonly freeSubnets: FreeSubnets
  readonly reserved: ReservedSubnets
  readonly deferred: DeferredRemovals
  readonly #c: PluginContext
  /** The running creations of a cluster network for a Docker network (adoptions), by the id of Docker's network. */
  readonly #running = new SharedTasks<NetworkRecord>()
  /** Ids of Docker's networks that a user is creating, until the cluster has a network for them. */
  readonly #requested = new Set<string>()

  constructor(context: PluginContext) {
    this.#c = context
    this.defaultSubnets = new DefaultSubnets(context)
    this.freeSubnets = new FreeSubnets(context)
    this.reserved = new ReservedSubnets(context)
    this.deferred = new DeferredRemovals(context)
  }

  /**
   * Validates a network that Docker is creating, and records which subnets the user did not type. Errors:
   * container_option_unsupported, no_leader, and the errors of a network's creation.
   */
  async check({ dockerId, options, internal, pools }: NewNetwork): Promise<void> {
    const { node, state } = this.#c
    const given = subnetTexts(pools)
    const offered = this.freeSubnets.take(given)
    if (pools.some(({ gateway }) => gateway === "")) throw ipamRefused()
    const subnets = pools.map(({ subnet, gateway }) => ({ subnet, gateway: bareIp(gateway) }))
    const spec = { name: "docker", subnets, internal, ...specOfOptions(options) }
    if (pools.some(({ hasAuxAddresses }) => hasAuxAddresses)) throw auxAddressesRefused()
    checkOptions("dockerNetwork", options, spec)
    for (const { subnet } of pools) requireGateway(validateSubnets({ subnets: [{ subnet }] })!, `subnet ${subnet}`)
    const named = node.clusterState.findNetwork(options[NETWORK_OPTION] ?? "")
    if (named) requireGateway(named, `network ${named.name}`)
    if (named) checkClosed(options, named)
    checkNetworkSpec(spec)
    // The call has no name, so any creation may be that of a network which is still in the cluster.
    const needsLeader = !this.#c.contact.isLost || this.deferred.networks.length === 0
    if (needsLeader) await this.#requireLeader().catch(explainOutage)
    this.#checkCluster(spec)
    const clashes = (subnet: string) => !this.freeSubnets.isFree(subnet)
    // Docker's own choice of a gateway is the subnet's first address, so the user has typed a subnet with another.
    const unclear = subnets.flatMap(({ subnet, gateway }) =>
      gateway === chooseGateway(parseSubnet(subnet), undefined) ? subnet : [],
    )
    const chosen = pools[0]?.isOfDocker ? await this.defaultSubnets.inquire(dockerId, unclear, clashes) : offered
    const typed = subnets.filter(({ subnet }) => !chosen.some((each) => each.subnet === subnet))
    checkEgressClash(spec, typed, node.clusterState.nodes.values())
    if (needsLeader && chosen.length > offered.length) await node.hostRanges.refresh()
    if (chosen.length > 0) state.chosen.set(dockerId, chosen)
    // Write the file now: Docker keeps the network from here on, and cannot tell a restarted daemon who chose its
    // subnets.
    state.changed(0)
    this.#requested.add(dockerId)
  }

  /** The subnets of one of Docker's networks that the user did not type. */
  chosenFor(dockerId: string): string[] {
    return (this.#c.state.chosen.get(dockerId) ?? []).map(({ subnet }) => subnet)
  }

  /**
   * Corrects the guess of `check` by Docker's store, which has the network only after its creation. A typed subnet may
   * be the very one that Docker would have chosen.
   */
  #keepTypedSubnets({ Id, IPAM }: DockerNetwork): void {
    const { state } = this.#c
    const guessed = state.chosen.get(Id)
    if (!guessed?.length || IPAM.Driver === DRIVER || state.dataRoot === null || state.networks.has(Id)) return
    const typed = requestedSubnets(this.#c.engineProcess.pathOf(state.dataRoot), Id)
    const chosen = guessed.filter(({ subnet }) => !typed.includes(subnet))
    state.chosen.set(Id, chosen)
    state.changed()
  }

  async #requireLeader(): Promise<void> {
    await this.#c.synced
    if ((await this.#c.node.cluster.info()).leader === null)
      throw new OvlError("no_leader", "the cluster has no leader", { hint: "check `ovl status`" })
  }

  #checkCluster(spec: NetworkSpec): void {
    const { mtu, vni, secure = false } = spec
    const { clusterState } = this.#c.node
    // The cluster creates the network only later, so settings that contradict each other must fail here.
    networkSettings(spec, validateSubnets(spec)!)
    requireKnownOptions(clusterState.nodes.values(), spec)
    if (secure) this.#c.tunnel?.requireWireguard("-o encrypted")
    checkMtuFits(mtu, clusterState.nodes.values(), secure)
    checkIpv6Fits(spec, spec.subnets ?? [], clusterState.nodes.values())
    const owner = clusterState.networks.values().find((each) => each.vni === vni && !this.deferred.has(each.id))
    if (owner) throw new OvlError("vni_taken", `VNI ${vni}: in use by network ${qualifiedName(owner)}`)
  }

  /**
   * Checks what `check` could not see: the name, the labels, and typed subnets that looked like Docker's choice. Errors:
   * name_invalid, labels_invalid, network_name_taken, and those of `checkEgressClash`.
   */
  checkShown(network: DockerNetwork): void {
    const { clusterState } = this.#c.node
    this.#keepTypedSubnets(network)
    const spec = withName(specOf(network, this.chosenFor(network.Id)), splitNetworkName(clusterState, network.Name))
    checkNetworkSpec(spec)
    if (!clusterState.findNetwork(network.Options?.[NETWORK_OPTION] ?? network.Name))
      checkEgressClash(spec, validateSubnets(spec)?.subnets ?? [], clusterState.nodes.values())
    const other = nameInDocker(clusterState.findNetwork(network.Name) ?? { name: network.Name })
    if (other !== network.Name && foldName(other) === foldName(network.Name)) throw networkNameTaken(network.Name)
  }

  /**
   * Returns the cluster's network for a Docker network, and creates it if it is new. Errors: network_not_found if
   * either network was removed, docker_network_conflict.
   */
  async networkOf(network: DockerNetwork): Promise<NetworkRecord> {
    const { node, state } = this.#c
    if (state.removed.has(network.Id)) throw notFound("network", network.Name)
    const id = state.networks.get(network.Id) ?? network.IPAM.Options?.[NETWORK_OPTION] ?? ""
    const record = NETWORK_ID.test(id) ? node.clusterState.networks.get(id) : await this.#adoptOnce(network)
    if (!record) throw notFound("network", network.Name)
    requireGateway(record, `network ${record.name}`)
    checkEncryption(network.Options ?? {}, record)
    state.setNetwork(network.Id, record.id)
    this.#requested.delete(network.Id)
    return record
  }

  #adoptOnce(network: DockerNetwork): Promise<NetworkRecord> {
    return this.#running.run(network.Id, () => this.#adopt(network))
  }

  async #adopt(network: DockerNetwork): Promise<NetworkRecord> {
    const { node, secureContainers } = this.#c
    const name = network.IPAM.Options?.[NETWORK_OPTION] ?? network.Options?.[NETWORK_OPTION] ?? network.Name
    // Recreate a formerly secure network as secure. Docker may keep a network that the cluster and the saved state have
    // lost, and start containers on it.
    const isMarked = secureContainers.of(PROGRAM).some((mark) => foldName(mark.network) === foldName(name))
    const wasSecure = (isMarked || secureContainers.isDamaged) && !this.#requested.has(network.Id)
    this.#keepTypedSubnets(network)
    // Read the chosen subnets before the awaits, during which a replacement may remove Docker's network.
    const chosen = this.chosenFor(network.Id)
    const isMeant = (each: NetworkRecord) => [nameInDocker(each), qualifiedName(each)].includes(name)
    const useExisting = (existing: NetworkRecord) => {
      if (wasSecure && !existing.secure)
        throw networkNotSecure(`Docker's network ${network.Name}`, name, `docker network rm ${network.Name}`)
      // Settings are compared only for the same name. A network that names another by `ovl.network` simply stands for
      // it.
      if (name === network.Name) checkSameSettings(network, chosen, existing)
      checkClosed(network.Options ?? {}, existing)
      this.deferred.delete(existing.id)
      return existing
    }
    const deferred = this.deferred.networks.find(isMeant)
    if (deferred) return useExisting(deferred)
    try {
      const spec = {
        ...withName(await this.#specOf(network), splitNetworkName(node.clusterState, name)),
        ...(wasSecure && { secure: true }),
      }
      const created = await node.cluster.createNetwork({ ...spec, author: { node: node.name, program: "docker" } })
      await node.waitForRevision(created.revision)
      this.#logReplacedSubnets(created.network, chosen)
      const inUse = created.network.subnets.filter(({ subnet }) => this.freeSubnets.takeInUse(subnet))
      const problems = created.problems ?? inUse.map(({ subnet }) => subnetInUse(spec.name, subnet))
      emitSubnetWarnings(this.#c.events, created.network, problems)
      return created.network
    } catch (error) {
      if (asOvlError(error).code !== "network_name_taken") return explainOutage(error)
      // The network exists: another host has created it at the same time, or has kept it from being removed.
      const existing = (await node.completeClusterState(null)).findNetwork(name)
      if (!existing || !isMeant(existing)) throw error
      return useExisting(existing)
    }
  }

  /** The answer to Docker's call has no room for a notice, so only the log can tell of a replaced subnet. */
  #logReplacedSubnets(record: NetworkRecord, chosen: readonly string[]): void {
    const hint = "with --ipam-driver ovl, a --subnet is always kept"
    for (const subnet of chosen)
      if (!record.subnets.some((each) => each.subnet === subnet))
        this.#c.log.info("replaced a subnet that seems to be a default", {
          network: qualifiedName(record),
          subnet,
          hint,
        })
  }

  /**
   * Returns the network's spec, with the subnets that the user did not type replaced by subnets free in the cluster.
   */
  async #specOf(network: DockerNetwork): Promise<NetworkSpec> {
    const spec = specOf(network, this.chosenFor(network.Id))
    const typed = spec.subnets ?? []
    const chosen = this.#c.state.chosen.get(network.Id) ?? []
    const open = chosen.filter(({ subnet }) => !typed.some((each) => each.subnet === subnet))
    const isKept = (subnet: string) => network.IPAM.Driver === DRIVER && this.freeSubnets.isFree(subnet)
    const isDefault = ({ subnet, prefix }: ChosenSubnet) =>
      !isKept(subnet) && familyOf(subnet) === 4 && prefix === DEFAULT_PREFIX[4]
    // Prefer to let the cluster choose, which is atomic. It does so only for a network without any subnet.
    if (typed.length === 0 && open.length === 1 && open.every(isDefault)) return spec
    const free = await Promise.all(
      open.map(async ({ subnet, prefix }) => ({
        subnet: isKept(subnet) ? subnet : await this.freeSubnets.choose(familyOf(subnet), prefix),
      })),
    )
    return { ...spec, subnets: [...typed, ...free] }
  }
}

/** Throws the error of a network's creation again. If no server answers, the error says why this network needs one. */
export function explainOutage(error: unknown): never {
  const { code, message } = asOvlError(error)
  if (!["no_server", "no_leader", "leader_lost", "leader_unreachable"].includes(code)) throw error
  throw new OvlError(code, `${message}; a new network needs a server, as does one that was removed before the outage`, {
    hint: "start a server; unlike `docker compose down`, `docker compose stop` keeps a project's networks",
  })
}

function ipamRefused(): OvlError {
  return new OvlError("container_option_unsupported", "--ipam-driver: the driver assigns no addresses", {
    hint: "use --ipam-driver ovl",
  })
}

function auxAddressesRefused(): OvlError {
  return new OvlError("container_option_unsupported", "--aux-address: not supported", {
    hint: "keep addresses free with --ip-range",
  })
}
