/**
 * Keeps Docker's networks equal to the cluster's: each one is a Docker network of the same name, with ovl's IPAM.
 * A network that a user created with Docker's own IPAM, which knows one host only, is replaced by such a one.
 */
import { asOvlError, messageOf, OvlError } from "../../../base/errors.ts"
import type { NetworkRecord } from "../../../model/network.ts"
import type { Problem } from "../../../model/node.ts"
import { DRIVER, type DockerNetwork, type ListedContainer, nullIfNotFound } from "../docker-api.ts"
import type { PluginContext } from "../host.ts"
import { NetworkAdoption } from "./network-adoption.ts"
import { creationOf, isCreatedByDocker, NETWORK_OPTION, PLACEHOLDER_SUBNET } from "./network-spec.ts"
import { disconnectAll } from "./network-removal.ts"

/**
 * `docker network create` has printed the id of the replaced network. A network with that id as its name keeps it
 * valid for this long, and while a container refers to it. Docker has no other way to keep an id, or to hide a network.
 */
const PRINTED_ID_KEPT_MS = 15_000
const PRINTED_ID = /^[0-9a-f]{64}$/
/** Compose refers to its networks by name. */
const COMPOSE_LABEL = "com.docker.compose.network"
/** How long a network that Docker is creating is waited for, and the pause between two requests. */
const SHOWN_TIMEOUT_MS = 2_000
const SHOWN_PAUSE_MS = 2

export class NetworkMirror {
  readonly adoption: NetworkAdoption
  readonly #c: PluginContext
  /** The last change in progress, by network name. Docker before 25 accepts two concurrent creations of one name. */
  readonly #turns = new Map<string, Promise<unknown>>()
  /** Ids of Docker networks that this class is removing. */
  readonly #removing = new Set<string>()
  /** When printed ids expire, on the monotonic clock. */
  readonly #printed = new Map<string, number>()
  /** Why networks differed in the last comparison, by name. */
  #failures = new Map<string, OvlError>()

  constructor(context: PluginContext) {
    this.#c = context
    this.adoption = new NetworkAdoption(context)
  }

  /** False while a comparison is due soon. */
  get isSettled(): boolean {
    return this.#printed.size === 0 && !this.#failures.values().some(({ kind }) => kind === "unavailable")
  }

