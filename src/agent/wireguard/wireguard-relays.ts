/**
 * Keeps a relay with a WireGuard device for each network that has clients on this node. Routing follows the catalog at
 * once, so it is in place when the node acknowledges a change. The device follows in the background.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError, messageOf, OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { type EndpointRecord, isOfWorkload } from "../../model/endpoint.ts"
import type { Problem } from "../../model/node.ts"
import { wireguardRelayPath } from "../../model/relay.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import { relayDeviceName, type WireguardRelayState } from "../../model/wireguard/relay.ts"
import { desiredWireguardRelay } from "../../overlay/desired-wireguard.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import type { Relays } from "../relays/relays.ts"
import type { ServerKeys } from "./server-keys.ts"

/** The kernel reports neither a change of peers nor the end of wireguard-go. */
const CHECK_INTERVAL_MS = 10_000

export interface WireguardRelaysOptions extends Pick<AgentContext, "nodeId" | "catalog" | "events" | "clock" | "log"> {
  kernel: Pick<Kernel, "wireguardRelays">
  dataplane: Pick<DataPlane, "isReconcileDeferred">
  relays: Relays
  keys: ServerKeys
}

interface Relay {
  /** What the routing was last written for. */
  routed: WireguardRelayState | null
  /** What the last complete pass has found or made. */
  complete: WireguardRelayState | null
  failure: OvlError | null
}

export class WireguardRelays {
  readonly #o: WireguardRelaysOptions
  /** By the id of the network, as are the next three. */
  readonly #relays = new Map<string, Relay>()
  readonly #held = new Set<string>()
  readonly #passes = new KeyedQueue()
  /** Passes that have not begun. */
  readonly #waiting = new Map<string, Promise<OvlError | null>>()
  readonly #timer: Timer
  #isRestoring = false

