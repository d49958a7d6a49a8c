/**
 * Keeps a client namespace with a WireGuard device for each network that has WireGuard clients on this node. Routing
 * follows the cluster state at once, so it is in place when the node acknowledges a change. The device follows in the
 * background.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { type EndpointRecord, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { clientNamespacePath } from "../../model/endpoints/daemon-namespaces.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { clientDeviceName, type ClientNamespaceState } from "../../model/wireguard/client-namespace.ts"
import { desiredClientNamespace } from "../../overlay/desired-wireguard.ts"
import type { AgentContext } from "../components.ts"
import type { Reconciler } from "../dataplane/reconciler.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import type { DaemonNamespaces } from "../namespaces/daemon-namespaces.ts"
import { outdatedServers } from "./outdated-servers.ts"
import type { ServerConfigs } from "./server-configs.ts"
import { expiryOf } from "./client-expiry.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** How often the devices are checked. The kernel reports neither a change of peers nor the exit of wireguard-go. */
const CHECK_INTERVAL_MS = 10_000

export interface ClientNamespacesOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "events" | "clock" | "log"> {
  kernel: Pick<Kernel, "clientNamespaces">
  reconciler: Pick<Reconciler, "isDeferred">
  daemonNamespaces: DaemonNamespaces
  configs: ServerConfigs
}

interface ClientNamespace {
  /** The desired state for which the routing was last written. */
  routed: ClientNamespaceState | null
  /** The desired state that the last complete reconcile has established. */
  complete: ClientNamespaceState | null
  failure: OvlError | null
}

export class ClientNamespaces {
  /** The state of each client namespace. This map and the next three collections are keyed by network id. */
  readonly #namespaces = new Map<string, ClientNamespace>()
  readonly #held = new Set<string>()
  readonly #passes = new KeyedQueue()
  /** The queued reconciles of client namespaces that have not begun yet. */
  readonly #waiting = new Map<string, Promise<OvlError | null>>()
  readonly #timer: Timer
  #isRestoring = false

  constructor(private readonly deps: ClientNamespacesOptions) {
    this.#timer = new Timer(deps.clock, () => this.check())
  }

