/**
 * The names that a workload can resolve: the workloads and services on its own networks. Lookups read the cluster
 * state, so that a name changes together with the kernel. Only an index of addresses is kept in addition.
 */
import type { Clock } from "../base/clock.ts"
import { dropOldest } from "../base/drop-oldest.ts"
import { canonicalIp, ipBytes, parseIp, parseSubnet, subnetContains } from "../model/addresses/ip.ts"
import { aliasesOf } from "../model/endpoints/aliases.ts"
import type { ClusterState, ChangeBatch } from "../model/cluster-state.ts"
import { isGuest, isHost, isWireguardClient, kindOf } from "../model/endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"
import { foldName } from "../model/names.ts"
import { hasGateway, namesOfNetwork, type NetworkRecord } from "../model/networks/network.ts"
import {
  type Asker,
  chooseEndpoints,
  endpointsCalled,
  isHealthy,
  type NameChoice,
  onNetworks,
  serviceYields,
} from "../model/endpoints/name-choice.ts"
import { type Member, membersOf, NOT_CHECKED } from "../model/services/members.ts"
import type { ServiceRecord } from "../model/services/service.ts"
import type { ServiceTracker } from "../model/services/tracker.ts"
import { localName, workloadOf } from "../model/workloads/workload-name.ts"
import { ProjectNames } from "./project-names.ts"
import { RecentKeys } from "./recent-keys.ts"
import {
  type Host,
  hostOf,
  hostsIn,
  memberLabels,
  type MemberScope,
  type PortLabels,
  type ServiceTarget,
  splitPortLabels,
  targetPorts,
} from "./service-names.ts"
import { endpointsByNode, nameWithNode } from "../model/endpoints/references.ts"

/** How long queries for an ended workload's name are not forwarded, and how many such names are kept. */
export const ENDED_NAME_KEPT_MS = 3_600_000
const ENDED_NAMES_MAX = 16_384
/** The maximum number of names for which a round-robin position is kept. Only names with several endpoints need one. */
const TURNS_MAX = 4_096
/** Podman's containers are also called `<name>.dns.podman`. */
const PODMAN_DOMAIN = ".dns.podman"

/** The workload that sent a query: an endpoint of this node, found by its address on the network of the query. */
export interface DnsClient {
  /** The workload's name, in a form that is unique on this node. */
  workload: string
  /**
   * The network of the query first, then the workload's other networks that have a gateway. All belong to one tenant.
   */
  networks: NetworkRecord[]
  /** The workload's endpoints on `networks`. They are left out for a container, whose aliases resolve as in its runtime. */
  endpoints?: EndpointRecord[]
  /** The id of the endpoint that has sent the query to a gateway. */
  endpointId?: string
  /** The container runtime, such as `podman`, if the workload is a container. */
  program?: string
  /** The facts on which the choice among containers depends. The default is any workload of this node. */
  asker?: Asker
  /**
   * True if the client is the host itself. Its queries are never forwarded, because they would go to its own resolver
   * and could come back.
   */
  isHost?: boolean
  /** True for a WireGuard client, which does not get the host's search domains. */
  isWireguard?: boolean
}

/**
 * The result of a lookup. `ended` means that the name belonged to a workload until recently. `unknown` means that no
 * workload has the name and the query is not forwarded. `elsewhere` means that other resolvers may resolve it.
 */
export type LookupResult<T> = { known: T } | "ended" | "unknown" | "elsewhere"

/** What a name stands for. */
export interface Named {
  /** The addresses that every answer begins with. */
  addresses?: string[]
  /** The endpoints whose addresses follow, in rotating order. */
  hosts?: Host[]
  /** The name without its network, under which the position of the rotation is kept. */
  name: string
  /** Why a workload's name or alias gives these endpoints. A service's name has no reason. */
  reason?: NameChoice["reason"] | "node"
  /** The source of the name's SRV records. */
  members?: { service: ServiceRecord; scope: MemberScope; ports?: PortLabels }
}

/** The endpoints of one network by address. */
type AddressIndex = Map<string, EndpointRecord>

export class WorkloadNames {
  readonly projects: ProjectNames
  readonly #membersOf: (service: ServiceRecord) => readonly Member[]
  /**
   * The address index of each served network. It is null until the first query, because some networks are very large.
   */
  readonly #indexes = new Map<string, AddressIndex | null>()
  /** The endpoints of all served networks by id. `applyBatch` finds a changed endpoint's former record here. */
  readonly #endpoints = new Map<string, EndpointRecord>()
  /** The names and aliases of recently ended workloads, each as `<network id>/<name>`. */
  readonly #ended: RecentKeys
  /**
   * The number of answers so far, which sets the round-robin position, by `<network id>/<type>/<name>`. Each type
   * counts separately, because clients ask for A and AAAA in pairs.
   */
  readonly #turns = new Map<string, number>()

