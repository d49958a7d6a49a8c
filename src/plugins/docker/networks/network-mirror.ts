import { asOvlError, messageOf, nullIfNotFound, OvlError } from "../../../base/errors.ts"
import { systemClock } from "../../../linux/runtime/system-clock.ts"
import { subnetTexts } from "../../../model/addresses/network-subnets.ts"
import { COMPOSE_NETWORK_LABEL } from "../../../model/labels.ts"
import { hasGateway, type NetworkRecord } from "../../../model/networks/network.ts"
import { specOfOptions } from "../../containers/network-options.ts"
import {
  DRIVER,
  type DockerApi,
  type DockerNetwork,
  isOfOtherDriver,
  type ListedContainer,
  NAME_HOLDER_LABEL,
} from "../docker-api.ts"
import { mirroredNetwork, type PluginContext } from "../host.ts"
import type { PoolRequest } from "./free-subnets.ts"
import { explainOutage, NetworkAdoption, type NewNetwork } from "./network-adoption.ts"
import {
  creationOf,
  ipv6OnlyRefusal,
  isCreatedByDocker,
  isUnspecified,
  NETWORK_OPTION,
  recreationOf,
  requireGateway,
} from "./network-spec.ts"
import { disconnectAll, removeNameHolders } from "./network-removal.ts"
import { RecentRemovals } from "./recent-removals.ts"
import { RefusedCreations } from "./refused-creations.ts"
import { KeyedQueue } from "../../../base/keyed-queue.ts"
import { nameInDocker } from "../../../model/networks/long-names.ts"
import { tenantInName } from "../../containers/runtime-names.ts"
import { listOf } from "../../../base/name-list.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

/**
 * How long the id that `docker network create` printed stays valid after ovl has replaced the network. A network with
 * that id as its name keeps it valid for this long, and while a container refers to it. Docker has no other way to keep
 * an id, or to hide a network.
 */
const PRINTED_ID_KEPT_MS = 15_000
const PRINTED_ID = /^[0-9a-f]{64}$/
/** How long a network that Docker is creating is waited for, and the pause between two requests. */
const SHOWN_TIMEOUT_MS = 2_000
const SHOWN_PAUSE_MS = 2
/** A new network without containers counts as unused after this time, within which its first container is expected. */
const UNUSED_AFTER_MS = 15_000

export class NetworkMirror {
  readonly adoption: NetworkAdoption
  readonly refused = new RefusedCreations(systemClock)
  /** The ids of the cluster's networks whose name another driver's network had at the last `compare`. */
  namesakes: readonly string[] = []
  readonly #c: PluginContext
  /** Orders changes by network name. Docker before 25 accepts two concurrent creations of one name. */
  readonly #turns = new KeyedQueue()
  /** Docker networks that this class is removing, by id, with what to call when their names are free. */
  readonly #removing = new Map<string, () => void>()
  readonly #recent = new RecentRemovals()
  /** Whether the last `compare` has put off creating a network that a user had just removed, or removing one. */
  #hasDeferred = false
  /** The cluster's networks that this class is creating in Docker. */
  readonly #creating: NetworkRecord[] = []
  /** The running adoptions, each of which gives a network that a user created in Docker its network in the cluster. */
  readonly #adopting = new Set<Promise<void>>()
  /** When each id that `docker network create` printed stops being kept valid, on the monotonic clock. */
  readonly #printed = new Map<string, number>()
  /** The networks that Docker cannot use and that have been logged as such. */
  readonly #leftOut = new WeakSet<NetworkRecord>()
  /** Why the last `compare` could not make a Docker network match the cluster's, by the network's name. */
  #failures = new Map<string, OvlError>()

  constructor(context: PluginContext) {
    this.#c = context
    this.adoption = new NetworkAdoption(context)
  }

  /** False while Docker's networks need further work, so that `compare` must run again soon. */
  get isSettled(): boolean {
    const isRetried = this.#failures.values().some(({ kind }) => kind === "unavailable")
    return this.adoption.deferred.due().length === 0 && this.#printed.size === 0 && !this.#hasDeferred && !isRetried
  }

