/**
 * The endpoints of containers. Docker requests an address, creates its endpoint and joins it to a container; at the end
 * it calls Leave, deletes the endpoint and releases the address. After a crash any of these calls may be missing.
 */
import type { PlacedEndpoint } from "../../../agent/endpoints/endpoint-creator.ts"
import { tenantDiffers } from "../../../agent/endpoints/target-namespace.ts"
import { asOvlError, messageOf, nullIfNotFound } from "../../../base/errors.ts"
import { isNamespace } from "../../../linux/namespaces.ts"
import { bareIp, canonicalIp, type Family } from "../../../model/addresses/ip.ts"
import { isOfDockerDriver } from "../../../model/endpoints/endpoint-kind.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import { addressesOf, type EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { type DockerContainer, type DockerNetwork, withEndpointId } from "../docker-api.ts"
import { boundEndpoint, GWBRIDGE, mirroredNetwork, type PluginContext, PROGRAM } from "../host.ts"
import { ContainerResolvers } from "../names/container-resolvers.ts"
import { interrupted } from "../plugin-socket.ts"
import { removeEndedLinks, SandboxPaths } from "../sandbox-paths.ts"
import type { Binding } from "../saved-state.ts"
import { AddressLeases, type Requester } from "./address-leases.ts"
import { ContainerRecords } from "./container-records.ts"
import { CopiedMacs } from "./copied-macs.ts"
import { MacAnnouncements } from "./mac-announcements.ts"
import { assert } from "../../../base/assert.ts"
import { enforcesRules } from "../../../model/networks/closed-to.ts"

/** An endpoint that Docker does not show for this long is freed. Docker shows a new endpoint after CreateEndpoint. */
const ORPHAN_AFTER_MS = 4_000
/** How long the creation of an endpoint is retried. It leaves time for a last try within the limit of Docker's call. */
const CREATE_RETRIED_MS = 6_000
const CREATE_PAUSE_MS = 200

export interface AddressRequest extends Requester {
  family: Family
}

export interface EndpointRequest {
  networkId: string
  dockerNetwork: string
  dockerEndpoint: string
  /** The endpoint's addresses, IPv4 first. */
  addresses: string[]
  mac: string | null
}

export class ContainerEndpoints {
  readonly macs: CopiedMacs
  readonly leases: AddressLeases
  readonly resolvers: ContainerResolvers
  readonly records: ContainerRecords
  readonly sandboxes: SandboxPaths
  readonly #c: PluginContext
  readonly #announcements: MacAnnouncements
  /** Ids of dual-stack endpoints whose IPv6 address Docker requests next, by network. */
  readonly #awaitingIpv6 = new Map<string, string>()
  /** Since when Docker has not shown an endpoint, by id, on the monotonic clock. */
  #missingSince = new Map<string, number>()
  /** Ids of the endpoints that existed when the daemon started. */
  #inherited = new Set<string>()

  constructor(context: PluginContext) {
    this.#c = context
    this.macs = new CopiedMacs(context)
    this.leases = new AddressLeases(context, this.macs)
    this.resolvers = new ContainerResolvers(context)
    this.sandboxes = new SandboxPaths(context.engineProcess)
    this.records = new ContainerRecords(context, this.leases, this.macs, this.resolvers, this.sandboxes)
    this.#announcements = new MacAnnouncements(context)
    this.#announceSandboxes()
    void context.usable.then(() => {
      this.#inherited = new Set(this.#own().map(({ id }) => id))
    })
  }

