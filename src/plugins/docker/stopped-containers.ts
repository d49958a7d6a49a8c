/** Repairs stopped containers that Docker would not start again by itself, and reports those that stay stopped. */
import { keepOnly } from "../../base/collections.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { asOvlError, messageOf, nullIfNotFound } from "../../base/errors.ts"
import {
  type DockerContainer,
  type DockerNetwork,
  hasRestartPolicy,
  isInSwarm,
  type ListedContainer,
  STOPPED_STATES,
} from "./docker-api.ts"
import type { ContainerEndpoints } from "./endpoints/container-endpoints.ts"
import {
  failedStartProblem,
  replacedNetworkProblem,
  wasDriverDown,
  wasFirstNetworkMissing,
  wasInterrupted,
} from "./failed-starts.ts"
import { FirstNetworks } from "./first-networks.ts"
import type { PluginContext } from "./host.ts"
import type { Problem } from "../../model/problem.ts"

type Endpoints = Pick<ContainerEndpoints, "macs" | "hasInheritedOrphans">

export class StoppedContainers {
  readonly #c: PluginContext
  readonly #endpoints: Endpoints
  readonly #firstNetworks: FirstNetworks
  /** True if a start may have failed since the containers were last inspected. */
  mayHaveFailed = true
  #isStarting = false
  /** The last failure that was logged for each stopped container. */
  readonly #warned = new Map<string, string>()
  /** The warnings about containers that ovl keeps from starting, by container id. */
  readonly #failures = new Map<string, Problem>()
  /** The stopped containers that refer to another driver's removed network, with the name that is now ovl's. */
  #replaced = new Map<string, string>()

  constructor(context: PluginContext, endpoints: Endpoints) {
    this.#c = context
    this.#endpoints = endpoints
    this.#firstNetworks = new FirstNetworks(context)
  }

