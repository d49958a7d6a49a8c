/** Records which container an endpoint belongs to. Driver calls do not say that; Docker's API does after Join. */
import { asOvlError, messageOf } from "../../../base/errors.ts"
import { withNames } from "../../../cluster/endpoints/rename.ts"
import { type ContainerIdentity, isSecondCopy, isWithoutNames } from "../../../model/endpoints/container-identity.ts"
import type { EndpointOwner, LabelsAndHealth } from "../../../model/endpoints/endpoint.ts"
import { COMPOSE_HOOK_LABEL } from "../../../model/labels.ts"
import { NAME_PATTERN } from "../../../model/name-rule.ts"
import { serviceAlias } from "../compose-aliases.ts"
import { type DockerContainer, withEndpointId } from "../docker-api.ts"
import { boundEndpoint, type PluginContext, PROGRAM } from "../host.ts"
import { aliasesOn, type LocalContainers, linksToShare } from "../names/local-containers.ts"
import type { DockerHolders } from "../names/docker-holders.ts"
import type { SandboxPaths } from "../sandbox-paths.ts"
import type { Binding } from "../saved-state.ts"
import type { AddressLeases } from "./address-leases.ts"
import type { CopiedMacs } from "./copied-macs.ts"

const SHORT_ID_CHARS = 12

interface ContainerNames {
  name: string
  aliases: string[]
  /** The result of inspecting the container. It is absent until the container has started. */
  container?: DockerContainer
  owner?: EndpointOwner
  identity?: ContainerIdentity | undefined
}

export class ContainerRecords {
  readonly #c: PluginContext
  readonly #leases: AddressLeases
  readonly #macs: CopiedMacs
  readonly #containers: LocalContainers
  readonly #sandboxes: SandboxPaths
  readonly #holders: DockerHolders
  /** Ids of Docker's endpoints that are being recorded. */
  readonly #running = new Set<string>()

  constructor(
    context: PluginContext,
    leases: AddressLeases,
    macs: CopiedMacs,
    { containers, holders }: { containers: LocalContainers; holders: DockerHolders },
    sandboxes: SandboxPaths,
  ) {
    this.#sandboxes = sandboxes
    this.#holders = holders
    this.#c = context
    this.#leases = leases
    this.#macs = macs
    this.#containers = containers
  }

  get areCurrent(): boolean {
    return this.#c.state.bindings.keys().every((dockerEndpoint) => this.isCurrent(dockerEndpoint))
  }