  constructor(
    private readonly clusterState: ClusterState,
    private readonly nodeId: string,
    clock: Clock,
    tracker?: Pick<ServiceTracker, "services">,
  ) {
    this.#membersOf = (service) => tracker?.services.get(service.id)?.members ?? membersOf(clusterState, service)
    this.projects = new ProjectNames(clusterState, nodeId)
    this.#ended = new RecentKeys(clock, ENDED_NAME_KEPT_MS, ENDED_NAMES_MAX)
  }

  /** Starts tracking a network's endpoints. Call it before answering queries from that network. */
  serveNetwork(networkId: string): void {
    if (this.#indexes.has(networkId)) return
    this.#indexes.set(networkId, null)
    for (const endpoint of this.clusterState.endpointsOf(networkId)) this.#endpoints.set(endpoint.id, endpoint)
  }

  forgetNetwork(networkId: string): void {
    this.#indexes.delete(networkId)
    for (const { id, networkId: other } of this.#endpoints.values()) if (other === networkId) this.#endpoints.delete(id)
  }

  /** Updates the indexes for a batch of changes. Call it after the cluster state has applied the batch. */
  applyBatch(batch: ChangeBatch): void {
    if (batch.snapshot) return this.#applySnapshot()
    for (const change of batch.changes) {
      if (change.type !== "endpoint") continue
      const before = this.#endpoints.get(change.id)
      if (before) this.#remove(before, change.value === null)
      if (change.value) this.#add(change.value)
    }
  }

  /** Identifies the sender of a query. Returns null if no endpoint of this node has the address on this network. */
  clientAt(networkId: string, address: string): DnsClient | null {
    const own = this.#indexOf(networkId)?.get(addressKey(address))
    const through = this.clusterState.networks.get(networkId)
    if (own?.nodeId !== this.nodeId || !through) return null
    const networks = [through]
    const endpoints = [own]
    for (const other of this.clusterState.endpointsOfWorkload(own.workload, own.tenant)) {
      const { networkId: id, nodeId, netns } = other
      const network = id === networkId ? undefined : this.clusterState.networks.get(id)
      // A guest's endpoints belong together although their namespaces differ, since each tap device has its own.
      const isSame = nodeId === own.nodeId && (netns === own.netns || isGuest(own))
      if (!network || !hasGateway(network) || !isSame) continue
      networks.push(network)
      endpoints.push(other)
    }
    return {
      workload: localName(workloadOf(own)),
      networks,
      endpointId: own.id,
      program: own.owner?.program,
      asker: own,
      ...(kindOf(own) !== "container" && { endpoints }),
      ...(isHost(own) && { isHost: true }),
      ...(isWireguardClient(own) && { isWireguard: true }),
    }
  }

  /**
   * Looks up `<name>` on the client's networks, or `<name>.<network>`; an exact name wins. A network's name is not
   * treated as a zone, because it may also be a real domain such as `dev` or `corp.example`.
   */
  find(client: DnsClient, asked: string): LookupResult<Named> {
    const name = client.program === "podman" ? withoutPodmanDomain(asked) : asked
    const known = this.#findListed(client, name) ?? this.#findPort(client, name) ?? this.#findMember(client, name)
    if (known) return { known }
    const readings = readingsOf(client, name)
    const byNode = this.#findByNode(readings)
    if (byNode) return { known: byNode }
    const hasEnded =
      this.endedName(client, name) ||
      this.#memberReadings(client, name).some(({ label, service }) => this.#ended.has(`${service.networkId}/${label}`))
    if (hasEnded) return "ended"
    return name === asked ? "elsewhere" : "unknown"
  }

  /** Returns the name without a network, and that network, if a workload that has recently ended had the name. */
  endedName(client: DnsClient, asked: string): { name: string; network: NetworkRecord } | undefined {
    return readingsOf(client, asked)
      .flatMap(({ name, networks }) => networks.map((network) => ({ name, network })))
      .find(({ name, network }) => this.#ended.has(`${network.id}/${name}`))
  }

  /** Looks up a service, `tasks.<service>`, or else the workloads with this name or alias. The name has no network. */
  findExact(client: DnsClient, name: string): Named | undefined {
    const { networks, asker = { nodeId: this.nodeId } } = client
    const service = this.#service(name, networks)
    const yields = service && serviceYields(this.clusterState, name, networks, asker, this.#membersOf(service))
    if (service && !yields && !this.#leavesNameToWorkloads(service, name, networks))
      return { name, addresses: service.vips, members: { service, scope: "tasks" } }
    const tasks = this.#findScope("tasks", name, networks)
    if (tasks) return tasks
    const choice = chooseEndpoints(this.clusterState, name, networks, asker)
    if (!choice) return yields ? { name, reason: "projectStopped" } : undefined
    const { endpoints, reason } = choice
    const isOfOthers = endpoints.some(({ project }) => project !== undefined && project !== asker.project)
    if (isOfOthers && this.projects.isLost(name, networks, asker)) return { name, reason: "projectStopped" }
    return this.#findPeers(client, name, endpoints) ?? { name, hosts: endpoints.map(hostOf), reason }
  }

  /** Returns a name's addresses in the order of the networks. Within a network, they rotate from answer to answer. */
  addressesOf({ name, addresses = [], hosts = [] }: Named, type: number): string[] {
    return [...addresses, ...this.#rotated(`${type}/${name}`, hosts).flatMap((host) => host.addresses)]
  }

  /**
   * Yields a name's SRV targets in rotating order. A target is `<member>.<service>.<network>`, because a member's own
   * name may also be that of the service, or the alias of other containers.
   */
  *targetsOf(client: DnsClient, { name, members }: Named): Generator<ServiceTarget> {
    if (!members) return
    const { service, scope } = members
    const ports = targetPorts(service, members.ports)
    const domain = foldName(`${service.name}.${this.clusterState.nameOf("networks", service.networkId)}`)
    for (const { endpoint, addresses } of this.#rotated(`srv/${name}`, hostsIn(scope, this.#membersOf(service)))) {
      const label = memberLabels(endpoint).find((each) => !this.#findListed(client, `${each}.${domain}`))
      if (label) yield* ports.map((port) => ({ name: `${label}.${domain}`, port, address: addresses[0]! }))
    }
  }

  /** Looks up workloads and services, and then `all.<service>`, so that a workload `all` on a network `db` is `all.db`. */
  #findListed(client: DnsClient, asked: string): Named | undefined {
    const readings = readingsOf(client, asked)
    for (const { name, networks } of readings) {
      const found = this.findExact({ ...client, networks }, name)
      if (found) return found
    }
    return readings.flatMap(({ name, networks }) => this.#findScope("all", name, networks) ?? [])[0]
  }

  #findScope(scope: MemberScope, name: string, networks: readonly NetworkRecord[]): Named | undefined {
    const service = name.startsWith(`${scope}.`) ? this.#service(name.slice(scope.length + 1), networks) : undefined
    return service && { name, hosts: hostsIn(scope, this.#membersOf(service)), members: { service, scope } }
  }

  /** Looks up `_<label>._<protocol>.<name>`, which has SRV records only. */
  #findPort(client: DnsClient, name: string): Named | undefined {
    const ports = splitPortLabels(name)
    const members = ports && this.#findListed(client, ports.rest)?.members
    return members ? { name, members: { ...members, ports } } : undefined
  }

  #findMember(client: DnsClient, name: string): Named | undefined {
    for (const { label, service } of this.#memberReadings(client, name)) {
      const member = this.#membersOf(service).find(({ endpoint }) => memberLabels(endpoint).includes(label))
      if (member) return { name, hosts: [hostOf(member.endpoint)] }
    }
    return undefined
  }

  /** Looks up `<container>.<node>`, which gives that container whatever its health and its project. */
  #findByNode(readings: readonly Reading[]): Named | undefined {
    for (const { name, networks } of readings) {
      const found = onNetworks(endpointsByNode(this.clusterState, name, networks[0]?.tenant), networks)
      if (found.length > 0) return { name, hosts: found.map(hostOf), reason: "node" }
    }
    return undefined
  }

  /**
   * Whether a workload or service has the name, or had it until recently, as a domain that may exist outside too. A
   * known name that a network's or a node's name follows is no such domain.
   */
  isDomain(client: DnsClient, name: string): boolean {
    const { networks } = client
    const isHeld =
      endpointsCalled(this.clusterState, name, networks).length > 0 ||
      networks.some(({ id }) => this.clusterState.serviceNamed(id, name) || this.#ended.has(`${id}/${name}`))
    const isQualifier = (suffix: string) =>
      networks.flatMap(namesOfNetwork).includes(suffix) || this.clusterState.find("nodes", suffix) !== undefined
    return (
      isHeld && !splitsOf(name).some(([stem, suffix]) => isQualifier(suffix) && this.find(client, stem) !== "elsewhere")
    )
  }

  /** Returns the ways to read a name as `<label>.<service>.<network>`. */
  #memberReadings(client: DnsClient, asked: string): { label: string; service: ServiceRecord }[] {
    return qualifiedReadingsOf(client, asked).flatMap(({ name, networks }) =>
      splitsOf(name).flatMap(([label, rest]) => {
        const service = this.#service(rest, networks)
        return service ? [{ label, service }] : []
      }),
    )
  }

  /**
   * Looks up an alias that the client shares with other workloads. The client's own addresses come first, because
   * programs bind to the first address of a name. `found` is the answer that other clients get.
   */
  #findPeers({ endpoints = [], networks }: DnsClient, name: string, found: EndpointRecord[]): Named | undefined {
    const hasAlias = (endpoint: EndpointRecord) => aliasesOf(endpoint).some((alias) => foldName(alias) === name)
    const own = onNetworks(endpoints.filter(hasAlias), networks)
    if (own.length === 0) return undefined
    const isOther = (endpoint: EndpointRecord) => own.every(({ id }) => id !== endpoint.id)
    const peers = onNetworks([...this.clusterState.endpointsOfAlias(name, own[0]!.tenant)], networks).filter(isOther)
    if (peers.length === 0) return undefined
    const usable = peers.filter((each) => this.clusterState.alive.has(each.nodeId) && isHealthy(each))
    const hosts = onNetworks([...found.filter(isOther), ...usable], networks).map(hostOf)
    return { name, addresses: own.flatMap(bareAddresses), hosts, reason: "alias" }
  }

  #service(name: string, networks: readonly NetworkRecord[]): ServiceRecord | undefined {
    if (this.clusterState.records("services").size === 0) return undefined
    return networks.flatMap(({ id }) => this.clusterState.serviceNamed(id, name) ?? [])[0]
  }

  /**
   * Returns true while a new service leaves its name to the workloads that already use it, which lasts until its
   * members have been checked.
   */
  #leavesNameToWorkloads(service: ServiceRecord, name: string, networks: readonly NetworkRecord[]): boolean {
    const members = this.#membersOf(service)
    const awaitsCheck = ({ endpoint, output }: Member) =>
      output === NOT_CHECKED && endpoint.created <= service.created && this.clusterState.alive.has(endpoint.nodeId)
    if (members.some(({ health }) => health === "passing") || !members.some(awaitsCheck)) return false
    return endpointsCalled(this.clusterState, name, networks).length > 0
  }

  #rotated(question: string, hosts: Host[]): Host[] {
    if (hosts.length <= 1) return hosts
    return [...Map.groupBy(hosts, ({ endpoint }) => endpoint.networkId)].flatMap(([networkId, group]) => {
      const key = `${networkId}/${question}`
      const turn = this.#turns.get(key) ?? 0
      this.#turns.set(key, turn + 1)
      dropOldest(this.#turns, TURNS_MAX)
      const first = turn % group.length
      return [...group.slice(first), ...group.slice(0, first)]
    })
  }

  /**
   * Looks up an address in reverse. Returns `<name>` and `<name>.<network>` of the workload or service that has the
   * address, on the first of the client's networks that has it.
   */
  namesOf(client: DnsClient, address: string): LookupResult<string[]> {
    const ip = parseIp(address)
    let result: LookupResult<string[]> = "elsewhere"
    for (const network of client.networks) {
      const endpoint = this.#indexOf(network.id)?.get(address)
      const name = endpoint ? this.#uniqueName(endpoint) : this.clusterState.serviceAt(network.id, address)?.name
      if (name) return { known: [name, `${name}.${network.name}`] }
      if (ip && network.subnets.some(({ subnet }) => subnetContains(parseSubnet(subnet), ip))) result = "unknown"
    }
    return result
  }

  /** Returns the workload's name, or a container's `<name>.<node>` if the name leads elsewhere for some clients. */
  #uniqueName(endpoint: EndpointRecord): string {
    const { workload, tenant, nodeId, networkId, project } = endpoint
    const isRival = (other: EndpointRecord) =>
      other.workload !== workload &&
      (other.nodeId !== nodeId || (other.project !== undefined && project !== undefined && other.project !== project))
    const isShared =
      this.clusterState.serviceNamed(networkId, workload) ||
      Iterator.from(this.clusterState.endpointsOfAlias(workload, tenant)).some(isRival)
    return (isShared && nameWithNode(this.clusterState, endpoint)) || workload
  }

  /** Returns a network's address index, and builds it at first use. Returns undefined if the network is not served. */
  #indexOf(networkId: string): AddressIndex | undefined {
    const index = this.#indexes.get(networkId)
    if (index !== null) return index
    const created: AddressIndex = new Map()
    this.#indexes.set(networkId, created)
    for (const endpoint of this.clusterState.endpointsOf(networkId)) this.#add(endpoint)
    return created
  }

