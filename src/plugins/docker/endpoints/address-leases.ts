/**
 * Records the addresses of Docker's containers in the node's `FormerAddresses`, and finds which container an address
 * request is for.
 *
 * Before Docker 29 a request does not name its container. The engine holds a container's lock while it starts the
 * container (containerStart in daemon/start.go), so the request is from a container whose lock is held now.
 */
import type { PlacedEndpoint } from "../../../agent/endpoints/endpoint-creator.ts"
import type { FormerAddress } from "../../../agent/reservations/former-addresses.ts"
import { nullIfNotFound } from "../../../base/errors.ts"
import { canonicalIp } from "../../../model/addresses/ip.ts"
import { macOfAddress } from "../../../model/addresses/mac.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { containerNameOf } from "../../../model/endpoints/reservation.ts"
import { memberNodes } from "../../../model/nodes/members.ts"
import {
  type DockerContainer,
  type DockerNetwork,
  hasRestartPolicy,
  type ListedContainer,
  STOPPED_STATES,
} from "../docker-api.ts"
import { type PluginContext, PROGRAM } from "../host.ts"
import type { CopiedMacs } from "./copied-macs.ts"
import { type Inheritance, inheritanceOf, TEMPORARY_NAME } from "./predecessors.ts"

/**
 * The most stopped containers that are checked to find the one that requests an address, the most recently run first.
 * CHECKED_WITHOUT_SERVER_MAX applies while no server answers.
 */
const CHECKED_MAX = 32
const CHECKED_WITHOUT_SERVER_MAX = 512
/**
 * A container counts as locked by its start if the wait for its lock outlasts this many pings of the engine, so a busy
 * engine gets more time. If several containers are locked, more pings follow, since some of the containers may only
 * be stopping.
 */
const ROUNDS_FOR_ONE = 8
const ROUNDS_FOR_SEVERAL = 24
const ROUND_PAUSE_MS = 4
/**
 * Fewer pings, without pauses, suffice if the one locked container is also the only one that has never run, as with
 * `docker run`. A restarting container would be locked too, so it cannot lose its address by this.
 */
const ROUNDS_FOR_NEW = 3
/** An engine without an open event stream that does not answer in this time is booting. */
const BOOTING_AFTER_MS = 500
/** The most stopped containers among which the successors of other containers are sought, the newest first. */
const LISTED_MAX = 128

/** A container that may be starting, with the addresses that it would get, or with its name. See ROUNDS_FOR_NEW. */
type Candidate<Entry = Inheritance> = [containerId: string, entry: Entry, isOnlyNew?: boolean]

/** What Docker says about a request for an address. */
export interface Requester {
  /** The requested address, or null for any address. */
  address: string | null
  /** The container's name, or null if the engine does not pass it. */
  container: string | null
}

export class AddressLeases {
  readonly #c: PluginContext
  readonly #macs: CopiedMacs
  /**
   * The pending test of whether the engine is booting. All requests of a boot share it, so that only the first waits.
   */
  #booting: Promise<boolean> | null = null
  /** The ids of the containers that have never run. */
  readonly #created = new Set<string>()

  constructor(context: PluginContext, macs: CopiedMacs) {
    this.#c = context
    this.#macs = macs
    const leases = context.state.takeLeases()
    const restarting = Map.groupBy(leases, ({ networkId, restarts }) => restarts && networkId)
    for (const { networkId, containerId, containerName: name, restarts, ip, ip6 } of leases) {
      // If several containers of a network restart, treat their addresses as chosen with --ip until `compare` knows.
      const fixed = (restarting.get(networkId)?.length ?? 0) > 1
      const addresses = addressesOf({ ip, ip6 })
      context.former.remember({ networkId, containerId, name, manager: PROGRAM, addresses, fixed, restarts })
    }
    // Versions before 0.6 have recorded no MAC.
    for (const entry of this.entries()) if (entry.addresses[0]) entry.mac ??= macOfAddress(entry.addresses[0])
  }