  problems(): Problem[] {
    return [...this.#failures.values(), ...this.#firstNetworks.problems()]
  }

  /** Ends the warning about a container. Call when it has started or was removed. */
  forgetFailure(id: string): void {
    this.#failures.delete(id)
  }

  /**
   * Reconnects stopped containers to recreated networks, and starts containers that failed because ovl was down
   * or their first network is missing. `networks` are Docker's networks of this driver, and `containers` are all
   * its containers.
   */
  async repair(networks: readonly DockerNetwork[], containers: readonly ListedContainer[]): Promise<void> {
    const { state } = this.#c
    const ids = new Map(networks.map(({ Name, Id }) => [Name, Id]))
    const isOurs = ({ NetworkSettings }: ListedContainer) =>
      Object.entries(NetworkSettings.Networks).some(
        ([name, { NetworkID }]) => ids.has(name) || state.removed.has(NetworkID),
      )
    const ours = containers.filter(isOurs)
    await this.#firstNetworks.compare(ours)
    const stopped = ours.filter(({ State }) => STOPPED_STATES.includes(State))
    const stoppedIds = new Set(stopped.map(({ Id }) => Id))
    for (const byId of [this.#warned, this.#failures]) keepOnly(byId, stoppedIds)
    this.#endpoints.macs.keepRefusals(stoppedIds)
    await this.#finishReconnection()
    for (const { Id, NetworkSettings } of stopped.filter(({ State }) => State === "exited"))
      for (const [name, { NetworkID }] of Object.entries(NetworkSettings.Networks)) {
        const former = state.removed.get(NetworkID)
        if (former && former === state.networks.get(ids.get(name) ?? "")) await this.#reconnect(Id, name, former)
      }
    this.#replaced = this.#findReplaced(stopped, ids)
    // A reported container is inspected again, because its name or its restart policy may have changed.
    // A start without the first network fails before any call of ovl, so a moved container is always inspected.
    const suspects = stopped.filter(
      ({ Id }) =>
        this.mayHaveFailed || this.#failures.has(Id) || state.movedContainers.has(Id) || this.#replaced.has(Id),
    )
    // A container is listed as restarting until its failed start is undone. The inspection waits for that.
    const restarting = ours.filter(({ State }) => this.mayHaveFailed && State === "restarting")
    // An endpoint that an interrupted start has left still has the container's address.
    if (!this.#isStarting && !this.#endpoints.hasInheritedOrphans) void this.#startFailed([...suspects, ...restarting])
  }

  /**
   * Finds the containers that were stopped while a network of ovl took the name of their network. `ids` are the ids of
   * ovl's networks in Docker, by name. ovl does not connect such a container, since that would show it to other hosts.
   */
  #findReplaced(stopped: readonly ListedContainer[], ids: ReadonlyMap<string, string>): Map<string, string> {
    const replaced = new Map<string, string>()
    for (const { Id, NetworkSettings } of stopped)
      for (const [name, { NetworkID }] of Object.entries(NetworkSettings.Networks)) {
        // Until a container's first start, the field is empty or has the name or short id that its creator gave.
        const isFound = ids.get(name)?.startsWith(NetworkID) || ids.has(NetworkID)
        if (ids.has(name) && !isFound && !this.#c.state.removed.has(NetworkID)) replaced.set(Id, name)
      }
    return replaced
  }

  /**
   * Connects a stopped container to a recreated network. Containers refer to networks by id, and a network that is
   * recreated after `docker network prune` has a new id.
   */
  async #reconnect(id: string, network: string, networkId: string): Promise<void> {
    const { api, state } = this.#c
    const { State, NetworkSettings } = await api.container(id)
    const attachment = NetworkSettings.Networks[network]
    if (State.Running || !attachment) return
    state.reconnection = { container: id, network, networkId, settings: { ...attachment, NetworkID: "" } }
    state.changed(0)
    await dataDisk.commit()
    await api.disconnect(network, id)
    await this.#finishReconnection()
  }

  /**
   * Finishes moving a stopped container to its recreated network, as saved in `state.reconnection`. Throws if Docker
   * does not answer; the next comparison with Docker's state then tries again, even after a restart.
   */
  async #finishReconnection(): Promise<void> {
    const { api, state, node } = this.#c
    if (state.reconnection === null) return
    const { container, network, networkId, settings } = state.reconnection
    // Connect only if ovl's network still exists: its name may have passed to another network while the daemon was
    // down.
    if (networkId === undefined || node.clusterState.networks.has(networkId))
      await api.connect(network, container, settings).catch((error) => {
        if (asOvlError(error).kind === "unavailable") throw error
        this.#warn(container)(error)
      })
    state.reconnection = null
    state.changed()
  }

  /**
   * Starts the containers whose start failed for lack of ovl. Docker abandons a restart policy after a failed start, as
   * when it boots before ovl (moby/libnetwork#813). Containers are started one at a time, so that each gets its former
   * address. The others are reported afterwards, because a user who follows the hint starts a container too.
   */
  async #startFailed(stopped: readonly ListedContainer[]): Promise<void> {
    this.mayHaveFailed = false
    this.#isStarting = true
    const left: string[] = []
    for (const each of stopped) if (await this.#startIfFailed(each).catch(this.#warn(each.Id))) left.push(each.Id)
    for (const id of left) await this.#reportIfStopped(id).catch(this.#warn(id))
    this.#isStarting = false
  }

  /** Resolves with true if the container is stopped, and ovl does not try to start it. */
  async #startIfFailed({ Id: id, State }: ListedContainer): Promise<boolean> {
    const { api, log } = this.#c
    const container = await this.#inspectStopped(id)
    if (!container) return false
    const needsPlaceholder = wasFirstNetworkMissing(container) && (await this.#firstNetworks.mayStart(container))
    const maySucceed = this.#endpoints.macs.learnFromError(container) || wasDriverDown(container) || needsPlaceholder
    // Docker does not apply the restart policy of a container that has never run. An interrupted start is completed,
    // except for a new container without a policy: its caller may repeat `docker run`, and a job would then run twice.
    const reasons = [State !== "created", hasRestartPolicy(container)]
    const isWanted = wasInterrupted(container) ? reasons.some(Boolean) : reasons.every(Boolean)
    if (!maySucceed || !isWanted) {
      // Another error may be that of a start during a shutdown, after which the container is due at the next boot.
      if (container.State.Error === "" || wasFirstNetworkMissing(container)) this.#firstNetworks.leaveStopped(id)
      return true
    }
    const started = needsPlaceholder ? this.#firstNetworks.start(container) : api.start(id)
    await started.catch(async (error) => {
      await this.#reportIfStopped(id)
      throw error
    })
    log.info("started a container that Docker could not start without ovl", { container: container.Name })
    return false
  }

  /** Resolves with null, and ends the warning, if the container runs or was removed. */
  async #inspectStopped(id: string): Promise<DockerContainer | null> {
    const container = await this.#c.api.container(id).catch(nullIfNotFound)
    if (container && !container.State.Running) return container
    this.forgetFailure(id)
    return null
  }

  async #reportIfStopped(id: string): Promise<void> {
    const container = await this.#inspectStopped(id)
    if (!container) return
    const hasSwarm = wasFirstNetworkMissing(container) && isInSwarm(await this.#c.api.info())
    const replaced = this.#replaced.get(container.Id)
    const problem =
      replaced === undefined
        ? failedStartProblem(this.#c, container, hasSwarm)
        : replacedNetworkProblem(this.#c, container, replaced)
    if (problem) this.#failures.set(container.Id, problem)
    else this.forgetFailure(container.Id)
  }

  #warn(container: string): (error: unknown) => void {
    return (error) => {
      const why = messageOf(error)
      if (this.#warned.get(container) !== why) this.#c.log.warn("cannot repair a stopped container", { container, why })
      this.#warned.set(container, why)
    }
  }
}