  /**
   * Creates the endpoint for an address that Docker requests, and returns the address. Throws the errors of
   * `createPlaced`.
   */
  async reserve(networkId: string, { address, family, container }: AddressRequest): Promise<string> {
    // An IPv6 request belongs to the preceding IPv4 request, because Docker creates a network's endpoints one at a
    // time.
    const first = this.#c.node.clusterState.endpoints.get(this.#awaitingIpv6.get(networkId) ?? "")
    this.#awaitingIpv6.delete(networkId)
    if (family === 6 && first?.ip6) return address ?? first.ip6
    await this.#freeVanished(networkId)
    const isFrom = (name: string) => this.leases.isRequestFrom(name, networkId, { address, container })
    const { id, ip, ip6 } = address
      ? await this.#create(networkId, {
          ip: address,
          takeOver: container ?? (await this.leases.nameOfRequest(address)),
          isFrom,
        })
      : await this.#createWithAnyAddress(networkId, container, isFrom)
    assert(ip, "Docker has no mirror of a network without a subnet")
    if (family === 4 && ip6) this.#awaitingIpv6.set(networkId, id)
    return family === 6 ? (ip6 ?? ip) : ip
  }

  async #createWithAnyAddress(
    networkId: string,
    container: string | null,
    isFrom: PlacedEndpoint["isFrom"],
  ): Promise<EndpointRecord> {
    const wanted = await this.leases.addressesForRequest(networkId, container)
    return this.#create(networkId, { ...wanted, isFrom }).catch((error) => {
      // The request may be another container's than the one whose MAC suggested the address. `bind` judges the MAC.
      if (wanted.ip === undefined || asOvlError(error).kind === "unavailable") throw error
      return this.#create(networkId, {})
    })
  }

  /**
   * Frees an address that got no endpoint in Docker, or whose DeleteEndpoint was lost. An unknown address, such as the
   * gateway's, is no error.
   */
  async release(networkId: string, address: string): Promise<void> {
    for (const [dockerEndpoint, { sandbox }] of this.#c.state.bindings) {
      const endpoint = sandbox === null ? boundEndpoint(this.#c, dockerEndpoint) : undefined
      if (endpoint?.networkId === networkId && hasAddress(endpoint, address)) await this.remove(dockerEndpoint)
    }
    await this.#detach(this.#unbound(networkId, [address]).filter(({ netns }) => netns === HOST_NAMESPACE))
  }

  /**
   * Binds Docker's endpoint to the reserved endpoint, which is recreated if it differs (`--mac-address`) or created if
   * it is missing (Docker's own IPAM). Errors: address_taken, mac_taken, and those of `createPlaced`.
   */
  async bind({ networkId, dockerNetwork, dockerEndpoint, addresses, mac }: EndpointRequest): Promise<EndpointRecord> {
    const { state } = this.#c
    const known = boundEndpoint(this.#c, dockerEndpoint)
    if (known) return known
    const reserved = this.#unbound(networkId, addresses).filter(({ netns }) => netns === HOST_NAMESPACE)
    const requested = mac?.toLowerCase()
    const chosen = requested && this.macs.isCopy(networkId, requested, reserved) ? undefined : requested
    const fits = (each: EndpointRecord) =>
      addresses.every((address) => hasAddress(each, address)) && (chosen === undefined || chosen === each.mac)
    let endpoint = reserved.find(fits)
    if (!endpoint) {
      await this.#detach(reserved)
      const [ip, ip6] = addresses.map(bareIp)
      // The requester of a reserved address has been checked.
      const isFrom = async (name: string) =>
        reserved.length > 0 || this.leases.isRequestFrom(name, networkId, { address: ip!, container: null })
      endpoint = await this.#create(networkId, { ip, ip6, mac: chosen, isFrom })
    }
    this.#missingSince.delete(endpoint.id)
    const { id, ifname } = endpoint
    const copiedMac = requested === endpoint.mac ? undefined : requested
    state.bindings.set(dockerEndpoint, { id, dockerNetwork, sandbox: null, ifname, copiedMac })
    state.changed()
    // The next daemon must replace the MAC if this one is killed first, and cannot learn the MAC from Docker's calls.
    if (copiedMac) state.changed(0)
    return endpoint
  }

  /** Restores a binding that the former daemon had not saved yet. Call before `join`. Never rejects. */
  async recoverBinding(dockerNetwork: string, dockerEndpoint: string): Promise<void> {
    const { api, state } = this.#c
    if (state.bindings.has(dockerEndpoint) || !api.hasEventStream) return
    const network = await api.network(dockerNetwork).catch(() => null)
    const shown = withEndpointId(network?.Containers, dockerEndpoint)
    if (shown) this.#rebind(dockerNetwork, dockerEndpoint, shown.IPv4Address || shown.IPv6Address)
  }

  /**
   * Records that the endpoint joins the container with the `SandboxKey` `key`, and returns the path of its
   * namespace. Errors: docker_call_interrupted, docker_netns_unreachable, tenant_differs, rules_refused.
   */
  join(dockerEndpoint: string, key: string): { endpoint: EndpointRecord; sandbox: string } {
    const endpoint = boundEndpoint(this.#c, dockerEndpoint)
    if (!endpoint) throw interrupted(`endpoint ${dockerEndpoint.slice(0, 12)} of Docker`)
    const network = this.#c.node.clusterState.networks.get(endpoint.networkId)
    const sandbox = this.sandboxes.joining(key, network?.closedEgress ?? false)
    this.#requireOneTenant(endpoint, sandbox)
    this.#setSandbox(dockerEndpoint, sandbox)
    this.#c.dataplane.containerPorts.requireClosed(this.inSandbox(sandbox))
    // The next daemon must find a closed container, even if this one is killed before the record has its namespace.
    if (network?.closedEgress) this.#c.state.changed(0)
    if (enforcesRules(network ?? {}) || network?.closedEgress) this.resolvers.joinedClosedNetwork(sandbox, endpoint.id)
    this.#announcements.joined(endpoint)
    void this.records.record(dockerEndpoint, null)
    return { endpoint, sandbox }
  }

  /**
   * Marks all bindings between Docker's endpoints and ovl's as made by an earlier Docker process. Call when Docker
   * loads the driver, which each of its processes does before its first Join.
   */
  engineStarted(): void {
    const { state, engineProcess } = this.#c
    engineProcess.forget()
    this.sandboxes.unreachable.clear("Docker")
    this.resolvers.outside.engineStarted()
    for (const binding of state.bindings.values()) binding.isOfEarlierEngine = true
    if (state.bindings.size > 0) state.changed()
  }

  /**
   * Refuses a container that has an endpoint of another tenant. Both Docker's bindings and the namespace are checked: a
   * starting container has no namespace yet, and a running container may have endpoints of `ovl attach`.
   */
  #requireOneTenant({ networkId, tenant }: EndpointRecord, sandbox: string): void {
    const network = this.#c.node.clusterState.get("networks", networkId)
    if (
      this.inSandbox(sandbox).some((each) => each.tenant !== tenant) ||
      this.#c.endpoints.hasOtherTenant(sandbox, network)
    )
      throw tenantDiffers("the container", network)
  }

  /**
   * Replaces copied MACs, and closes what a container has by now. Since Docker 28 that is all of it, before its command
   * starts.
   */
  starting(sandbox: string): void {
    for (const binding of this.#c.state.bindings.values()) if (binding.sandbox === sandbox) this.macs.replace(binding)
    this.#c.dataplane.containerPorts.refresh(sandbox)
    this.#c.dataplane.gatewayBridge.refresh(sandbox)
    this.resolvers.updateGuards()
  }

  /** Returns the ids of Docker's endpoints that have joined a container which is not known to run yet. */
  joining(): string[] {
    const joined = [...this.#c.state.bindings].filter(([, { sandbox }]) => sandbox !== null)
    return joined.flatMap(([id]) => (boundEndpoint(this.#c, id)?.netns === HOST_NAMESPACE ? id : []))
  }

  inSandbox(sandbox: string): EndpointRecord[] {
    const bindings = [...this.#c.state.bindings].filter(([, each]) => each.sandbox === sandbox)
    return bindings.flatMap(([dockerEndpoint]) => boundEndpoint(this.#c, dockerEndpoint) ?? [])
  }

  /** Handles Leave. Docker takes the interface out of the container next, so ovl must no longer repair it there. */
  async leave(dockerEndpoint: string): Promise<void> {
    const binding = this.#c.state.bindings.get(dockerEndpoint)
    const sandbox = binding?.sandbox
    this.#setSandbox(dockerEndpoint, null)
    if (binding) await this.#c.endpoints.recordReturn(binding.id, binding.ifname)
    if (sandbox) this.#c.dataplane.containerPorts.release(sandbox)
  }

  /** Removes the endpoint that belongs to Docker's endpoint. A repeated call does nothing. */
  async remove(dockerEndpoint: string): Promise<void> {
    const endpoint = boundEndpoint(this.#c, dockerEndpoint)
    this.#unbind(dockerEndpoint)
    if (!endpoint) return
    this.#announcements.removed(endpoint)
    await this.#detach([endpoint])
    void this.leases.ended(endpoint)
  }

  /**
   * Drops the bindings of endpoints that were removed without Docker. Otherwise their DNS listeners would keep the
   * containers' namespaces alive. A closed container keeps its bindings, and so stays closed, while `isInDocker` holds.
   */
  unbindRemoved(isInDocker = (_dockerEndpoint: string) => true): void {
    for (const [dockerEndpoint, binding] of this.#c.state.bindings) {
      if (boundEndpoint(this.#c, dockerEndpoint)) continue
      if (!isInDocker(dockerEndpoint) || !this.#staysClosed(binding)) this.#unbind(dockerEndpoint)
    }
  }

  /** Whether the container runs on after the loss of a network with closed egress, or on one without any endpoint. */
  #staysClosed({ id, dockerNetwork, sandbox }: Binding): boolean {
    const { lostAttachments } = this.#c
    if (sandbox === null || !isNamespace(sandbox)) return false
    if (lostAttachments.closedEndpoints().some((each) => each.id === id)) return true
    const network = mirroredNetwork(this.#c, dockerNetwork)
    return network?.closedEgress === true && this.inSandbox(sandbox).length === 0
  }

  /** False while an endpoint is being joined to a container, or may be an orphan. */
  get isSettled(): boolean {
    return this.#missingSince.size === 0 && this.#own().every(isRecorded) && this.records.areCurrent
  }

  /** Whether an endpoint of the former daemon is missing in Docker, and waits to be freed. */
  get hasInheritedOrphans(): boolean {
    const { presence } = this.#c.dataplane
    const isOrphan = ({ id }: EndpointRecord) => this.#inherited.has(id) && this.#missingSince.has(id)
    return this.#own().some((each) => isOrphan(each) && presence.hasNamespace(each))
  }

  /**
   * Adds missing facts about containers to their endpoints' records, and frees the endpoints that Docker no longer has.
   * `networks` are all of Docker's networks with their containers. `listedAt` is when that list was requested: a busy
   * engine may have added endpoints in the seconds since.
   */
  async compare(networks: readonly DockerNetwork[], listedAt: number): Promise<void> {
    const listed = networks.flatMap(({ Containers }) => Object.values(Containers ?? {}))
    this.unbindRemoved((id) => listed.some(({ EndpointID }) => EndpointID === id))
    removeEndedLinks(new Set(this.#c.state.bindings.values().map(({ sandbox }) => sandbox)))
    const shown = new Set<string>()
    for (const { Id, Containers } of networks)
      for (const { Name, EndpointID, IPv4Address, IPv6Address } of Object.values(Containers ?? {})) {
        const endpoint = boundEndpoint(this.#c, EndpointID) ?? this.#rebind(Id, EndpointID, IPv4Address || IPv6Address)
        if (!endpoint) continue
        shown.add(endpoint.id)
        if (this.#isComplete(EndpointID, endpoint, Name)) continue
        this.#complete(EndpointID, Name).catch((error) =>
          this.#c.log.debug("container not recorded yet, will retry", { why: messageOf(error) }),
        )
      }
    const now = performance.now()
    const missing = this.#own().filter(({ id }) => !shown.has(id))
    this.#missingSince = new Map(missing.map(({ id }) => [id, this.#missingSince.get(id) ?? now]))
    const orphans = missing.filter(({ id }) => listedAt - this.#missingSince.get(id)! >= ORPHAN_AFTER_MS)
    for (const { name } of orphans)
      this.#c.log.info("Docker no longer has an endpoint, which is freed", { endpoint: name })
    await this.#detach(orphans)
  }

  /** Lets the next comparison bind Docker's endpoint to this one, which ovl has created without a call of Docker. */
  inherit(id: string): void {
    this.#inherited.add(id)
  }

  #isComplete(dockerEndpoint: string, endpoint: EndpointRecord, name: string): boolean {
    const hasSandbox = this.#c.state.bindings.get(dockerEndpoint)?.sandbox != null
    return hasSandbox && isRecorded(endpoint) && endpoint.workload === name && this.records.isCurrent(dockerEndpoint)
  }

  /** Binds Docker's endpoint to ovl's endpoint with its address again, if the daemon crashed before saving that. */
  #rebind(dockerNetwork: string, dockerEndpoint: string, address: string): EndpointRecord | undefined {
    const { state } = this.#c
    const [endpoint] = this.#unbound(state.networks.get(dockerNetwork) ?? "", [address])
    // An endpoint created since the daemon's start is reserved for a restarting container; Docker's answer is stale.
    if (!endpoint || !this.#inherited.delete(endpoint.id)) return undefined
    state.bindings.set(dockerEndpoint, { id: endpoint.id, dockerNetwork, sandbox: null })
    return endpoint
  }

  /** Finds a running container's namespace if Join was missed, or gave a path that leads to none, then records it. */
  async #complete(dockerEndpoint: string, name: string): Promise<void> {
    const { api, state } = this.#c
    const before = state.bindings.get(dockerEndpoint)?.sandbox
    if (before === null || (before && !isNamespace(before))) {
      const container = await api.container(name).catch(() => null)
      if (!container?.State.Running || state.bindings.get(dockerEndpoint)?.sandbox !== before) return
      const sandbox = this.sandboxes.running(container)
      if (sandbox !== before) this.#setSandbox(dockerEndpoint, sandbox)
      if (!isNamespace(sandbox)) await this.#filterUnreachable(container, sandbox)
    }
    await this.records.record(dockerEndpoint, name)
  }

  /** Reports a running container whose namespace ovl cannot open. Its egress may be closed later, so it is filtered. */
  async #filterUnreachable({ Id, NetworkSettings }: DockerContainer, sandbox: string): Promise<void> {
    const bridge = await this.#c.api.network(GWBRIDGE).catch(nullIfNotFound)
    const address = bridge?.Containers?.[Id]?.IPv4Address
    if (address) this.#c.dataplane.containerPorts.setReportedAddress(sandbox, bareIp(address))
    this.sandboxes.unreachable.report("Docker", NetworkSettings.SandboxKey)
  }

  #setSandbox(dockerEndpoint: string, sandbox: string | null): void {
    const binding = this.#c.state.bindings.get(dockerEndpoint)
    if (!binding) return
    binding.sandbox = sandbox
    if (sandbox === null) delete binding.isOfEarlierEngine
    this.#c.state.changed()
    this.resolvers.update()
    this.#announceSandboxes()
  }

  #announceSandboxes(): void {
    const joined = this.#c.state.bindings.values().filter(({ sandbox }) => sandbox !== null)
    this.#c.dataplane.containerPorts.setSandboxes(new Map(joined.map(({ id, sandbox }) => [id, sandbox!])))
  }

  #unbind(dockerEndpoint: string): void {
    this.#setSandbox(dockerEndpoint, null)
    this.#c.state.bindings.delete(dockerEndpoint)
  }

  #own(): EndpointRecord[] {
    const { node } = this.#c
    return node.clusterState.endpointsOfNode(node.id).filter(isOfDockerDriver)
  }

  #unbound(networkId: string, addresses: string[]): EndpointRecord[] {
    const isBound = (id: string) => this.#c.state.bindings.values().some((each) => each.id === id)
    const isMeant = (each: EndpointRecord) => addresses.some((address) => hasAddress(each, address))
    return this.#own().filter((each) => each.networkId === networkId && isMeant(each) && !isBound(each.id))
  }

  /**
   * Frees the network's endpoints whose namespace is gone. After a crash, a container may start again before its former
   * endpoint was noticed to be gone.
   */
  #freeVanished(networkId: string): Promise<void> {
    const { presence } = this.#c.dataplane
    return this.#detach(this.#own().filter((each) => each.networkId === networkId && !presence.hasNamespace(each)))
  }

  /**
   * Creates an endpoint, and retries while the cluster is unavailable. Docker does not repeat a refused call, so a
   * short election or a slow server must not fail the container's start.
   */
  async #create(network: string, wanted: Omit<PlacedEndpoint, "program" | "network">): Promise<EndpointRecord> {
    // A request that needs a server, as at a boot, is not retried: ovl itself starts the failed container again later.
    const lastTryAt = performance.now() + (wanted.needsServer ? 0 : CREATE_RETRIED_MS)
    for (;;) {
      try {
        return await this.#c.endpoints.createPlaced({ program: PROGRAM, network, ...wanted })
      } catch (error) {
        if (asOvlError(error).kind !== "unavailable" || this.#c.contact.isOutage || performance.now() > lastTryAt)
          throw error
        await Bun.sleep(CREATE_PAUSE_MS)
      }
    }
  }

  async #detach(endpoints: readonly EndpointRecord[]): Promise<void> {
    await Promise.all(endpoints.map(({ id }) => this.#c.endpoints.detach(id).catch(nullIfNotFound)))
  }
}

function isRecorded({ netns, owner }: EndpointRecord): boolean {
  return netns !== HOST_NAMESPACE && owner?.id !== ""
}

function hasAddress(endpoint: EndpointRecord, address: string): boolean {
  return addressesOf(endpoint).some((each) => bareIp(each) === canonicalIp(bareIp(address)))
}