  clientsOn(networkId: string): EndpointRecord[] {
    return [...this.#clients.get(networkId)]
  }

  allClients(): EndpointRecord[] {
    return [...this.#clients.keys()].flatMap((networkId) => this.clientsOn(networkId))
  }

  /**
   * Ends the access of all clients while the cluster refuses this node as removed. The clients' records stay, because a
   * cluster that was restored from too old a backup refuses the node in the same way.
   */
  setRemoved(isRemoved: boolean): void {
    const { configs, log } = this.deps
    if (configs.isSuspended === isRemoved) return
    configs.setSuspended(isRemoved)
    if (isRemoved && this.#clients.size > 0) log.warn("WireGuard clients disconnected: this node is not in the cluster")
    this.applyBatch()
  }

  /**
   * Runs `attach` with the path of the network's client namespace, and keeps the namespace meanwhile. Calls
   * for one network must not overlap.
   */
  async holding<T>(networkId: string, attach: (netns: string) => Promise<T>): Promise<T> {
    await this.#settled([networkId])
    this.#held.add(networkId)
    try {
      return await attach(this.deps.daemonNamespaces.ensure(clientNamespacePath(networkId)))
    } finally {
      this.#held.delete(networkId)
      if (this.#clients.count(networkId) === 0) await this.sync(networkId)
    }
  }

  /** Updates the routing in the client namespaces. Call with each batch after the data plane has applied it. */
  applyBatch(): void {
    for (const networkId of this.#networkIds()) {
      const state = this.#desired(networkId)
      const namespace = this.#namespaces.get(networkId)
      if (Bun.deepEquals(state, namespace?.routed)) continue
      if (state && namespace?.routed) this.#attempt(namespace, () => this.#route(namespace, state))
      void this.sync(networkId)
    }
  }

  /** Repairs all client namespaces, and recreates lost namespaces. Call after each reconcile. Never throws. */
  check(): void {
    // Prevent recursion: restoring a client namespace causes a reconcile, which calls `check` again.
    if (this.#isRestoring || this.#timer.isClosed) return
    this.#isRestoring = true
    this.deps.daemonNamespaces.restore(this.allClients())
    this.#isRestoring = false
    for (const networkId of this.#networkIds()) void this.sync(networkId)
  }

  /**
   * Brings a network's client namespace in step with the cluster state, as it is when the reconcile begins. Resolves to
   * the failure or null, and never rejects.
   */
  sync(networkId: string): Promise<OvlError | null> {
    this.#timer.setUnlessPending(CHECK_INTERVAL_MS)
    return this.#waiting.getOrInsertComputed(networkId, () =>
      this.#passes.run(networkId, () => {
        this.#waiting.delete(networkId)
        return this.#pass(networkId)
      }),
    )
  }

  /** Runs `remove` for any endpoint. If the endpoint is a WireGuard client, it also waits until its peer is removed. */
  async removing<T>(reference: string, remove: () => Promise<T>): Promise<T> {
    const isMeant = (client: EndpointRecord) => client.id === reference || isOfWorkload(client, reference)
    const networkIds = [...this.#clients.keys()].filter((networkId) => this.clientsOn(networkId).some(isMeant))
    const removed = await remove()
    await this.#settled(networkIds)
    return removed
  }

  /** Removes the namespaces that a former daemon left without a client. Call when the cluster state has caught up. */
  removeUnused(): void {
    const held = Array.from(this.#held, clientNamespacePath)
    this.deps.daemonNamespaces.removeUnused("wireguard", (ns) => held.includes(ns))
  }

  /**
   * Returns the time of each client's last handshake by endpoint id, in milliseconds since the epoch, or 0 if there was
   * no handshake. The clients of a device that does not answer are left out.
   */
  async handshakes(endpointIds: readonly string[]): Promise<Record<string, number>> {
    const { clusterState, nodeId, kernel } = this.deps
    const own = endpointIds
      .flatMap((id) => clusterState.endpoints.get(id) ?? [])
      .filter((each) => each.nodeId === nodeId)
    const times: Record<string, number> = {}
    for (const [networkId, endpoints] of Map.groupBy(own, (each) => each.networkId)) {
      const { peers } = await kernel.clientNamespaces.read(deviceOf(networkId)).catch(() => ({ peers: [] }))
      const byKey = new Map(peers.map(({ publicKey, lastHandshake }) => [publicKey, lastHandshake]))
      for (const { id, owner } of endpoints) if (owner && byKey.has(owner.id)) times[id] = byKey.get(owner.id)!
    }
    return times
  }

  problems(): Problem[] {
    return [...this.#namespaces].flatMap(([networkId, { failure }]) => {
      const network = this.deps.clusterState.networks.get(networkId)
      if (!network) return []
      const config = this.deps.configs.find(networkId)
      const node = this.deps.clusterState.nodes.get(this.deps.nodeId)
      const clients = this.clientsOn(networkId)
      const problems = config && node ? outdatedServers(clients, { config, node, network: network.name }) : []
      if (failure) {
        const message = `WireGuard clients of network ${network.name}: ${failure.message}`
        const symptom = `WireGuard clients of network ${network.name} are not served`
        problems.push(newProblem("wireguard_failed", { message, symptom, hint: failure.hint }))
      }
      return problems.map((problem) => problemOfTenant(problem, network.tenant))
    })
  }

  /** Stops the checks and waits for running reconciles. The client namespaces stay in the kernel. */
  close(): Promise<void> {
    this.#timer.close()
    return this.#settled(this.#networkIds())
  }

  get #clients() {
    return this.deps.clusterState.indexOfNode(this.deps.nodeId).wireguardClients
  }

  #networkIds(): string[] {
    return [...new Set([...this.#clients.keys(), ...this.#namespaces.keys()])]
  }

  /** Resolves when the due reconciles of these networks' client namespaces have ended. */
  async #settled(networkIds: readonly string[]): Promise<void> {
    await Promise.all(networkIds.map((each) => this.#passes.run(each, async () => {})))
  }

  #desired(networkId: string): ClientNamespaceState | null {
    const { clusterState, nodeId, configs, clock } = this.deps
    const hasAccess = (client: EndpointRecord) => !configs.isSuspended && clock.now() < expiryOf(client)
    return desiredClientNamespace(clusterState, nodeId, networkId, hasAccess)
  }

  async #pass(networkId: string): Promise<OvlError | null> {
    if (this.#timer.isClosed) return new OvlError("wireguard_failed", "the daemon is stopping")
    const namespace = this.#namespaces.getOrInsertComputed(networkId, () => ({
      routed: null,
      complete: null,
      failure: null,
    }))
    try {
      if (this.#desired(networkId)) await this.#program(networkId, namespace)
      else if (!this.#held.has(networkId)) await this.#remove(networkId)
      namespace.failure = null
    } catch (error) {
      this.#fail(namespace, error)
    }
    return namespace.failure
  }

  async #program(networkId: string, namespace: ClientNamespace): Promise<void> {
    const { kernel, configs, daemonNamespaces, reconciler, events } = this.deps
    // The deferred reconcile restores the client namespace and ends with another check, so this sync can stop.
    if (reconciler.isDeferred && this.clientsOn(networkId).some((each) => daemonNamespaces.isLost(each))) return
    const written = await kernel.clientNamespaces.ensureDevice(deviceOf(networkId))
    // An attach that holds the namespace sets the config itself, and then asks for another reconcile.
    const config = this.#held.has(networkId) ? configs.find(networkId) : await configs.recover(networkId)
    // Read the cluster state only now, after the awaits. Routing is written before the peers, so no peer lacks it.
    const state = this.#desired(networkId)
    if (state === null || !config) return
    written.push(...this.#route(namespace, state))
    written.push(...(await kernel.clientNamespaces.configure(state, config.privateKey)))
    if (Bun.deepEquals(namespace.complete, state) && !this.#held.has(networkId)) {
      const found = "missing or changed"
      const findings = written.map((name) => ({ object: `${name} in ${state.ns}`, expected: "as attached", found }))
      emitRepairEvents({ findings, plan: "" }, events)
    }
    namespace.complete = state
  }

  #route(namespace: ClientNamespace, state: ClientNamespaceState): string[] {
    namespace.routed = state
    return this.deps.kernel.clientNamespaces.route(state)
  }

  async #remove(networkId: string): Promise<void> {
    const { daemonNamespaces, kernel } = this.deps
    daemonNamespaces.removeUnused("wireguard", (ns) => ns !== clientNamespacePath(networkId))
    await kernel.clientNamespaces.awaitRemoval(deviceOf(networkId))
    this.#namespaces.delete(networkId)
  }

  #attempt(namespace: ClientNamespace, change: () => void): void {
    try {
      change()
    } catch (error) {
      this.#fail(namespace, error)
    }
  }

  #fail(namespace: ClientNamespace, error: unknown): void {
    const failure = asOvlError(error)
    if (failure.message !== namespace.failure?.message)
      this.deps.log.error("cannot set up the namespace of WireGuard clients", { why: failure.message })
    namespace.failure = failure
  }
}

/** Resolves with the private key of a network's running WireGuard device, or with null. Never rejects. */
export async function keyOfDevice(kernel: Pick<Kernel, "clientNamespaces">, networkId: string): Promise<string | null> {
  const device = await kernel.clientNamespaces.read(deviceOf(networkId)).catch(() => null)
  return device?.privateKey ?? null
}

function deviceOf(networkId: string) {
  return { ns: clientNamespacePath(networkId), device: clientDeviceName(networkId) }
}
