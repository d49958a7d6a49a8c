/**
 * Records the addresses of Docker's containers in the node's `FormerAddresses`, and finds which container an address
 * request is for.
 *
 * Before Docker 29 a request does not name its container. The engine holds a container's lock while it starts the
 * container (containerStart in daemon/start.go), so the request is from a container that cannot be inspected now.
 */
import type { PlacedEndpoint } from "../../../agent/endpoints/endpoint-creator.ts"
import type { FormerAddress } from "../../../agent/reservations/former-addresses.ts"
import { nullIfNotFound } from "../../../base/errors.ts"
import { bareIp, canonicalIp } from "../../../model/addresses/ip.ts"
import { addressesOf, type EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { type DockerContainer, type DockerNetwork, hasRestartPolicy, type ListedContainer } from "../docker-api.ts"
import { type PluginContext, PROGRAM } from "../host.ts"

/**
 * The most stopped containers that are inspected to find the one that requests an address, the most recently run first.
 * INSPECTED_WITHOUT_SERVER_MAX applies while no server answers.
 */
const INSPECTED_MAX = 32
const INSPECTED_WITHOUT_SERVER_MAX = 512
/**
 * A container's inspection counts as blocked by its start if it outlasts this many pings of the engine, so a busy
 * engine gets more time. If several inspections are blocked, more pings follow, since some of the containers may only
 * be stopping.
 */
const ROUNDS_FOR_ONE = 8
const ROUNDS_FOR_SEVERAL = 24
const ROUND_PAUSE_MS = 4
/** An engine without an open event stream that does not answer in this time is booting. */
const BOOTING_AFTER_MS = 500
/** Matches the short id that Compose puts before a container's name while it is replacing a container. */
export const TEMPORARY_NAME = /^([0-9a-f]{12})_/

/** A container that may be starting, with the record of the former addresses that it would get, or with its name. */
type Candidate<Entry = FormerAddress> = [containerId: string, entry: Entry]

export class AddressLeases {
  readonly #c: PluginContext
  /**
   * The pending test of whether the engine is booting. All requests of a boot share it, so that only the first waits.
   */
  #booting: Promise<boolean> | null = null
  /** The names of the containers that have never run, by id. */
  readonly #created = new Map<string, string>()

  constructor(context: PluginContext) {
    this.#c = context
    const leases = context.state.takeLeases()
    const restarting = Map.groupBy(leases, ({ networkId, restarts }) => restarts && networkId)
    for (const { networkId, containerId, containerName: name, restarts, ip, ip6 } of leases) {
      // If several containers of a network restart, treat their addresses as chosen with --ip until `compare` knows.
      const fixed = (restarting.get(networkId)?.length ?? 0) > 1
      const addresses = addressesOf({ ip, ip6 })
      context.former.remember({ networkId, containerId, name, manager: PROGRAM, addresses, fixed, restarts })
    }
  }

  record(endpoint: EndpointRecord, container: DockerContainer): void {
    this.#created.delete(container.Id)
    const { networkId } = endpoint
    const addresses = addressesOf(endpoint).map(bareIp)
    this.#c.former.remember({
      networkId,
      addresses,
      containerId: container.Id,
      name: container.Name,
      manager: PROGRAM,
      fixed: hasChosen(container, addresses),
      restarts: hasRestartPolicy(container),
    })
  }

  /** Returns the records of the former addresses of Docker's containers that exist, as far as this node knows. */
  entries(): FormerAddress[] {
    return this.#c.former.all.filter(({ manager }) => manager === PROGRAM)
  }

  /** Remembers a container that was created and has not run yet. */
  created(id: string, name: string): void {
    this.#created.set(id, name)
  }

  /** Forgets which containers have not run yet. Call when events may have been missed. */
  forgetCreated(): void {
    this.#created.clear()
  }

  isUnstarted(id: string): boolean {
    return this.#created.has(id)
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
    former.orphan((entry) => known.has(entry) && !listed.has(entry.containerId))
    former.forget((entry) => known.has(entry) && listed.get(entry.containerId)?.includes(entry.networkId) === false)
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
    if (State === "created") this.#created.set(containerId, name)
    else this.#created.delete(containerId)
    for (const entry of entries)
      former.update(entry, {
        fixed: hasChosen(container, entry.addresses),
        ...(!TEMPORARY_NAME.test(name) && { name }),
      })
    for (const networkId of ["created", "exited"].includes(State) && !former.isFull ? unknown : [])
      former.remember({ networkId, containerId, name, manager: PROGRAM, addresses: [], fixed: false, restarts: false })
  }

  /**
   * Records that a container has stopped or left a network. Call while Docker deletes the endpoint; the inspection
   * waits until Docker is done. A container that runs on without the network was disconnected, and loses its address
   * there. Never throws.
   */
  async ended(endpoint: EndpointRecord): Promise<void> {
    const { api, state, former } = this.#c
    const { networkId, owner } = endpoint
    former.stopped({ networkId, addresses: addressesOf(endpoint).map(bareIp) })
    const container = owner?.id ? await api.container(owner.id).catch(() => null) : null
    if (!container?.State.Running) return
    const attachments = Object.values(container.NetworkSettings.Networks)
    if (attachments.some(({ NetworkID }) => state.networks.get(NetworkID) === networkId)) return
    former.forget((each) => each.containerId === container.Id && each.networkId === networkId)
  }

  /**
   * Returns the former addresses of the container that requests an address; a new container gets no `former`. If
   * several containers start together and the engine does not name them, the addresses of any one of them are returned.
   * At a boot such a guess needs a server, or other hosts would keep a name on an address that another container has
   * now. If no server answers, `StoppedContainers` later starts the containers one at a time.
   */
  async addressesForRequest(
    networkId: string,
    containerName: string | null,
  ): Promise<Pick<PlacedEndpoint, "former" | "needsServer">> {
    const unused = this.#c.former.unused(networkId).filter(({ manager }) => manager !== "podman")
    if (containerName !== null) return { former: unused.findLast(({ name }) => name === containerName) }
    // Fixed addresses are left out, because a container with an address that the user chose asks for it explicitly.
    const entries = unused.filter(({ fixed, reservation }) => !fixed && !reservation?.isAddressless)
    if (entries.length === 0) return {}
    if (await this.#isBooting()) {
      const starting = startingAtBoot(entries)
      return { former: starting.at(-1), needsServer: starting.length > 1 }
    }
    const candidates = await this.#candidates(entries).catch(() => [])
    return { former: (await this.#locked(candidates).catch(() => [])).at(-1)?.[1] }
  }

  /**
   * Returns the name of the starting container for which the user has chosen this address. The name is needed only to
   * take the address over from a failed node, so the engine is not asked unless a node has failed, nor while it boots.
   * Never rejects.
   */
  async nameOfRequest(address: string): Promise<string | undefined> {
    const { api, node } = this.#c
    const { nodes, alive } = node.clusterState
    if (!nodes.values().some(({ id, state }) => state === "member" && !alive.has(id))) return undefined
    if (await this.#isBooting()) return undefined
    const chosen = [canonicalIp(address) ?? address]
    const candidates = (await api.containers().catch(() => []))
      .filter((each) => each.State !== "running" && hasChosen(each, chosen))
      .map(({ Id, Name }): Candidate<string> => [Id, Name])
    const starting = await this.#locked(candidates.slice(0, INSPECTED_MAX)).catch(() => [])
    return starting.length === 1 ? starting[0]![1] : undefined
  }

  /**
   * Returns the containers that may be starting: stopped containers, and new containers with a former container's name.
   */
  async #candidates(entries: readonly FormerAddress[]): Promise<Candidate[]> {
    const { api, contact } = this.#c
    const stopped = entries.filter(({ manager }) => manager !== null).map((each): Candidate => [each.containerId, each])
    // Listing containers takes several milliseconds, so it is done only if no event has reported a new container.
    const created =
      this.#created.size > 0
        ? [...this.#created]
        : (await api.containers("created")).map(({ Id, Name }) => [Id, Name] as const)
    const recreated = created.flatMap(([id, name]): Candidate[] => {
      const entry = entries.findLast((each) => each.name === name.replace(TEMPORARY_NAME, ""))
      return entry ? [[id, entry]] : []
    })
    return [...stopped, ...recreated].slice(contact.isUp ? -INSPECTED_MAX : -INSPECTED_WITHOUT_SERVER_MAX)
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
    const inspect = async (candidate: Candidate<Entry>) => {
      const container = await api.container(candidate[0], done.signal).catch(nullIfNotFound)
      if (container === null) this.removed(candidate[0])
      blocked.delete(candidate)
    }
    const answered = Promise.allSettled(candidates.map(inspect))
    try {
      for (
        let round = 0;
        blocked.size > 0 && round < (blocked.size > 1 ? ROUNDS_FOR_SEVERAL : ROUNDS_FOR_ONE);
        round++
      ) {
        await api.ping()
        await Promise.race([answered, Bun.sleep(ROUND_PAUSE_MS)])
      }
      return [...blocked]
    } finally {
      done.abort()
    }
  }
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
