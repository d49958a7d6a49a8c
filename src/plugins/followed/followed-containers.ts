/**
 * `ovl attach --container NAME`: endpoints that follow their container into each new namespace. While the container is
 * stopped, the endpoint is `pending` and keeps its name and address. The endpoint's record names the container, so nothing else
 * has to survive a restart of the daemon or the host.
 */
import type { DataPlane } from "../../agent/dataplane/dataplane.ts"
import type { EndpointManager } from "../../agent/endpoints/endpoint-manager.ts"
import { nextFreeIfname, resolveNamespace } from "../../agent/endpoints/target-namespace.ts"
import type { LocalMember } from "../../agent/services.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { EndpointUpdate } from "../../cluster/cluster.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { AttachSpec, EndpointRecord } from "../../model/endpoint.ts"
import { type EndpointOfKind, endpointsOfKind } from "../../model/endpoint-kind.ts"
import { type ContainerManager, findRunning } from "./container-managers.ts"

/** Time between two checks of the namespaces. There is no timer without followed endpoints. */
const CHECK_INTERVAL_MS = 250
/** The manager of a stopped container is asked after a tenth of the time since its end, and at least this often. */
const POLL_BACKOFF_FACTOR = 0.1
const ASK_PAUSE_MAX_MS = 5_000

export interface FollowedContainersOptions {
  node: Pick<LocalMember, "id" | "catalog" | "cluster" | "waitForRevision">
  endpoints: Pick<EndpointManager, "attach" | "detach">
  dataplane: Pick<DataPlane, "presence" | "reconcile">
  kernel: Pick<Kernel, "identify" | "observeWorkload">
  managers: readonly ContainerManager[]
  /** Resolves when the catalog has caught up with the cluster. */
  synced: Promise<void>
  log: Log
}

export class FollowedContainers {
  readonly #o: FollowedContainersOptions
  /** Ids of endpoints whose container is waited for. */
  readonly #waiting = new Set<string>()
  #timer: ReturnType<typeof setTimeout> | undefined
  #closed = false

  constructor(options: FollowedContainersOptions) {
    this.#o = options
    void options.synced.then(() => this.#check())
  }

  /** Errors: netns_ambiguous, those of `findRunning` and of an attach. */
  async attach(container: string, spec: AttachSpec): Promise<EndpointRecord> {
    if (spec.netns !== undefined || spec.pid !== undefined)
      throw new OvlError("netns_ambiguous", "cannot attach: container cannot be combined with netns or pid", {
        kind: "usage",
      })
    const { program, name, pid } = await findRunning(this.#o.managers, container)
    const owner = { program, id: name, ifname: spec.ifname ?? "", followed: true }
    const endpoint = await this.#o.endpoints.attach({ ...spec, name: spec.name ?? name, pid, owner })
    this.#check()
    return endpoint
  }

  close(): void {
    this.#closed = true
    clearTimeout(this.#timer)
  }

  #check(): void {
    const { node, dataplane } = this.#o
    clearTimeout(this.#timer)
    const followed = endpointsOfKind(node.catalog.endpointsOfNode(node.id), "followed")
    if (this.#closed || followed.length === 0) return
    this.#timer = setTimeout(() => this.#check(), CHECK_INTERVAL_MS)
    for (const endpoint of followed) {
      if (this.#waiting.has(endpoint.id) || dataplane.presence.hasNamespace(endpoint)) continue
      this.#waiting.add(endpoint.id)
      void this.#awaitContainer(endpoint).then(() => this.#waiting.delete(endpoint.id))
    }
  }

  /** Returns when the endpoint is in its container again, or gone. Never throws. */
  async #awaitContainer({ id, program, container }: EndpointOfKind<"followed">): Promise<void> {
    const { node, log } = this.#o
    const endedAt = performance.now()
    const seen = { unknownSince: null }
    let reported = ""
    for (
      let endpoint = node.catalog.endpoints.get(id);
      endpoint && !this.#closed;
      endpoint = node.catalog.endpoints.get(id)
    ) {
      try {
        if (await this.#follow(endpoint, { program, container }, seen)) return
      } catch (error) {
        const why = messageOf(error)
        if (why !== reported) log.warn("cannot follow a container, will retry", { endpoint: endpoint.name, why })
        reported = why
      }
      await Bun.sleep(
        Math.min(CHECK_INTERVAL_MS + (performance.now() - endedAt) * POLL_BACKOFF_FACTOR, ASK_PAUSE_MAX_MS),
      )
    }
  }

  /** One step; true if the endpoint is in its container. */
  async #follow(
    endpoint: EndpointRecord,
    { program, container }: { program: string; container: string },
    seen: { unknownSince: number | null },
  ): Promise<boolean> {
    const { id, netns } = endpoint
    if (netns !== null) await this.#update({ id, netns: null, netnsId: null, state: "pending" })
    const manager = this.#o.managers.find((each) => each.program === program)
    if (!manager?.isPresent()) return false
    const found = await manager.find(container)
    // Docker and Podman also find another container whose id begins with the name.
    if (found?.name !== container) {
      seen.unknownSince ??= performance.now()
      if (performance.now() - seen.unknownSince >= manager.goneAfterMs) await this.#o.endpoints.detach(id)
      return false
    }
    seen.unknownSince = null
    // A manager notices the end of a process later than the kernel.
    if (found.pid === null || this.#o.kernel.identify(`/proc/${found.pid}/ns/net`) === null) return false
    await this.#moveInto(endpoint, found.pid)
    return true
  }

  async #moveInto({ id, networkId, ifname, workload }: EndpointRecord, pid: number): Promise<void> {
    const { kernel, node } = this.#o
    const namespace = resolveNamespace({ network: networkId, pid }, kernel)
    const taken = kernel.observeWorkload(namespace.path)?.interfaces ?? []
    const workloadIfnames = [...node.catalog.endpointsOfWorkload(workload)].map((each) => each.ifname)
    const free = taken.includes(ifname) ? nextFreeIfname([...taken, ...workloadIfnames]) : ifname
    await this.#update({ id, netns: namespace.path, netnsId: namespace.id, ifname: free, state: "up" })
  }

  async #update(update: EndpointUpdate): Promise<void> {
    const { node, dataplane } = this.#o
    const { revision } = await node.cluster.updateEndpoints([update])
    await node.waitForRevision(revision)
    if (!this.#closed) dataplane.reconcile()
  }
}