  /** Records the addresses of a running container. `copiedMac` is that of the endpoint's binding. */
  record(endpoint: EndpointRecord, container: DockerContainer, copiedMac: string | undefined): void {
    const { Id: containerId, Name: name } = container
    this.#created.delete(containerId)
    const { networkId } = endpoint
    const addresses = bareAddressesOf(endpoint)
    const before = this.#entryOf(containerId, networkId)
    this.#c.former.remember({
      networkId,
      containerId,
      ...(before && before.stoppedAt === undefined ? namesAfterRename(before, name) : { name }),
      manager: PROGRAM,
      addresses,
      mac: endpoint.mac === macOfAddress(addresses[0]!) ? (copiedMac ?? endpoint.mac) : undefined,
      fixed: hasChosen(container, addresses),
      restarts: hasRestartPolicy(container),
      // A container that keeps failing may end again before its endpoint has its labels.
      awaits: container.RestartCount > 0 ? "restart" : undefined,
    })
  }

  /** Returns the records of the former addresses of Docker's containers that exist, as far as this node knows. */
  entries(): FormerAddress[] {
    return this.#c.former.all.filter(({ manager }) => manager === PROGRAM)
  }

  /** Remembers a container that was created and has not run yet. */
  created(id: string): void {
    this.#created.add(id)
  }

  /** Forgets which containers have not run yet. Call when events may have been missed. */
  forgetCreated(): void {
    this.#created.clear()
  }

  isUnstarted(id: string): boolean {
    return this.#created.has(id)
  }

  /** Records that Compose has created the container's successor, for which its services from labels then wait. */
  replaced(id: string): void {
    for (const entry of this.entries())
      if (entry.containerId === id) this.#c.former.update(entry, { awaits: "successor" })
  }

  /** Ends the reservations of a container that was removed. */
  removed(id: string): void {
    this.#created.delete(id)
    this.#c.former.orphan(({ containerId }) => containerId === id)
  }

  /**
   * Brings the remembered addresses in step with Docker. `networks` are Docker's networks of this driver, `containers`
   * are all its containers, and `before` is the result of `entries` from before they were listed. A container that has
   * never run gets an entry too, because it needs its network.
   */
  compare(
    networks: readonly DockerNetwork[],
    containers: readonly ListedContainer[],
    before: readonly FormerAddress[],
  ): void {
    const { former, state, node } = this.#c
    const networkIds = new Map(networks.map(({ Name, Id }) => [Name, state.networks.get(Id)]))
    // A container refers to a network by its id, if it has one, and does not start on a later network of that name.
    const networkOf = (name: string, id: string) => {
      const recorded = state.networks.get(id) ?? state.removed.get(id)
      const isByName = id === "" || recorded === "" || networks.some(({ Id }) => Id === id)
      return isByName ? recorded || (networkIds.get(name) ?? node.clusterState.findNetwork(name)?.id) : recorded
    }
    const networksOf = ({ NetworkSettings }: ListedContainer) =>
      Object.entries(NetworkSettings.Networks).flatMap(([name, { NetworkID }]) => networkOf(name, NetworkID) ?? [])
    const listed = new Map(containers.map((each) => [each.Id, networksOf(each)]))
    const known = new Set(before)
    // A disconnected container may get a successor too: Portainer disconnects a container before it creates the next.
    former.orphan((entry) => known.has(entry) && !listed.get(entry.containerId)?.includes(entry.networkId))
    const entries = Map.groupBy(this.entries(), ({ containerId }) => containerId)
    const mirrored = new Set(networkIds.values())
    for (const container of containers) {
      const missing = (networkId: string) => !entries.get(container.Id)?.some((each) => each.networkId === networkId)
      const unknown = listed.get(container.Id)!.filter((each) => mirrored.has(each) && missing(each))
      this.#describe(container, entries.get(container.Id) ?? [], unknown)
    }
  }

  /** Updates the records of a container's former addresses, and adds one for each network in `unknown`. */
  #describe(container: ListedContainer, entries: readonly FormerAddress[], unknown: readonly string[]): void {
    const { former } = this.#c
    const { Id: containerId, Name: name, State } = container
    if (State === "created") this.#created.add(containerId)
    else this.#created.delete(containerId)
    for (const entry of entries)
      former.update(entry, {
        fixed: hasChosen(container, entry.addresses),
        ...(!TEMPORARY_NAME.test(name) && namesAfterRename(entry, name)),
      })
    for (const networkId of STOPPED_STATES.includes(State) && !former.isFull ? unknown : []) {
      const empty = { networkId, containerId, addresses: [], fixed: false, restarts: false }
      // A container that was disconnected while it was stopped still has an entry.
      former.remember({ ...empty, ...this.#entryOf(containerId, networkId), name, manager: PROGRAM })
    }
  }

  #entryOf(containerId: string, networkId: string): FormerAddress | undefined {
    return this.#c.former.all.find((each) => each.containerId === containerId && each.networkId === networkId)
  }

  /**
   * Records that a container has stopped or left a network. Call while Docker deletes the endpoint; the inspection
   * waits until Docker is done. A container that runs on without the network was disconnected, and loses its address
   * there. Never throws.
   */
  async ended(endpoint: EndpointRecord): Promise<void> {
    const { api, state, former } = this.#c
    const { networkId, owner } = endpoint
    const stopped = former.stopped({ networkId, addresses: bareAddressesOf(endpoint) })
    // A container that fails at once ends before its endpoint has an owner.
    const id = owner?.id || (stopped?.service && stopped.containerId)
    const container = id ? await api.container(id).catch(() => null) : null
    if (!container) return
    const entry = this.#entryOf(container.Id, networkId)
    // Docker shows a container as running while its restart policy waits.
    if (entry && entry.awaits !== "successor") entry.awaits = container.State.Running ? "restart" : undefined
    if (!container.State.Running) return
    const attachments = Object.values(container.NetworkSettings.Networks)
    if (attachments.some(({ NetworkID }) => state.networks.get(NetworkID) === networkId)) return
    if (entry) former.update(entry, { manager: null, addresses: [], reservation: null })
  }

  /**
   * Returns the former addresses of the container that requests an address, or those that it inherits. If
   * several containers start together and the engine does not name them, the addresses of any one of them are returned.
   * Without a server, `isRequestFrom` checks that guess. At a boot it cannot, so a guess needs a server. If none
   * answers, `StoppedContainers` later starts the containers one at a time.
   */
  async addressesForRequest(
    networkId: string,
    containerName: string | null,
  ): Promise<Pick<PlacedEndpoint, "former" | "needsServer" | "ip">> {
    const { api, former } = this.#c
    const unused = former.unused(networkId).filter(({ manager }) => manager !== "podman")
    if (containerName !== null) {
      const successors = await this.#successors(networkId, unused)
      const successor = successors.find(([, { name }]) => name === containerName)
      return successor ? this.#inherit(successor) : { former: unused.findLast(({ name }) => name === containerName) }
    }
    // Fixed addresses are left out, because a container with an address that the user chose asks for it explicitly.
    const entries = unused.filter(({ fixed, reservation }) => !fixed && !reservation?.isAddressless)
    if (entries.length === 0 && !api.hasEventStream) return {}
    if (await this.#isBooting()) {
      const likeliest = startingAtBoot(entries).at(-1)
      return {
        former: likeliest,
        needsServer: likeliest !== undefined && !this.#isOnlyAtBoot(networkId, likeliest.name),
      }
    }
    const starting = await this.#locked(await this.#candidates(networkId, entries)).catch(() => [])
    const inherit = (each: Candidate) =>
      (starting.length > 1 && this.#claimAddressOfMac(networkId, each)) || this.#inherit(each)
    return starting.map(inherit).at(-1) ?? {}
  }

  /**
   * Resolves to true if the pending request for an address certainly comes from the container with this name. That is
   * so if no other container that could ask is locked, or if the named one is locked and has chosen the address.
   * Never rejects.
   */
  async isRequestFrom(name: string, networkId: string, { address, container }: Requester): Promise<boolean> {
    const isNamed = (each: string) =>
      containerNameOf(each.replace(TEMPORARY_NAME, "")) === name.replace(TEMPORARY_NAME, "")
    if (container !== null) return isNamed(container)
    const chosen = address === null ? [] : [canonicalIp(address) ?? address]
    if (await this.#isBooting()) {
      const isFixed = ({ fixed, addresses }: FormerAddress) => fixed && chosen.some((ip) => addresses.includes(ip))
      return this.#c.former.unused(networkId).some(isFixed) || this.#isOnlyAtBoot(networkId, name)
    }
    const locked = await this.#mayRequest(networkId)
      .then((all) => this.#locked(all.map((each): Candidate<ListedContainer> => [each.Id, each, isNamed(each.Name)])))
      .catch(() => [])
    const named = locked.filter(([, { Name }]) => isNamed(Name))
    return named.some(([, each]) => named.length === locked.length || hasChosen(each, chosen))
  }

  /** Returns the containers without an endpoint on the network that may start on it, or run and may be connected. */
  async #mayRequest(networkId: string): Promise<ListedContainer[]> {
    const { api, state } = this.#c
    const ids = (await api.networks()).flatMap(({ Id }) => (state.networks.get(Id) === networkId ? Id : []))
    const networks = await Promise.all(ids.map((id) => api.network(id)))
    const present = networks.flatMap(({ Containers }) => Object.values(Containers ?? {})).map(({ Name }) => Name)
    // Until its first start, a container has the network under the name or the id that its creator gave.
    const isMeant = (key: string) => networks.some(({ Id, Name }) => key === Name || Id.startsWith(key))
    return (await api.containers()).filter(
      ({ Name, State, NetworkSettings }) =>
        !present.includes(Name) &&
        (!STOPPED_STATES.includes(State) || Object.keys(NetworkSettings.Networks).some(isMeant)),
    )
  }

  /**
   * Whether no other container can ask for any address of the network while the engine boots. Restart policies do not
   * count, because `docker update` may have changed them.
   */
  #isOnlyAtBoot(networkId: string, name: string): boolean {
    const isInUse = this.#c.former.usage()
    const mayAsk = (each: FormerAddress) => each.networkId === networkId && !each.fixed && !isInUse(each)
    return this.entries().every((each) => !mayAsk(each) || containerNameOf(each.name) === containerNameOf(name))
  }

  /**
   * Records a free address for the starting container that has the MAC of that address. If another container gets the
   * address, the two have swapped, and the first is not refused for its MAC. Returns null if there is no such address.
   */
  #claimAddressOfMac(networkId: string, [containerId, { name, ip }]: Candidate): { former: FormerAddress } | null {
    const { former, node } = this.#c
    if (ip === undefined) return null
    const mac = macOfAddress(ip)
    if (former.all.some((each) => each.networkId === networkId && each.addresses.includes(ip))) return null
    if ([...node.clusterState.endpointsOf(networkId)].some((each) => each.mac === mac)) return null
    const entry = { networkId, containerId, name, addresses: [ip], mac, fixed: false, restarts: false }
    return { former: former.remember({ ...entry, manager: PROGRAM }) }
  }

  /**
   * Passes a predecessor's addresses to the container that is starting. The container then takes part in a swap like
   * any other, if several start together.
   */
  #inherit([containerId, { name, former, ip }]: Candidate): Pick<PlacedEndpoint, "former" | "ip"> {
    if (!former || former.containerId === containerId) return { former, ip }
    const successor = { containerId, name: name.replace(TEMPORARY_NAME, ""), manager: PROGRAM } as const
    // A container that has lost its addresses still requests its own MAC.
    const mac = this.#entryOf(containerId, former.networkId)?.mac ?? former.mac
    return {
      former: this.#c.former.remember({ ...former, ...successor, mac, formerName: undefined, workload: undefined }),
    }
  }

  /**
   * Returns the name of the starting container for which the user has chosen this address. The name is needed only to
   * take the address over from a failed node, so the engine is not asked unless a node has failed, nor while it boots.
   * Never rejects.
   */
  async nameOfRequest(address: string): Promise<string | undefined> {
    const { api, node } = this.#c
    const { nodes, alive } = node.clusterState
    if (memberNodes(nodes).every(({ id }) => alive.has(id))) return undefined
    if (await this.#isBooting()) return undefined
    const chosen = [canonicalIp(address) ?? address]
    const candidates = (await api.containers().catch(() => []))
      .filter((each) => each.State !== "running" && hasChosen(each, chosen))
      .map(({ Id, Name }): Candidate<string> => [Id, Name])
    const starting = await this.#locked(candidates.slice(0, CHECKED_MAX)).catch(() => [])
    return starting.length === 1 ? starting[0]![1] : undefined
  }

  /** Returns the containers that may be starting: stopped containers, and the successors of former containers. */
  async #candidates(networkId: string, entries: readonly FormerAddress[]): Promise<Candidate[]> {
    const stopped = entries
      .filter(({ manager }) => manager !== null)
      .map((former): Candidate => [former.containerId, { name: former.name, former }])
    const all = [...stopped, ...(await this.#successors(networkId, entries))]
    return all.slice(this.#c.contact.isUp ? -CHECKED_MAX : -CHECKED_WITHOUT_SERVER_MAX)
  }

  /**
   * Returns the stopped containers that have no addresses of their own among `entries` and would inherit some, the
   * newest last. Never rejects.
   */
  async #successors(networkId: string, entries: readonly FormerAddress[]): Promise<Candidate[]> {
    const { api, node } = this.#c
    const subnets = node.clusterState.networks.get(networkId)?.subnets ?? []
    const owners = new Set(entries.filter(({ manager }) => manager !== null).map(({ containerId }) => containerId))
    const stopped = api.hasEventStream ? await api.stoppedContainers(LISTED_MAX).catch(() => []) : []
    const created = stopped.filter(({ State }) => State === "created")
    return stopped.toReversed().flatMap((each): Candidate[] => {
      const inheritance = !owners.has(each.Id) && inheritanceOf(each, this.#macs.requestedBy(each), entries, subnets)
      return inheritance ? [[each.Id, inheritance, created.length === 1 && created[0] === each]] : []
    })
  }

  async #isBooting(): Promise<boolean> {
    const { api } = this.#c
    if (api.hasEventStream) return false
    if (this.#booting) return this.#booting
    const failed = api.ping().then(
      () => false,
      () => true,
    )
    void failed.then(() => {
      this.#booting = null
    })
    this.#booting = Promise.race([failed, Bun.sleep(BOOTING_AFTER_MS).then(() => true)])
    return this.#booting
  }

  async #locked<Entry>(candidates: Candidate<Entry>[]): Promise<Candidate<Entry>[]> {
    const { api } = this.#c
    const blocked = new Set(candidates)
    const done = new AbortController()
    const awaitLock = async (candidate: Candidate<Entry>) => {
      const answer = await api.unlocked(candidate[0], done.signal).catch(nullIfNotFound)
      if (answer === null) this.removed(candidate[0])
      blocked.delete(candidate)
    }
    const answered = Promise.allSettled(candidates.map(awaitLock))
    const isOnlyNew = () => blocked.values().every(([, , isNew]) => isNew)
    const roundsNeeded = () => {
      if (blocked.size > 1) return ROUNDS_FOR_SEVERAL
      return isOnlyNew() ? ROUNDS_FOR_NEW : ROUNDS_FOR_ONE
    }
    try {
      for (let round = 0; blocked.size > 0 && round < roundsNeeded(); round++) {
        await api.ping()
        if (!isOnlyNew()) await Promise.race([answered, Bun.sleep(ROUND_PAUSE_MS)])
      }
      return [...blocked]
    } finally {
      done.abort()
    }
  }
}

function namesAfterRename(entry: FormerAddress, name: string): Pick<FormerAddress, "name" | "formerName"> {
  return { name, formerName: entry.name === name ? entry.formerName : entry.name }
}

/** True if the user has chosen one of these addresses for the container. */
function hasChosen(
  { NetworkSettings }: Pick<ListedContainer, "NetworkSettings">,
  addresses: readonly string[],
): boolean {
  return Object.values(NetworkSettings.Networks)
    .flatMap(({ IPAMConfig }) => [IPAMConfig?.IPv4Address, IPAMConfig?.IPv6Address])
    .some((chosen) => chosen && addresses.includes(canonicalIp(chosen) ?? chosen))
}

/**
 * Returns the former addresses of the containers that may start at boot, the likeliest last. Docker starts the
 * containers that ran until it stopped, and others only if their restart policy is `always`.
 */
function startingAtBoot(entries: readonly FormerAddress[]): FormerAddress[] {
  const lastRun = ({ stoppedAt }: FormerAddress) => stoppedAt ?? Number.MAX_SAFE_INTEGER
  return entries.filter(({ manager, restarts }) => manager !== null && restarts).sort((a, b) => lastRun(a) - lastRun(b))
}
