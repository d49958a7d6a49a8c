/**
 * `ovl attach --container NAME`: endpoints that follow their container into each new namespace. While the container is
 * stopped, the endpoint is `pending` and keeps its name and address. The endpoint's record has the container's name and id, so
 * nothing else has to survive a restart of the daemon or the host.
 */
import type { DataPlane } from "../../agent/dataplane/dataplane.ts"
import type { EndpointManager } from "../../agent/endpoints/endpoint-manager.ts"
import { nextFreeIfname, resolveNamespace, tenantDiffers } from "../../agent/endpoints/target-namespace.ts"
import type { LocalNode } from "../../agent/node-api.ts"
import { keepOnly } from "../../base/collections.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { EndpointUpdate } from "../../cluster/cluster.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import {
  type AttachSpec,
  type EndpointRecord,
  type LabelsAndHealth,
  withLabelsAndHealth,
} from "../../model/endpoints/endpoint.ts"
import { endpointsOfKind } from "../../model/endpoints/endpoint-kind.ts"
import type { ContainerLabels } from "../containers/container-labels.ts"
import { type ContainerManager, type FoundContainer, findRunning } from "./container-managers.ts"
import { findFollowed, ownerFor } from "./container-identity.ts"

/**
 * The time between two checks whether the namespaces of the containers of `attach --container` still exist. No timer
 * runs without such containers.
 */
const CHECK_INTERVAL_MS = 250
/** A stopped container is polled after this share of the time since it ended, and at least every `ASK_PAUSE_MAX_MS`. */
const POLL_BACKOFF_FACTOR = 0.1
const ASK_PAUSE_MAX_MS = 5_000

export interface FollowedContainersOptions {
  node: Pick<LocalNode, "id" | "clusterState" | "cluster" | "waitForRevision">
  endpoints: Pick<EndpointManager, "attach" | "detach" | "hasOtherTenant">
  dataplane: Pick<DataPlane, "presence" | "reconciler" | "settled">
  kernel: Pick<Kernel, "identify" | "observeWorkload">
  containerLabels: Pick<ContainerLabels, "fit" | "onNewSelector">
  managers: readonly ContainerManager[]
  /** Resolves when the cluster state has caught up with the cluster. */
  synced: Promise<void>
  log: Log
}

export class FollowedContainers {
  readonly #deps: FollowedContainersOptions
  /** Ids of endpoints whose container is waited for, or asked for its name. */
  readonly #busy = new Set<string>()
  /** When the name of a running container is checked next, by endpoint id. */
  readonly #nameCheckAt = new Map<string, number>()
  #timer: ReturnType<typeof setTimeout> | undefined
  #closed = false