  constructor(options: WireguardRelaysOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.check())
  }

  clientsOn(networkId: string): EndpointRecord[] {
    return [...this.#clients.get(networkId)]
  }

  /** Keeps the network's namespace and key during `attach`, which gets the namespace's path. One call at a time. */
  async holding<T>(networkId: string, attach: (netns: string) => Promise<T>): Promise<T> {
    await this.#settled([networkId])
    this.#held.add(networkId)
    try {
      return await attach(this.#o.relays.ensure(wireguardRelayPath(networkId)))
    } finally {
      this.#held.delete(networkId)
      if (this.#clients.count(networkId) === 0) await this.sync(networkId)
    }
  }

  /** Call with each batch after the data plane has applied it. */
  applyBatch(): void {
    for (const networkId of this.#networkIds()) {
      const [state, relay] = [this.#desired(networkId), this.#relays.get(networkId)]
      if (Bun.deepEquals(state, relay?.routed)) continue
      if (state && relay?.routed) this.#attempt(relay, () => this.#route(relay, state))
      void this.sync(networkId)
    }
  }

  /** Compares all relays with the kernel, and creates lost ones again. Call after each reconcile. Never throws. */
  check(): void {
    // Restoring a relay causes a reconcile.
    if (this.#isRestoring || this.#timer.isClosed) return
    this.#isRestoring = true
    this.#o.relays.restore([...this.#clients.keys()].flatMap((networkId) => this.clientsOn(networkId)))
    this.#isRestoring = false
    for (const networkId of this.#networkIds()) void this.sync(networkId)
  }

  /** Brings a relay to the state that the catalog has when the pass begins. Returns its failure, and never rejects. */
  sync(networkId: string): Promise<OvlError | null> {
    this.#timer.setUnlessPending(CHECK_INTERVAL_MS)
    return this.#waiting.getOrInsertComputed(networkId, () =>
      this.#passes.run(networkId, () => {
        this.#waiting.delete(networkId)
        return this.#pass(networkId)
      }),
    )
  }

  /** Runs the removal of any endpoint. If that was a client, it also waits until the device has lost the peer. */
  async removing(reference: string, remove: () => Promise<void>): Promise<void> {
    const isMeant = (client: EndpointRecord) => client.id === reference || isOfWorkload(client, reference)
    const networkIds = [...this.#clients.keys()].filter((networkId) => this.clientsOn(networkId).some(isMeant))
    await remove()
    await this.#settled(networkIds)
  }

  /** Removes what a former daemon left without a client. Call when the catalog has caught up with the cluster. */
  removeUnused(): void {
    const { relays, keys, log } = this.#o
    const held = Array.from(this.#held, wireguardRelayPath)
    relays.removeUnused("wireguard", (ns) => held.includes(ns))
    try {
      keys.keep((networkId) => this.#held.has(networkId) || this.#clients.count(networkId) > 0)
    } catch (error) {
      log.error("cannot delete this node's key for a network's WireGuard clients", { why: messageOf(error) })
    }
  }

  /** By endpoint id, in milliseconds since the epoch; 0: none. Leaves out the clients of a device that does not answer. */
  async handshakes(endpointIds: readonly string[]): Promise<Record<string, number>> {
    const { catalog, nodeId, kernel } = this.#o
    const own = endpointIds.flatMap((id) => catalog.endpoints.get(id) ?? []).filter((each) => each.nodeId === nodeId)
    const times: Record<string, number> = {}
    for (const [networkId, endpoints] of Map.groupBy(own, (each) => each.networkId)) {
      const { peers } = await kernel.wireguardRelays.read(deviceOf(networkId)).catch(() => ({ peers: [] }))
      const byKey = new Map(peers.map(({ publicKey, lastHandshake }) => [publicKey, lastHandshake]))
      for (const { id, owner } of endpoints) if (owner && byKey.has(owner.id)) times[id] = byKey.get(owner.id)!
    }
    return times
  }

  problems(): Problem[] {
    return [...this.#relays].flatMap(([networkId, { failure }]) => {
      const network = this.#o.catalog.networks.get(networkId)
      if (!network) return []
      const key = this.#o.keys.find(networkId)?.publicKey
      const outdated = this.clientsOn(networkId).filter(({ owner }) => key && owner!.server!.publicKey !== key)
      const problems = outdated.map(({ name }) => outdatedFile(name, network.name))
      if (failure) {
        const message = `WireGuard clients of network ${network.name}: ${failure.message}`
        problems.push({ code: "wireguard_failed", message, hint: failure.hint, level: "error" })
      }
      return problems.map((problem) => problemOfTenant(problem, network.tenant))
    })
  }

  /** Leaves the kernel as it is. */
  close(): Promise<void> {
    this.#timer.close()
    return this.#settled(this.#networkIds())
  }

  get #clients() {
    return this.#o.catalog.indexOfNode(this.#o.nodeId).wireguardClients
  }

  #networkIds(): string[] {
    return [...new Set([...this.#clients.keys(), ...this.#relays.keys()])]
  }

  /** Resolves when the passes that are due have ended. */
  async #settled(networkIds: readonly string[]): Promise<void> {
    await Promise.all(networkIds.map((each) => this.#passes.run(each, async () => {})))
  }

  #desired(networkId: string): WireguardRelayState | null {
    return desiredWireguardRelay(this.#o.catalog, this.#o.nodeId, networkId)
  }

  async #pass(networkId: string): Promise<OvlError | null> {
    if (this.#timer.isClosed) return new OvlError("wireguard_failed", "the daemon is stopping")
    const relay = this.#relays.getOrInsertComputed(networkId, () => ({ routed: null, complete: null, failure: null }))
    try {
      if (this.#desired(networkId)) await this.#program(networkId, relay)
      else if (!this.#held.has(networkId)) await this.#remove(networkId)
      relay.failure = null
    } catch (error) {
      this.#fail(relay, error)
    }
    return relay.failure
  }

  async #program(networkId: string, relay: Relay): Promise<void> {
    const { kernel, keys, relays, dataplane, events } = this.#o
    // The reconcile that brings the relay back ends with another check.
    if (dataplane.isReconcileDeferred && this.clientsOn(networkId).some((each) => relays.isLost(each))) return
    const written = await kernel.wireguardRelays.ensureDevice(deviceOf(networkId))
    // A device that has outlasted the file still has the key that its clients know.
    if (!keys.find(networkId))
      keys.ensure(networkId, (await kernel.wireguardRelays.read(deviceOf(networkId))).privateKey)
    // The catalog may have changed meanwhile. A device has no peer before its routing is in place.
    const state = this.#desired(networkId)
    if (state === null) return
    written.push(...this.#route(relay, state))
    written.push(...(await kernel.wireguardRelays.configure(state, keys.ensure(networkId).privateKey)))
    if (Bun.deepEquals(relay.complete, state) && !this.#held.has(networkId)) {
      const found = "missing or changed"
      const findings = written.map((name) => ({ object: `${name} in ${state.ns}`, expected: "as attached", found }))
      emitRepairEvents({ findings, plan: "" }, events)
    }
    relay.complete = state
  }

  #route(relay: Relay, state: WireguardRelayState): string[] {
    relay.routed = state
    return this.#o.kernel.wireguardRelays.route(state)
  }

  async #remove(networkId: string): Promise<void> {
    const { relays, keys, kernel } = this.#o
    relays.removeUnused("wireguard", (ns) => ns !== wireguardRelayPath(networkId))
    keys.keep((each) => each !== networkId)
    await kernel.wireguardRelays.awaitRemoval(deviceOf(networkId))
    this.#relays.delete(networkId)
  }

  #attempt(relay: Relay, change: () => void): void {
    try {
      change()
    } catch (error) {
      this.#fail(relay, error)
    }
  }

  #fail(relay: Relay, error: unknown): void {
    const failure = asOvlError(error)
    if (failure.message !== relay.failure?.message)
      this.#o.log.error("cannot set up the namespace of WireGuard clients", { why: failure.message })
    relay.failure = failure
  }
}

function deviceOf(networkId: string) {
  return { ns: wireguardRelayPath(networkId), device: relayDeviceName(networkId) }
}

function outdatedFile(name: string, network: string): Problem {
  return {
    code: "wireguard_key_lost",
    message: `the file of WireGuard client ${name} has a key that this node has lost`,
    hint: `ovl attach --network ${network} --wireguard ${name}`,
    level: "warning",
  }
}