  problems(): Problem[] {
    const differences = [...this.#failures].map(([name, failure]) => {
      const message = `network ${name} differs between Docker and ovl: ${failure.message}`
      const hint = failure.hint || "compare `docker network ls` with `ovl network ls`; ovl tries again by itself"
      const { clusterState } = this.#c.node
      const tenant = clusterState.findNetwork(name)?.tenant ?? tenantInName(clusterState, name)
      return newProblem("docker_network_differs", { message, hint, tenant })
    })
    return [...differences, ...this.adoption.deferred.problems()]
  }

  /**
   * Returns the id of the cluster's network for a Docker network. Errors: docker_network_unknown, and the errors of a
   * network's creation.
   */
  async networkIdOf(dockerId: string): Promise<string> {
    const { api, node, state } = this.#c
    const id = state.networks.get(dockerId) ?? (await this.adoption.networkOf(await shown(api, dockerId))).id
    const record = node.clusterState.networks.get(id)
    // Refuse until the network is replaced: Docker's own IPAM would take the address from a subnet that it chose
    // itself.
    const hasOwnIpam = !state.pools.values().some((each) => each === dockerId)
    if (record && hasOwnIpam && !hasSubnets(record, this.adoption.chosenFor(dockerId)))
      throw beingReplaced(nameInDocker(record))
    this.adoption.deferred.delete(id)
    return id
  }

  /** The id of the cluster's network for an address pool. Errors: those of `networkIdOf`. */
  async networkIdOfPool(reference: string, subnet: string): Promise<string> {
    const { node, state } = this.#c
    const find = () => (reference === "" ? state.pools.get(subnet) : node.clusterState.findNetwork(reference)?.id)
    if (find() === undefined) await this.adoptionsDone()
    if (find() === undefined && reference !== "") await node.catchUp()
    const id = find()
    if (id === undefined) throw networkUnknown(reference || subnet)
    if (reference !== "") requireGateway(node.clusterState.get("networks", id), `network ${reference}`)
    return reference === "" ? this.networkIdOf(id) : id
  }

  /** The subnet for Docker's RequestPool. Errors: those of `FreeSubnets.offer`. */
  async offerPool(request: PoolRequest): Promise<string> {
    const { node, state, contact } = this.#c
    const { deferred, freeSubnets, reserved } = this.adoption
    const find = (reference: string) => node.clusterState.findNetwork(reference) ?? []
    if (deferred.networks.length > 0 && !request.network) await this.adoptionsDone()
    // The request has no name, so one network of a project may have been given another's subnet, and has left its own.
    const swapped = deferred.networks.length > 0 ? [...state.pools.values()].map((id) => state.networks.get(id)) : []
    const removedHere = [...this.#recent.names.flatMap(find), ...deferred.networks]
    const likely = [...removedHere, ...swapped.flatMap((id) => (id ? find(id) : []))].flatMap(({ subnets }) =>
      subnetTexts(subnets),
    )
    const unused = likely.filter((subnet) => !state.pools.has(subnet))
    // A network that waits for a server may have taken the subnet of one that is still in the cluster.
    const choosesHere = contact.isLost && deferred.networks.length > 0
    // In place of a reserved subnet, Docker gets another one until its network is replaced.
    const isReserved = request.family === 4 && request.network && reserved.hasAny(subnetTexts(request.network.subnets))
    const asked = isReserved ? { ...request, network: undefined } : request
    return freeSubnets.offer(asked, unused, choosesHere ? [...state.pools.keys()] : undefined).catch(explainOutage)
  }

  /**
   * Validates a network that a user creates in Docker, and starts to adopt it into the cluster. Call while Docker
   * creates it. Throws the errors of `NetworkAdoption.check`.
   */
  async created(network: NewNetwork): Promise<void> {
    const [pool] = network.pools
    const hasPool = ({ subnets }: NetworkRecord) => subnets.some(({ subnet }) => subnet === pool?.subnet)
    if (!pool?.isOfDocker && this.#creating.some(hasPool)) return
    await this.adoption.check(network)
    // This request compiles the response schema now, so that its first use does not delay replacing the new network
    // with one that has ovl's IPAM.
    await this.#c.api.network("none").catch(() => {})
    // Wait until earlier new networks have been replaced with ones that have ovl's IPAM. Compose starts containers once
    // all its networks are created, and this way only the last replacement races with that.
    const end = performance.now() + SHOWN_TIMEOUT_MS
    while (pool?.isOfDocker && this.#adopting.size > 0 && performance.now() < end) await this.adoptionsDone()
    const adopted = this.#adoptWhenShown(network.dockerId).then(() => void this.#adopting.delete(adopted))
    this.#adopting.add(adopted)
  }

  /**
   * Waits until the networks that users have created in Docker are adopted into the cluster, but only for a limited
   * time: Docker holds a network's lock during a driver call, and replacing the network may need that lock.
   */
  async adoptionsDone(): Promise<void> {
    if (this.#adopting.size > 0) await Promise.race([Promise.all(this.#adopting), Bun.sleep(SHOWN_TIMEOUT_MS)])
  }

  /**
   * Polls for the new network and adopts it. Docker's event would come too late for the user's next command. Never
   * throws.
   */
  async #adoptWhenShown(dockerId: string): Promise<void> {
    const end = performance.now() + SHOWN_TIMEOUT_MS
    try {
      while (performance.now() < end) {
        await Bun.sleep(SHOWN_PAUSE_MS)
        const network = await this.#c.api.network(dockerId).catch(nullIfNotFound)
        if (!network) continue
        this.#recent.created(network.Id, network.Name)
        if (this.#isManaged(network)) await this.adoption.networkOf(network)
        else await this.#turns.run(network.Name, () => this.#replace(network))
        return
      }
    } catch (error) {
      this.#c.log.warn("cannot adopt a new network of Docker", { why: messageOf(error) })
    }
  }

  /**
   * Handles the removal of a network while Docker carries it out. If the network was created through Docker and is
   * unused, it is removed from the cluster too. Otherwise it is back in Docker when the call returns, so that a
   * creation with other settings fails. Without a leader, the removal from the cluster is deferred. Never throws.
   */
  async removed(dockerId: string): Promise<void> {
    const { state, api } = this.#c
    // Wait for the adoption first, because a network can be removed before the answer to its creation has arrived.
    if (!this.#removing.has(dockerId) && !state.networks.has(dockerId)) await this.adoptionsDone()
    const network = mirroredNetwork(this.#c, dockerId)
    state.forgetNetwork(dockerId)
    this.adoption.reserved.removed(dockerId)
    this.#removing.get(dockerId)?.()
    if (this.#removing.has(dockerId)) return
    this.#recent.removed(dockerId)
    if (!network) return
    if (isCreatedByDocker(network)) await this.#removeFromCluster(network)
    // Recreate the network only if Docker's API is up: Docker also removes networks while it starts, before it serves
    // the API. A failure is ignored here, because the next comparison reports it.
    if (api.hasEventStream)
      await this.#turns.run(nameInDocker(network), () => this.#createIfMissing(network.id)).catch(() => {})
  }

  /**
   * Handles the removal of another driver's network. If the cluster has a network of Compose with that name, Compose is
   * probably moving this host's part of the project to ovl, and will create the network itself.
   */
  otherRemoved(name: string): void {
    if (this.#c.node.clusterState.findNetwork(name)?.labels[COMPOSE_NETWORK_LABEL] !== undefined) this.#recent.add(name)
  }

  async #removeFromCluster(network: NetworkRecord): Promise<void> {
    const { node, former, contact, log } = this.#c
    const { deferred } = this.adoption
    // A call without an answer might be carried out after the project has come up again.
    if (contact.isLost || !(await node.catchUp())) return deferred.add(network.id)
    deferred.delete(network.id)
    // This node's stopped Docker containers do not keep a network from being removed, as with Docker's bridges.
    const hasOthers = former.all.some(({ networkId, manager }) => networkId === network.id && manager === "podman")
    const prune = { exceptNode: hasOthers ? null : node.id }
    try {
      const author = { node: node.name, program: "docker" }
      const removal = node.cluster.removeNetwork({ id: network.id, force: false, prune, author })
      const applied = removal.then(({ revision }) => node.waitForRevision(revision))
      // Hold the name's queue, so that a comparison does not create the network again during the removal.
      void this.#turns.run(nameInDocker(network), () => applied).catch(() => {})
      await applied
    } catch (error) {
      if (asOvlError(error).kind === "unavailable") deferred.add(network.id)
      log.info("a network removed in Docker stays in the cluster", { network: network.name, why: messageOf(error) })
    }
  }

  /** Removes the networks whose removal has waited for a leader, unless a container was created on them meanwhile. */
  async #removeDeferred(networks: readonly DockerNetwork[], containers: readonly ListedContainer[]): Promise<void> {
    const { node, state } = this.#c
    const { deferred } = this.adoption
    for (const id of deferred.due()) {
      const network = node.clusterState.networks.get(id)
      const shown = networks.find(({ Id }) => state.networks.get(Id) === id)
      if (!network || (shown && containers.some((each) => refersTo(each, shown.Name)))) deferred.delete(id)
      else if (deferred.has(id)) await this.#removeFromCluster(network)
    }
  }

  /**
   * Creates, replaces and removes Docker's networks to match the cluster's, given its networks and containers. Never
   * throws.
   */
  async compare(networks: readonly DockerNetwork[], containers: readonly ListedContainer[]): Promise<void> {
    const { api, node, log } = this.#c
    const failures = new Map<string, OvlError>()
    const note = (name: string) => (error: unknown) => void failures.set(name, asOvlError(error))
    this.#recent.listed(networks)
    this.#hasDeferred = false
    for (const [id, end] of this.#printed) if (end < performance.now()) this.#printed.delete(id)
    await this.#removeDeferred(networks, containers)
    for (const network of networks) await this.#compareOne(network, containers).catch(note(network.Name))
    const names = new Set(networks.map(({ Name }) => Name))
    const wanted = new Map(node.clusterState.networks.values().map((each) => [nameInDocker(each), each.id]))
    await removeNameHolders(api, (name) => wanted.has(name)).catch((error) =>
      log.debug("cannot free the names of removed networks, will retry", { why: messageOf(error) }),
    )
    const namesakes: string[] = []
    for (const [name, id] of wanted) {
      if (names.has(name)) continue
      const outcome = await this.#turns.run(name, () => this.#createIfMissing(id)).catch(note(name))
      if (outcome === "name taken") namesakes.push(id)
    }
    this.adoption.reserved.update()
    if (!Bun.deepEquals(namesakes, this.namesakes)) this.#c.onNamesakes()
    this.namesakes = namesakes
    for (const [network, { message }] of failures)
      if (this.#failures.get(network)?.message !== message)
        log.warn("network differs between Docker and ovl", { network, why: message })
    this.#failures = failures
  }

  async #compareOne(network: DockerNetwork, containers: readonly ListedContainer[]): Promise<void> {
    const { Id, Name } = network
    const isPrinted = PRINTED_ID.test(Name) && network.IPAM.Options?.[NETWORK_OPTION] !== undefined
    if (isPrinted && !this.#printed.has(Name) && !containers.some((each) => refersTo(each, Name)))
      return this.#remove(Id)
    try {
      const record = await this.adoption.networkOf(network)
      if (!this.#isManaged(network) || this.#isDueForSubnets(network, record, containers))
        await this.#turns.run(Name, () => this.#replace(network))
    } catch (error) {
      if (asOvlError(error).code !== "network_not_found") throw error
      if (this.#c.state.removed.has(Id)) return
      // Disconnect the containers first: after `ovl network rm --force`, Docker still counts them as connected.
      const connected = Object.entries(network.Containers ?? {})
      const held = connected.filter(([id, { EndpointID }]) => this.#hadClosedEgress(id, EndpointID))
      const Containers = Object.fromEntries(connected.filter((each) => !held.includes(each)))
      await disconnectAll(this.#c.api, { ...network, Containers })
      const names = held.map(([, container]) => container.Name)
      // No event of a container's stop starts a comparison, and a new network may be waiting for the name.
      this.#hasDeferred ||= names.length > 0
      if (names.length > 0) throw keptForClosed(Name, names)
      await this.#remove(Id)
    }
  }

  /** Such a container stays connected in Docker, so that its next start fails instead of opening its egress. */
  #hadClosedEgress(containerId: string, dockerEndpoint: string): boolean {
    const bound = this.#c.state.bindings.get(dockerEndpoint)?.id
    return this.#c.lostAttachments.closedEndpoints().some(({ id, owner }) => id === bound || owner?.id === containerId)
  }

  /**
   * Whether to replace the network now because Docker shows other subnets than the cluster's network has. That happens
   * because RequestPool does not name its network. Containers get the cluster's addresses all the same, so the
   * replacement waits until it disturbs no container.
   */
  #isDueForSubnets(network: DockerNetwork, record: NetworkRecord, containers: readonly ListedContainer[]): boolean {
    if (hasSubnets(record, this.adoption.chosenFor(network.Id))) return false
    if (containers.some((each) => refersTo(each, network.Name))) throw otherSubnets(record)
    return Date.now() - Date.parse(network.Created ?? "") > UNUSED_AFTER_MS
  }

  /** True if the cluster assigns the network's addresses. Without NETWORK_OPTION, a subnet identifies one network. */
  #isManaged({ Id, IPAM }: DockerNetwork): boolean {
    if (IPAM.Driver !== DRIVER) return false
    const isNamed = IPAM.Options?.[NETWORK_OPTION] !== undefined
    const { pools } = this.#c.state
    const shown = (IPAM.Config ?? []).flatMap(({ Subnet }) => (Subnet && !isUnspecified(Subnet) ? Subnet : []))
    const subnets = [...(isNamed ? [] : shown), ...this.adoption.chosenFor(Id)]
    for (const subnet of subnets.filter((each) => !pools.has(each))) {
      pools.set(subnet, Id)
      this.#c.state.changed()
    }
    return isNamed || subnets.every((subnet) => pools.get(subnet) === Id)
  }

  /**
   * Recreates the Docker network with ovl's IPAM. The steps overlap, since user commands fail until the network exists
   * again.
   */
  async #replace(network: DockerNetwork): Promise<void> {
    const { Id, Name, Labels, Containers } = network
    const { api, state } = this.#c
    if (state.removed.has(Id)) return
    if (Object.keys(Containers ?? {}).length > 0) throw stillUnmanaged(Name)
    this.adoption.checkShown(network)
    // If the network is secure, closed, in the cluster or a tenant's, the cluster must accept it before Docker's is
    // removed. If the cluster refuses, Docker's network stays: the name must not pass to a network with other settings,
    // and the user learns of a tenant's quota only by the refusal of a container. Without a leader, a new network
    // waits as it is.
    const { clusterState } = this.#c.node
    const { secure, closed, closedEgress } = specOfOptions(network.Options ?? {})
    const isKnown = clusterState.findNetwork(Name) || tenantInName(clusterState, Name)
    if (secure || closed || closedEgress || isKnown || this.#c.contact.isLost) await this.adoption.networkOf(network)
    const recreation = recreationOf(network, this.adoption.chosenFor(Id))
    const nameIsFree = Promise.withResolvers<void>()
    const removed = this.#remove(Id, nameIsFree.resolve)
    const adopted = this.adoption.networkOf(network).catch(async (error) => {
      // After a conflict, as when another host was faster, the user's network is put back, so that its containers are
      // refused with the reason.
      if (asOvlError(error).code === "docker_network_conflict") await removed.then(() => api.createNetwork(recreation))
      throw error
    })
    const [record] = await Promise.all([adopted, Promise.race([nameIsFree.promise, removed])])
    // The network keeps the labels of this host's Compose, which compares them, and whose labels differ between
    // versions.
    const steps = [removed, this.#create({ ...record, labels: { ...record.labels, ...Labels } }, Name)]
    if (Labels?.[COMPOSE_NETWORK_LABEL] === undefined) {
      this.#printed.set(Id, performance.now() + PRINTED_ID_KEPT_MS)
      // This second network is named after the id that `docker network create` printed, to keep that id valid. It has
      // no labels, so that filters find only the real network.
      steps.push(this.#create({ ...record, labels: {} }, Id))
    }
    await Promise.all(steps)
  }

  async #createIfMissing(networkId: string): Promise<"name taken" | undefined> {
    const record = this.#c.node.clusterState.networks.get(networkId)
    if (!record || this.adoption.deferred.isExpectedToEnd(networkId)) return
    if (!hasGateway(record)) this.#logLeftOut(record)
    const name = nameInDocker(record)
    // The name is compared, because Docker also finds a network by the beginning of its id.
    const found = await this.#c.api.network(name).catch(() => null)
    const present = found?.Name === name ? found : null
    if (present?.Driver === DRIVER) return
    if (present && isOfOtherDriver(present)) return hasGateway(record) ? "name taken" : undefined
    if (record.labels[COMPOSE_NETWORK_LABEL] !== undefined && this.#recent.names.includes(name))
      this.#hasDeferred = true
    else await this.refused.attempt(record, () => this.#createOrHold(record, present))
  }

  /**
   * Creates the network in Docker, or holds its name if Docker cannot use it. The driver does not learn the name of a
   * new network in time to refuse it, but Docker refuses a name that it has.
   */
  async #createOrHold(record: NetworkRecord, holder: DockerNetwork | null): Promise<void> {
    const { api } = this.#c
    const name = nameInDocker(record)
    const hold = async () => {
      if (!holder) await api.createPlaceholderNetwork(name, { [NAME_HOLDER_LABEL]: "true" })
    }
    if (!hasGateway(record)) return hold()
    const refusal = creationOf(record).EnableIPv4 ? null : ipv6OnlyRefusal((await api.version()).Version)
    if (refusal) return hold().then(() => Promise.reject(refusal))
    if (holder) await api.removeNetwork(holder.Id).catch(nullIfNotFound)
    await this.#create(record, name)
  }

  #logLeftOut(record: NetworkRecord): void {
    if (this.#leftOut.has(record)) return
    this.#leftOut.add(record)
    const hint = "connect containers with `ovl attach --network NETWORK --container NAME`"
    this.#c.log.info("a network without a gateway is not created in Docker", { network: nameInDocker(record), hint })
  }

  async #create(record: NetworkRecord, Name: string): Promise<void> {
    const { api, state } = this.#c
    this.#creating.push(record)
    try {
      const dockerId = await api.createNetwork({ ...creationOf(record), Name })
      state.setNetwork(dockerId, record.id)
      this.#recent.created(dockerId, Name)
    } finally {
      this.#creating.splice(this.#creating.indexOf(record), 1)
    }
  }

  async #remove(dockerId: string, onNameFree = () => {}): Promise<void> {
    this.#removing.set(dockerId, onNameFree)
    this.#recent.forget(dockerId)
    try {
      await this.#c.api.removeNetwork(dockerId).catch(nullIfNotFound)
    } finally {
      this.#removing.delete(dockerId)
    }
  }
}

/** Inspects a network in Docker. Errors: docker_network_unknown. */
function shown(api: DockerApi, dockerId: string): Promise<DockerNetwork> {
  return api.network(dockerId).catch(() => Promise.reject(networkUnknown(dockerId)))
}

function hasSubnets({ subnets }: NetworkRecord, wanted: readonly string[]): boolean {
  return wanted.every((each) => subnets.some(({ subnet }) => subnet === each))
}

function refersTo({ NetworkSettings }: ListedContainer, network: string): boolean {
  return Object.entries(NetworkSettings.Networks).some(([name, { NetworkID }]) => [name, NetworkID].includes(network))
}

function stillUnmanaged(name: string): OvlError {
  return new OvlError("docker_network_unknown", `a container joined ${name} before ovl managed its addresses`, {
    hint: "other containers of this host may be refused an address; stop those on the network once for 5 s",
  })
}

function keptForClosed(network: string, containers: readonly string[]): OvlError {
  return new OvlError("docker_network_conflict", `it was removed, but had closed the egress of ${listOf(containers)}`, {
    hint: `stop these containers; \`docker network disconnect ${network} NAME\` gives one the egress of its other networks`,
  })
}

function otherSubnets({ subnets }: NetworkRecord): OvlError {
  const real = subnetTexts(subnets).join(" and ")
  return new OvlError("docker_network_conflict", `Docker shows another subnet than its containers have (${real})`, {
    hint: "traffic is not affected; ovl corrects it when this host has no container on the network",
  })
}

function beingReplaced(name: string): OvlError {
  return new OvlError("docker_network_unknown", `the new network ${name} is being replaced`, {
    hint: "start the container again; a network with --ipam-driver ovl is ready at once",
  })
}

function networkUnknown(id: string): OvlError {
  return new OvlError("docker_network_unknown", `network ${id.slice(0, 12)} of Docker: not known to ovl yet`, {
    hint: "try again in a second; `docker network ls` and `ovl network ls` list the networks",
  })
}