  #add(endpoint: EndpointRecord): void {
    const index = this.#indexes.get(endpoint.networkId)
    if (index === undefined) return
    this.#endpoints.set(endpoint.id, endpoint)
    if (index) for (const address of bareAddresses(endpoint)) index.set(addressKey(address), endpoint)
  }

  #remove(endpoint: EndpointRecord, isEnded: boolean): void {
    const { id, networkId } = endpoint
    this.#endpoints.delete(id)
    const index = this.#indexes.get(networkId)
    // The address may have been reassigned to another endpoint.
    for (const address of index ? bareAddresses(endpoint) : [])
      if (index?.get(addressKey(address))?.id === id) index.delete(addressKey(address))
    if (isEnded) this.#rememberEnded(endpoint)
  }

  #applySnapshot(): void {
    const before = [...this.#endpoints.values()]
    const served = [...this.#indexes.keys()]
    this.#indexes.clear()
    this.#endpoints.clear()
    for (const id of served) this.serveNetwork(id)
    for (const endpoint of before) if (!this.#endpoints.has(endpoint.id)) this.#rememberEnded(endpoint)
  }

  #rememberEnded(endpoint: EndpointRecord): void {
    this.projects.endpointEnded(endpoint)
    for (const name of [
      endpoint.workload,
      ...aliasesOf(endpoint),
      nameWithNode(this.clusterState, endpoint) ?? endpoint.workload,
    ])
      this.#ended.add(`${endpoint.networkId}/${foldName(name)}`)
  }
}

