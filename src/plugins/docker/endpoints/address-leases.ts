/**
 * Gives a container that starts again its former addresses. They are not reserved meanwhile, but the cluster gives out
 * a freed address only after all others.
 *
 * Before Docker 29 a request for an address does not name its container. The engine holds a container's lock while it
 * starts it (containerStart in daemon/start.go), so the request is from the one container that cannot be inspected now.
 */
import { nullIfNotFound } from "../../../base/errors.ts"
import { bareIp } from "../../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../../model/endpoint.ts"
import { type DockerContainer, hasRestartPolicy } from "../docker-api.ts"
import type { PluginContext } from "../host.ts"
import type { Lease } from "../saved-state.ts"

const LEASES_MAX = 4_096
/** Stopped containers of a network that are inspected for one request: those that ran last. */
const INSPECTED_MAX = 32
/**
 * An inspection counts as blocked after this many pings of the engine, so a busy engine gets more time. If several are
 * blocked, more rounds follow, since some of the containers may only be stopping.
 */
const ROUNDS_FOR_ONE = 8
const ROUNDS_FOR_SEVERAL = 24
const ROUND_PAUSE_MS = 4
/** An engine without an open event stream that does not answer in this time is booting. */
const BOOTING_AFTER_MS = 500

export class AddressLeases {
  readonly #c: PluginContext
  /** Shared by the requests of a boot, so that only the first one waits. */
  #booting: Promise<boolean> | null = null

  constructor(context: PluginContext) {
    this.#c = context
  }

  record({ id, networkId, ip, ip6 }: EndpointRecord, container: DockerContainer): void {
    const { state } = this.#c
    const lease: Lease = {
      networkId,
      endpointId: id,
      containerId: container.Id,
      containerName: container.Name,
      restarts: hasRestartPolicy(container),
      ip: bareIp(ip),
      ...(ip6 ? { ip6: bareIp(ip6) } : {}),
    }
    this.forget((each) => each.networkId === networkId && (each.containerId === container.Id || each.ip === lease.ip))
    state.leases = [...state.leases.slice(1 - LEASES_MAX), lease]
    state.save()
  }

  forget(isMeant: (lease: Lease) => boolean): void {
    const { state } = this.#c
    if (!state.leases.some(isMeant)) return
    state.leases = state.leases.filter((each) => !isMeant(each))
    state.save()
  }

  /**
   * Call while Docker deletes an endpoint; the inspection waits until it is done. A container that runs on without the
   * network was disconnected, and keeps no claim there. Never throws.
   */
  async forgetIfDisconnected(endpointId: string): Promise<void> {
    const { api, state } = this.#c
    const lease = state.leases.find((each) => each.endpointId === endpointId)
    const container = lease && (await api.container(lease.containerId).catch(() => null))
    if (!lease || !container?.State.Running) return
    const networkIds = Object.values(container.NetworkSettings.Networks).map(({ NetworkID }) =>
      state.networks.get(NetworkID),
    )
    if (!networkIds.includes(lease.networkId)) this.forget((each) => each === lease)
  }

  /** Null for a new container, and where several containers start together on an engine that does not name them. */
  async ofRequest(networkId: string, containerName: string | null): Promise<Lease | null> {
    const { state, node } = this.#c
    const stopped = state.leases.filter(
      (each) => each.networkId === networkId && !node.catalog.endpoints.has(each.endpointId),
    )
    if (containerName !== null) return stopped.findLast((each) => each.containerName === containerName) ?? null
    if (stopped.length === 0) return null
    const starting = (await this.#isBooting())
      ? stopped.filter(({ restarts }) => restarts)
      : await this.#locked(stopped.slice(-INSPECTED_MAX)).catch(() => [])
    // A guess could swap the addresses of two containers, which is worse than new ones.
    return starting.length === 1 ? starting[0]! : null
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

  async #locked(leases: Lease[]): Promise<Lease[]> {
    const { api } = this.#c
    const blocked = new Set(leases)
    const done = new AbortController()
    const inspect = async (lease: Lease) => {
      const container = await api.container(lease.containerId, done.signal).catch(nullIfNotFound)
      if (container === null) this.forget((each) => each === lease)
      blocked.delete(lease)
    }
    const answered = Promise.allSettled(leases.map(inspect))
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