  /** False if the container's aliases, labels or health are known to differ from its record. */
  isCurrent(dockerEndpoint: string): boolean {
    const endpoint = boundEndpoint(this.#c, dockerEndpoint)
    const container = this.#containers.containerOf(dockerEndpoint)
    const wanted = container && namesOf(container, dockerEndpoint)
    if (!endpoint || !wanted) return true
    const identity = this.#holders.identify(container, endpoint)
    if (isSecondCopy({ identity }) && endpoint.workload === wanted.name) return false
    const { names } = this.#fit(endpoint.id, endpoint.workload, { ...wanted, identity })
    return withNames(endpoint, names) === endpoint
  }

  /** Updates the endpoint records whose container now has other aliases, labels or health. Never rejects. */
  catchUp(): Promise<unknown> {
    const outdated = [...this.#c.state.bindings.keys()].filter((each) => !this.isCurrent(each))
    return Promise.all(outdated.map((each) => this.record(each, this.#containers.containerOf(each)!.Name)))
  }

  /**
   * Stores a container's names, id and namespace in its endpoint's record. Never throws: the next comparison with
   * Docker's state finds what is missing.
   */
  async record(dockerEndpoint: string, containerName: string | null): Promise<void> {
    const binding = this.#c.state.bindings.get(dockerEndpoint)
    if (!binding || this.#running.has(dockerEndpoint)) return
    this.#running.add(dockerEndpoint)
    try {
      const name = containerName ?? (await this.#recordName(dockerEndpoint, binding))
      if (name !== null) await this.#recordStarted(dockerEndpoint, binding, name)
    } catch (error) {
      this.#c.log.debug("container not recorded yet, will retry", { why: messageOf(error) })
    } finally {
      this.#running.delete(dockerEndpoint)
    }
  }

  /**
   * Records the container's name from Docker's network, which shows it while the container is still starting. Other
   * hosts can then resolve the name by the time the container runs.
   */
  async #recordName(dockerEndpoint: string, binding: Binding): Promise<string | null> {
    const { Containers } = await this.#c.api.network(binding.dockerNetwork)
    const found = withEndpointId(Containers, dockerEndpoint)
    const networkId = this.#c.state.networks.get(binding.dockerNetwork) ?? ""
    if (found && !this.#c.nameHolders.isContested(found.Name, networkId))
      await this.#rename(binding, { name: found.Name, aliases: [] })
    return found?.Name ?? null
  }

  /**
   * Records the namespace, owner and names once the container has started; the inspection blocks until then. Repairing
   * the interface any earlier would fail the start.
   */
  async #recordStarted(dockerEndpoint: string, binding: Binding, name: string): Promise<void> {
    const { api, node, endpoints, containerLabels } = this.#c
    const before = node.clusterState.endpoints.get(binding.id)
    const container = await api.container(name)
    if (before) this.#leases.record(before, container, binding.copiedMac)
    const names = namesOf(container, dockerEndpoint)
    if (!names || binding.sandbox === null) return
    if (container.State.Running) this.#sandboxes.running(container)
    this.#macs.replace(binding)
    await endpoints.recordPlacement(binding.id, binding.sandbox)
    await containerLabels.origins.learn(api, container)
    const endpoint = node.clusterState.endpoints.get(binding.id)
    if (!endpoint) return
    const owner = { program: PROGRAM, id: container.Id, ifname: endpoint.ifname }
    const identity = this.#holders.identify(container, endpoint)
    const { networkId } = endpoint
    const ofService = serviceAlias(this.#c, container, networkId, names.aliases)
    this.#holders.claim(container, { networkId, names: [names.name, ...names.aliases, ...ofService] })
    await this.#rename(binding, { ...names, owner, identity })
  }

  /**
   * Names the endpoint after its container. Workload names are unique in the cluster, so if the container's name is
   * taken, it becomes an alias of the workload `<name>.<node>`. The container keeps that workload name when it
   * restarts, because the other container may only be stopped.
   */
  async #rename(binding: Binding, wanted: ContainerNames): Promise<void> {
    const { name, owner } = wanted
    const { node, endpoints, former } = this.#c
    const isValid = (each: string) => NAME_PATTERN.test(each)
    const byId = owner ? [`${PROGRAM}-${owner.id.slice(0, SHORT_ID_CHARS)}`] : []
    const qualified = `${name}.${node.name}`
    const entries = () => this.#leases.entries().filter((each) => each.name === name)
    const plain = isSecondCopy(wanted) || entries().some(({ workload }) => workload === qualified) ? [] : [name]
    for (const workload of [...plain, qualified, ...byId].filter(isValid)) {
      if (this.#isTaken(workload, binding)) continue
      const { names, recorded } = this.#fit(binding.id, workload, wanted)
      try {
        await endpoints.rename(owner ? { ...names, owner } : names)
        if (owner && workload === qualified) for (const entry of entries()) former.update(entry, { workload })
        return recorded(binding.id)
      } catch (error) {
        if (asOvlError(error).code !== "name_taken") throw error
      }
    }
  }

  #fit(id: string, workload: string, { name, aliases, container, identity }: ContainerNames) {
    const { containerAliases, containerLabels, node } = this.#c
    const endpoint = node.clusterState.endpoints.get(id)
    const ofService = container && endpoint ? serviceAlias(this.#c, container, endpoint.networkId, aliases) : []
    const all = [name, ...aliases, ...ofService.filter((each) => !aliases.includes(each))]
    // Without these names in its record, a second copy is also absent from services, rules and nodes of version 0.6.0.
    const isWithheld = isWithoutNames(identity)
    const isId = (each: string) => each === container?.Id.slice(0, SHORT_ID_CHARS)
    // Compose gives the container of a hook the aliases of its service, whose clients it must not get.
    const isHook = identity?.isOneOff && container?.Config?.Labels?.[COMPOSE_HOOK_LABEL] !== undefined
    const given = all.filter((each) => isId(each) || (!isWithheld && (!isHook || each === name)))
    const { fields, recorded } = containerAliases.fit(given.filter((each) => each !== workload))
    const labelsAndHealth: LabelsAndHealth = container && endpoint ? containerLabels.fit(endpoint, container) : {}
    if (isWithheld) delete labelsAndHealth.proxy
    const links = container && identity?.service ? linksToShare(container) : []
    const stored = identity &&
      this.#c.nameHolders.storesIdentities && { identity: { ...identity, ...(links.length > 0 && { links }) } }
    return { names: { id, workload, ...fields, ...labelsAndHealth, ...stored }, recorded }
  }

  /**
   * Whether another container has the workload name. The cluster would merge two workloads of one node with the same
   * name.
   */
  #isTaken(workload: string, { id: own, sandbox }: Binding): boolean {
    const { node, state } = this.#c
    const isOwn = (id: string) => state.bindings.values().some((each) => each.id === id && each.sandbox === sandbox)
    const tenant = node.clusterState.endpoints.get(own)?.tenant
    return [...node.clusterState.endpointsOfWorkload(workload, tenant)].some(({ id }) => !isOwn(id))
  }
}

/**
 * Returns the container's name and its aliases on the endpoint's network, or null if it does not have this endpoint.
 */
function namesOf(container: DockerContainer, dockerEndpoint: string): ContainerNames | null {
  const { Name, NetworkSettings } = container
  const attachment = withEndpointId(NetworkSettings.Networks, dockerEndpoint)
  return attachment ? { name: Name, aliases: aliasesOn(attachment, container), container } : null
}