/** One way to read a queried name: a name without a network, and the networks on which to look for it. */
interface Reading {
  name: string
  networks: NetworkRecord[]
}

export function readingsOf(client: DnsClient, name: string): Reading[] {
  return [{ name, networks: client.networks }, ...qualifiedReadingsOf(client, name)]
}

/** Returns the ways to read a name as `<name>.<network>`. */
function qualifiedReadingsOf({ networks }: DnsClient, asked: string): Reading[] {
  return splitsOf(asked).flatMap(([name, suffix]) => {
    const network = networks.find((each) => namesOfNetwork(each).includes(suffix))
    return network ? [{ name, networks: [network] }] : []
  })
}

/** Returns the texts before and after each dot of a name. */
function splitsOf(name: string): [string, string][] {
  return Array.from(name.matchAll(/\./g), ({ index }) => [name.slice(0, index), name.slice(index + 1)])
}

export function withoutPodmanDomain(name: string): string {
  return name.endsWith(PODMAN_DOMAIN) ? name.slice(0, -PODMAN_DOMAIN.length) : name
}

function bareAddresses(endpoint: EndpointRecord): string[] {
  return hostOf(endpoint).addresses
}

// The functions below convert addresses for DNS: the data of A and AAAA records, and names below in-addr.arpa and
// ip6.arpa.