  constructor(options: FollowedContainersOptions) {
    this.#deps = options
    void options.synced.then(() => this.#check())
    options.containerLabels.onNewSelector(() => Promise.all(this.#followed().map((each) => this.#checkRunning(each))))
  }

  /**
   * Attaches a running container by name. Errors: netns_ambiguous, and the errors of `findRunning` and
   * `EndpointManager.attach`.
   */
  async attach(container: string, spec: AttachSpec): Promise<EndpointRecord> {
    if (spec.netns !== undefined || spec.pid !== undefined)
      throw new OvlError("netns_ambiguous", "cannot attach: container cannot be combined with netns or pid")
    const found = await findRunning(this.#deps.managers, container)
    const { program, name, pid } = found
    const owner = ownerFor({ program, id: name, ifname: spec.ifname ?? "", followed: true }, found)
    const networkId = this.#deps.node.clusterState.get("networks", spec.network).id
    const labelsAndHealth = this.#labelsAndHealth({ networkId, labels: spec.labels }, found)
    const endpoint = await this.#deps.endpoints.attach({
      ...spec,
      ...labelsAndHealth,
      name: spec.name ?? name,
      pid,
      owner,
    })
    this.#check()
    return endpoint
  }

  close(): void {
    this.#closed = true
    clearTimeout(this.#timer)
  }

  #followed(): EndpointRecord[] {
    const { node } = this.#deps
    return endpointsOfKind(node.clusterState.endpointsOfNode(node.id), "followed")
  }

  #check(): void {
    const { node, dataplane } = this.#deps
    clearTimeout(this.#timer)
    const followed = this.#followed()
    keepOnly(this.#nameCheckAt, node.clusterState.endpoints)
    if (this.#closed || followed.length === 0) return
    this.#timer = setTimeout(() => this.#check(), CHECK_INTERVAL_MS)
    for (const endpoint of followed) {
      const { id } = endpoint
      if (this.#busy.has(id)) continue
      const isRunning = dataplane.presence.hasNamespace(endpoint)
      if (isRunning && performance.now() < (this.#nameCheckAt.get(id) ?? 0)) continue
      this.#busy.add(id)
      void (isRunning ? this.#checkRunning(endpoint) : this.#awaitContainer(id)).then(() => this.#busy.delete(id))
    }
  }

  /** Records the name, labels and health of a running container, and its id if the record lacks that. Never throws. */
  async #checkRunning(endpoint: EndpointRecord): Promise<void> {
    const manager = this.#managerOf(endpoint)
    this.#nameCheckAt.set(endpoint.id, performance.now() + (manager?.nameCheckMs ?? Number.POSITIVE_INFINITY))
    if (manager?.nameCheckMs === undefined || !manager.isPresent()) return
    try {
      const found = await findFollowed(manager, endpoint.owner!)
      if (found?.pid && this.#deps.kernel.identify(`/proc/${found.pid}/ns/net`) === endpoint.netnsId)
        await this.#record(endpoint, found)
    } catch (error) {
      this.#deps.log.debug("cannot check a container's name", { endpoint: endpoint.name, why: messageOf(error) })
    }
  }

  #managerOf({ owner }: EndpointRecord): ContainerManager | undefined {
    return this.#deps.managers.find(({ program }) => program === owner?.program)
  }

  /** Returns the labels and health to store, or undefined if the manager reports neither. */
  #labelsAndHealth(
    endpoint: Pick<EndpointRecord, "networkId" | "labels" | "containerLabels">,
    { labelled }: FoundContainer,
  ): LabelsAndHealth | undefined {
    if (!labelled) return undefined
    const given = Object.entries(endpoint.labels ?? {}).filter(([key]) => !endpoint.containerLabels?.includes(key))
    const fitted = this.#deps.containerLabels.fit(endpoint, labelled, Object.fromEntries(given))
    const keys = Object.keys(fitted.labels ?? {}).filter((key) => given.every(([own]) => own !== key))
    return keys.length > 0 ? { ...fitted, containerLabels: keys } : fitted
  }

  async #record(endpoint: EndpointRecord, found: FoundContainer): Promise<void> {
    const { node } = this.#deps
    const owner = ownerFor(endpoint.owner!, found)
    const labelsAndHealth = this.#labelsAndHealth(endpoint, found)
    const isLabelled = withLabelsAndHealth(endpoint, labelsAndHealth ?? endpoint) === endpoint
    if (isLabelled && Bun.deepEquals(owner, endpoint.owner)) return
    const { revision } = await node.cluster.updateEndpoints([{ id: endpoint.id, owner, labelsAndHealth }])
    await node.waitForRevision(revision)
  }

  /** Returns when the endpoint is in its container again, or gone. Never throws. */
  async #awaitContainer(id: string): Promise<void> {
    const { node, log } = this.#deps
    const endedAt = performance.now()
    const seen = { unknownSince: null }
    let reported = ""
    for (
      let endpoint = node.clusterState.endpoints.get(id);
      endpoint && !this.#closed;
      endpoint = node.clusterState.endpoints.get(id)
    ) {
      try {
        if (await this.#follow(endpoint, seen)) return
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

  /**
   * Looks for the container once, and moves the endpoint into it if it runs. Returns true if the endpoint was moved.
   */
  async #follow(endpoint: EndpointRecord, seen: { unknownSince: number | null }): Promise<boolean> {
    const { id, netns } = endpoint
    if (netns !== null) await this.#update({ id, netns: null, netnsId: null, state: "pending" })
    const manager = this.#managerOf(endpoint)
    if (!manager?.isPresent()) return false
    const found = await findFollowed(manager, endpoint.owner!)
    if (found === null || this.#hasOtherEndpoint(found, endpoint)) {
      seen.unknownSince ??= performance.now()
      if (performance.now() - seen.unknownSince >= manager.goneAfterMs) await this.#deps.endpoints.detach(id)
      return false
    }
    seen.unknownSince = null
    await this.#record(endpoint, found)
    // Check the namespace too, because a manager notices the end of a process later than the kernel does.
    if (found.pid === null || this.#deps.kernel.identify(`/proc/${found.pid}/ns/net`) === null) return false
    await this.#moveInto(endpoint, found.pid)
    return true
  }

  /** True if the container would take this endpoint over, but has been attached to its network already. */
  #hasOtherEndpoint(found: FoundContainer, { networkId, owner }: EndpointRecord): boolean {
    const { node } = this.#deps
    if (found.id === undefined || found.id === owner?.containerId) return false
    return node.clusterState
      .endpointsOfNode(node.id)
      .some((other) => other.networkId === networkId && other.owner?.containerId === found.id)
  }

  async #moveInto({ id, networkId, ifname, workload, tenant }: EndpointRecord, pid: number): Promise<void> {
    const { kernel, node } = this.#deps
    const namespace = resolveNamespace({ network: networkId, pid }, kernel)
    const network = node.clusterState.get("networks", networkId)
    if (this.#deps.endpoints.hasOtherTenant(namespace.path, network)) throw tenantDiffers(workload, network)
    const taken = kernel.observeWorkload(namespace.path)?.interfaces ?? []
    const workloadIfnames = [...node.clusterState.endpointsOfWorkload(workload, tenant)].map((each) => each.ifname)
    const free = taken.includes(ifname) ? nextFreeIfname([...taken, ...workloadIfnames]) : ifname
    await this.#update({ id, netns: namespace.path, netnsId: namespace.id, ifname: free, state: "up" })
  }

  async #update(update: EndpointUpdate): Promise<void> {
    const { node, dataplane } = this.#deps
    const { revision } = await node.cluster.updateEndpoints([update])
    await node.waitForRevision(revision)
    if (!this.#closed) dataplane.reconciler.reconcile()
    await dataplane.settled()
  }
}
