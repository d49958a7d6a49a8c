/**
 * Handles containers that have left their first network, the one with which they were created. Docker keeps its name in
 * `HostConfig.NetworkMode`, which no call can change, and looks it up at each start (normalizeNetMode in moby's
 * daemon/container_operations.go). Any local network of that name lets the start pass.
 */
import { keepOnly } from "../../base/collections.ts"
import { nullIfNotFound } from "../../base/errors.ts"
import { COMPOSE_ONE_OFF_LABEL } from "../../model/labels.ts"
import { type DockerContainer, type DockerNetwork, hasVersion, isInSwarm, type ListedContainer } from "./docker-api.ts"
import { nextStartProblem } from "./failed-starts.ts"
import type { PluginContext } from "./host.ts"
import type { Problem } from "../../model/problem.ts"

/** Marks the network that stands in for a container's first network during one start. */
const PLACEHOLDER_LABEL = "ovl.placeholder"
/** The versions of Docker that look the first network up. */
const REFUSING_VERSIONS = ">=24.0.7"
/** ovl gives up on a container that has crashed more often than this, each time within IN_A_ROW_MS of its start. */
const RESTARTS_IN_A_ROW_MAX = 5
const IN_A_ROW_MS = 60_000
const BUILT_IN_MODE = /^(|default|bridge|host|none|container:.*)$/

export function hasLeftFirstNetwork({
  HostConfig: { NetworkMode: first },
  NetworkSettings,
}: DockerContainer | ListedContainer): boolean {
  if (BUILT_IN_MODE.test(first)) return false
  // The user may have named the network by its id, or by the beginning of its id.
  return !Object.entries(NetworkSettings.Networks).some(
    ([name, { NetworkID }]) => name === first || NetworkID.startsWith(first),
  )
}

export class FirstNetworks {
  readonly #c: PluginContext
  /** The warnings about running containers whose next start will fail. */
  #warnings: Problem[] = []
  /** The restarts of each container that ovl has started, and the time of that start on the monotonic clock. */
  readonly #restarts = new Map<string, { count: number; at: number }>()
  #isStarting = false
  /** An earlier run of the daemon may have ended during a start, and left its placeholder. */
  #mayHavePlaceholder = true

  constructor(context: PluginContext) {
    this.#c = context
  }

  problems(): Problem[] {
    return this.#warnings
  }

  /**
   * Finds the running containers whose first network is missing. `containers` are all those on networks of ovl. Docker
   * is asked only about the containers that have left their first network.
   */
  async compare(containers: readonly ListedContainer[]): Promise<void> {
    const { api, state } = this.#c
    if (this.#mayHavePlaceholder && !this.#isStarting) await this.#removePlaceholders()
    const moved = containers.filter(hasLeftFirstNetwork)
    const running: DockerContainer[] = []
    for (const [first, group] of Map.groupBy(moved, ({ HostConfig }) => HostConfig.NetworkMode)) {
      if (await this.#isLocal(first)) continue
      for (const { Id } of group.filter(({ State }) => ["running", "paused"].includes(State))) {
        const container = await api.container(Id).catch(nullIfNotFound)
        if (container && mayStartAgain(container)) running.push(container)
      }
    }
    // The containers of an older engine are recorded too, because their first failure comes with its upgrade.
    const stillMoved = state.movedContainers.intersection(new Set(moved.map(({ Id }) => Id)))
    state.setMovedContainers(stillMoved.union(new Set(running.map(({ Id }) => Id))))
    keepOnly(this.#restarts, state.movedContainers)
    const engine = running.length > 0 ? await api.info() : null
    const refuses = engine !== null && hasVersion(engine, REFUSING_VERSIONS)
    this.#warnings = refuses ? running.map((each) => nextStartProblem(this.#c, each, isInSwarm(engine))) : []
  }

  /**
   * Whether `start` may be called for a container that has failed for lack of its first network. ovl must have seen the
   * container run without that network: one that failed long ago may have a successor with the same volumes.
   */
  async mayStart(container: DockerContainer): Promise<boolean> {
    const { api, state } = this.#c
    const limit = container.HostConfig.RestartPolicy.MaximumRetryCount || RESTARTS_IN_A_ROW_MAX
    if (!state.movedContainers.has(container.Id) || this.#restartsOf(container) > limit) return false
    // In a swarm, a placeholder could keep Docker from setting up the swarm's network of that name.
    return !isInSwarm(await api.info())
  }

  /**
   * Records that a container stays stopped, so that ovl does not start it before it has run again. Its user may rely on
   * that, and `docker stop` of a stopped container leaves no trace.
   */
  leaveStopped(id: string): void {
    const { state } = this.#c
    if (state.movedContainers.has(id)) state.setMovedContainers(state.movedContainers.difference(new Set([id])))
    this.#restarts.delete(id)
  }

  /**
   * Starts a container while a placeholder has the name of its first network. The placeholder does not stay, because
   * the user may want the name for a real network.
   */
  async start(container: DockerContainer): Promise<void> {
    const { api } = this.#c
    const { Id, HostConfig } = container
    this.#restarts.set(Id, { count: this.#restartsOf(container), at: performance.now() })
    if (await this.#isLocal(HostConfig.NetworkMode)) return api.start(Id)
    this.#isStarting = true
    this.#mayHavePlaceholder = true
    try {
      await api.createPlaceholderNetwork(HostConfig.NetworkMode, { [PLACEHOLDER_LABEL]: "true" })
      await api.start(Id)
    } finally {
      await this.#removePlaceholders().finally(() => {
        this.#isStarting = false
      })
    }
  }

  /**
   * Counts the restarts of a failed container, including the one that has just failed. Docker's own count begins again
   * with each start by ovl. Without a limit in the restart policy, only restarts in quick succession count.
   */
  #restartsOf({ Id, HostConfig, RestartCount }: DockerContainer): number {
    const last = this.#restarts.get(Id)
    if (HostConfig.RestartPolicy.MaximumRetryCount) return (last?.count ?? 0) + RestartCount
    const isInARow = last !== undefined && performance.now() - last.at < IN_A_ROW_MS
    return (isInARow ? last.count : 0) + Math.min(RestartCount, 1)
  }

  async #removePlaceholders(): Promise<void> {
    const { api } = this.#c
    for (const { Id } of (await api.allNetworks()).filter(isPlaceholder))
      await api.removeNetwork(Id).catch(nullIfNotFound)
    this.#mayHavePlaceholder = false
  }

  /** Whether a start finds the network without a placeholder. */
  async #isLocal(name: string): Promise<boolean> {
    const network = await this.#c.api.network(name).catch(nullIfNotFound)
    // A swarm's network is on a host only while a container there uses it.
    return network !== null && network.Scope !== "swarm" && !isPlaceholder(network)
  }
}

function isPlaceholder({ Labels }: DockerNetwork): boolean {
  return Labels?.[PLACEHOLDER_LABEL] !== undefined
}

function mayStartAgain({ HostConfig, Config }: DockerContainer): boolean {
  return !HostConfig.AutoRemove && Config?.Labels?.[COMPOSE_ONE_OFF_LABEL] !== "True"
}