const REVERSE_V4 = ".in-addr.arpa"
const REVERSE_V6 = ".ip6.arpa"
const OCTETS = 4
const NIBBLES = 32

/** Returns the 4 or 16 bytes of an IP address, or null if the text is not an address. */
export function addressBytes(text: string): Uint8Array | null {
  return parseIp(text) && ipBytes(text)
}

/** The canonical text of a socket's peer address, as a key. */
export function addressKey(text: string): string {
  return text.includes(":") ? (canonicalIp(text) ?? text) : text
}

/**
 * The address in a name below in-addr.arpa (RFC 1035 3.5) or ip6.arpa (RFC 3596 2.5); null for any other name and for
 * names of whole ranges. `name` must be in lower case.
 */
export function reversedAddress(name: string): string | null {
  if (name.endsWith(REVERSE_V4)) {
    const octets = name.slice(0, -REVERSE_V4.length).split(".")
    return octets.length === OCTETS ? canonicalIp(octets.reverse().join(".")) : null
  }
  if (!name.endsWith(REVERSE_V6)) return null
  const nibbles = name.slice(0, -REVERSE_V6.length).split(".")
  if (nibbles.length !== NIBBLES || !nibbles.every((nibble) => /^[0-9a-f]$/.test(nibble))) return null
  return canonicalIp(
    nibbles
      .reverse()
      .join("")
      .replace(/.{4}(?=.)/g, "$&:"),
  )
}