  problems(): Problem[] {
    return [...this.#failures].map(([name, { message, hint }]) => ({
      code: "docker_network_differs",
      message: `network ${name} differs between Docker and ovl: ${message}`,
      hint: hint ?? "compare `docker network ls` with `ovl network ls`; ovl tries again by itself",
      level: "warning",
    }))
  }

  /** The id of the cluster's network. Errors: docker_network_unknown, and those of a network's creation. */
  async networkIdOf(dockerId: string): Promise<string> {
    const known = this.#c.state.networks.get(dockerId)
    if (known !== undefined) return known
    const network = await this.#c.api.network(dockerId).catch(() => null)
    if (network) return (await this.adoption.networkOf(network)).id
    throw networkUnknown(dockerId)
  }

  /**
   * Call while Docker creates a network. The user's next command may need the replacement, so this does not wait for
   * Docker's event, which comes only when the user has the answer too. Never throws.
   */
  async created(dockerId: string): Promise<void> {
    const end = performance.now() + SHOWN_TIMEOUT_MS
    try {
      while (performance.now() < end) {
        await Bun.sleep(SHOWN_PAUSE_MS)
        const network = await this.#c.api.network(dockerId).catch(nullIfNotFound)
        if (network) return await this.#ensureManaged(network)
      }
    } catch (error) {
      this.#c.log.debug("new network of Docker not replaced yet, will retry", { why: messageOf(error) })
    }
  }

  /** Call while Docker removes a network. One that Docker created and nobody uses goes everywhere. Never throws. */
  async removed(dockerId: string): Promise<void> {
    const { state, node, log } = this.#c
    const network = node.catalog.networks.get(state.networks.get(dockerId) ?? "")
    state.setNetwork(dockerId, null)
    if (this.#removing.has(dockerId) || !network || !isCreatedByDocker(network)) return
    try {
      const removal = node.cluster.removeNetwork({ id: network.id, force: false })
      const applied = removal.then(({ revision }) => node.waitForRevision(revision))
      // A comparison must not create it again meanwhile.
      void this.#inTurn(network.name, () => applied).catch(() => {})
      await applied
    } catch (error) {
      log.info("a network removed in Docker stays in the cluster", { network: network.name, why: messageOf(error) })
    }
  }

  /** Takes Docker's networks and containers, and creates, replaces and removes networks. Never throws. */
  async compare(networks: readonly DockerNetwork[], containers: readonly ListedContainer[]): Promise<void> {
    const { node, log } = this.#c
    const failures = new Map<string, OvlError>()
    const note = (name: string) => (error: unknown) => void failures.set(name, asOvlError(error))
    for (const [id, end] of this.#printed) if (end < performance.now()) this.#printed.delete(id)
    for (const network of networks) await this.#compareOne(network, containers).catch(note(network.Name))
    const names = new Set(networks.map(({ Name }) => Name))
    for (const { id, name } of [...node.catalog.networks.values()])
      if (!names.has(name)) await this.#inTurn(name, () => this.#createIfMissing(id)).catch(note(name))
    for (const [network, { message }] of failures)
      if (this.#failures.get(network)?.message !== message)
        log.warn("network differs between Docker and ovl", { network, why: message })
    this.#failures = failures
  }

  async #compareOne(network: DockerNetwork, containers: readonly ListedContainer[]): Promise<void> {
    const { Id, Name } = network
    const isPrinted = PRINTED_ID.test(Name) && isManaged(network)
    if (isPrinted && !this.#printed.has(Name) && !containers.some((each) => refersTo(each, Name)))
      return this.#remove(Id)
    try {
      await this.#ensureManaged(network)
    } catch (error) {
      if (asOvlError(error).code !== "network_not_found") throw error
      // After `ovl network rm --force`, Docker still counts the containers.
      await disconnectAll(this.#c.api, network)
      await this.#remove(Id)
    }
  }

  async #ensureManaged(network: DockerNetwork): Promise<void> {
    if (isManaged(network)) await this.adoption.networkOf(network)
    else await this.#inTurn(network.Name, () => this.#replace(network.Id))
  }

  async #replace(dockerId: string): Promise<void> {
    const network = await this.#c.api.network(dockerId).catch(nullIfNotFound)
    // After a replacement, Docker finds the network that has this id as its name.
    if (network?.Id !== dockerId) return
    const record = await this.adoption.networkOf(network)
    if (Object.keys(network.Containers ?? {}).length > 0) throw stillUnmanaged(network.Name)
    const replaced = this.#remove(dockerId).then(() => this.#create(record, network.Name))
    if (network.Labels?.[COMPOSE_LABEL] !== undefined) return replaced
    this.#printed.set(dockerId, performance.now() + PRINTED_ID_KEPT_MS)
    // Without labels, so that filters find the network once.
    await Promise.all([replaced, this.#create({ ...record, labels: {} }, dockerId)])
  }

  async #createIfMissing(networkId: string): Promise<void> {
    const record = this.#c.node.catalog.networks.get(networkId)
    if (!record) return
    // Docker also finds a network by the beginning of its id.
    const present = await this.#c.api.network(record.name).catch(() => null)
    if (present?.Name !== record.name || present.Driver !== DRIVER) await this.#create(record, record.name)
  }

  async #create(record: NetworkRecord, Name: string): Promise<void> {
    await this.#c.api.createNetwork({ ...creationOf(record), Name })
  }

  async #remove(dockerId: string): Promise<void> {
    this.#removing.add(dockerId)
    try {
      await this.#c.api.removeNetwork(dockerId).catch(nullIfNotFound)
    } finally {
      this.#removing.delete(dockerId)
    }
  }

  async #inTurn(name: string, change: () => Promise<void>): Promise<void> {
    const turn = (this.#turns.get(name) ?? Promise.resolve()).then(change, change)
    this.#turns.set(name, turn)
    try {
      await turn
    } finally {
      if (this.#turns.get(name) === turn) this.#turns.delete(name)
    }
  }
}

/** True if the network's addresses come from the cluster. */
function isManaged({ IPAM }: DockerNetwork): boolean {
  const hasSubnet = !IPAM.Config?.some(({ Subnet }) => Subnet === PLACEHOLDER_SUBNET)
  return IPAM.Driver === DRIVER && IPAM.Options?.[NETWORK_OPTION] !== undefined && hasSubnet
}

function refersTo({ NetworkSettings }: ListedContainer, printedId: string): boolean {
  return Object.entries(NetworkSettings.Networks).some(([name, { NetworkID }]) => [name, NetworkID].includes(printedId))
}

function stillUnmanaged(name: string): OvlError {
  return new OvlError("docker_network_unknown", `a container joined ${name} before ovl managed its addresses`, {
    kind: "unavailable",
    hint: "further containers of this host may be refused an address; stop those on the network once for 5 s",
  })
}

export function networkUnknown(id: string): OvlError {
  return new OvlError("docker_network_unknown", `network ${id.slice(0, 12)} of Docker: not known to ovl yet`, {
    kind: "unavailable",
    hint: "try again in a second; `docker network ls` and `ovl network ls` list the networks",
  })
}
