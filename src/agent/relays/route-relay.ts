/** This node's part in one group of routes: it stands by, or has their relay and keeps it programmed. */
import { messageOf } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { Obstacle, RouteGroup, RouteRelayState } from "../../model/routing/relay-state.ts"
import { relayOn } from "../../model/routing/routers.ts"
import { DEFAULT_DESTINATION } from "../../model/routing/settings.ts"
import { desiredRouteRelay } from "../../overlay/desired-route-relay.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import { LanLease } from "./lan-lease.ts"
import { RelayPlacement, type RelayPlacementOptions } from "./relay-placement.ts"
import type { RelayCapability, RouteObstacles } from "./route-obstacles.ts"

export interface RouteRelayOptions extends RelayPlacementOptions, Pick<AgentContext, "events"> {
  dataplane: Pick<DataPlane, "isReconcileDeferred" | "presence" | "applyChangedRecords">
}

export class RouteRelay {
  /** Replaced when its routes change. */
  group: RouteGroup
  readonly #o: RouteRelayOptions
  readonly #host: RouteObstacles
  readonly #placement: RelayPlacement
  #capability: RelayCapability = { carried: [], obstacles: [], hostAddresses: [] }
  #written: { endpointId: string; state: RouteRelayState } | null = null
  #lease: { endpointId: string; lease: LanLease } | null = null
  #failure: string | null = null

  constructor(options: RouteRelayOptions, host: RouteObstacles, group: RouteGroup) {
    this.#o = options
    this.#host = host
    this.group = group
    this.#placement = new RelayPlacement(options)
  }

  /** Null while this node stands by. */
  get endpoint(): EndpointRecord | null {
    return relayOn(this.#o.catalog, this.#o.nodeId, this.group)
  }

  /** It has neither an endpoint, nor is it waiting for another attempt to create one. */
  get needsNoNamespace(): boolean {
    return this.endpoint === null && this.#placement.failure === null
  }

  /** As of the last `observe` and `program`. */
  obstacles(): Obstacle[] {
    const { routes, device } = this.group
    const superseded = this.#lease?.lease.isSuperseded ? `sees another node with the router on ${device}` : null
    const why = this.#placement.failure ?? this.#failure ?? superseded
    if (why !== null) return [...this.#capability.obstacles, ...routes.map(({ id }) => ({ routeId: id, why }))]
    const isRefused = (to: string) => to === DEFAULT_DESTINATION || familyOf(to) === 6
    const withoutIpv6 = (this.#lacksIpv6() ? routes.filter(({ to }) => isRefused(to)) : []).map(({ id, to }) => {
      return { routeId: id, why: "has no IPv6 egress", isPartial: to === DEFAULT_DESTINATION && !!this.endpoint?.ip6 }
    })
    return [...this.#capability.obstacles, ...withoutIpv6]
  }

  /** Reads what the host can carry. Never throws. */
  observe(): void {
    try {
      this.#capability = this.#host.of(this.group)
    } catch (error) {
      this.#o.log.warn("cannot read the routes of the host", { why: messageOf(error) })
    }
  }

  /** Writes the relay if its state has changed. With `compares`, also what other programs have changed. Never throws. */
  program({ compares = false } = {}): void {
    const { endpoint } = this
    const { dataplane, log } = this.#o
    if (this.#lease && this.#lease.endpointId !== endpoint?.id) this.#closeLease()
    if (endpoint === null) {
      this.#written = null
      // The former failure would keep this node from standing by.
      this.#failure = null
      return
    }
    if (dataplane.isReconcileDeferred || dataplane.presence.isAttaching(endpoint)) return
    try {
      this.#write(endpoint, compares)
      this.#failure = null
    } catch (error) {
      const why = `cannot set up the router: ${messageOf(error)}`
      if (why !== this.#failure) log.error("cannot set up the router of a route", { why: messageOf(error) })
      this.#failure = why
      this.#written = null
    }
  }

  /** Creates the relay here, or gives it up. Errors: those of the cluster. */
  async place(): Promise<void> {
    await this.#placement.decide(this.group, () => this.obstacles())
    await this.#gainIpv6()
    this.program()
  }

  /** Leaves the kernel as it is. */
  close(): void {
    this.#placement.close()
    this.#closeLease()
  }

  #write(endpoint: EndpointRecord, compares: boolean): void {
    const { catalog, kernel, events } = this.#o
    const carried = this.#lease?.lease.isSuperseded ? [] : this.#capability.carried
    const state = desiredRouteRelay(catalog, { ...this.#capability, group: this.group, endpoint, carried })
    const isKnown = Bun.deepEquals(this.#written, { endpointId: endpoint.id, state })
    const written = compares || !isKnown ? kernel.routeRelays.ensure(state) : []
    this.#written = { endpointId: endpoint.id, state }
    const findings = (isKnown ? written : []).map((name) => ({
      object: `${name} of router ${endpoint.name}`,
      expected: "as ovl made it",
      found: "missing or changed",
    }))
    emitRepairEvents({ findings, plan: "" }, events)
    if (written.length === 0 || !state.lan) return
    // The sockets may belong to a namespace or an interface that is gone.
    if (written.some((name) => name.startsWith("link "))) this.#lease?.lease.close()
    this.renew()
  }

  /** Call every few seconds. Never throws. */
  renew(): void {
    const [{ endpoint }, lan] = [this, this.#written?.state.lan]
    if (!endpoint || !lan?.isLeased) return
    const { kernel, clock, log } = this.#o
    const options = { endpoint, device: lan.parent, sockets: kernel.sockets, clock, onSuperseded: () => this.program() }
    this.#lease ??= { endpointId: endpoint.id, lease: new LanLease(options) }
    try {
      this.#lease.lease.renew()
    } catch (error) {
      log.error("cannot renew the lease of a router", { why: messageOf(error) })
    }
  }

  #closeLease(): void {
    this.#lease?.lease.close()
    this.#lease = null
  }

  /** The host routes IPv6, but did not when the relay was created or the daemon started. */
  #lacksIpv6(): boolean {
    const needsIpv6 = this.group.device === undefined && this.#capability.carried.some((each) => familyOf(each) === 6)
    return needsIpv6 && this.endpoint !== null && !this.endpoint.egress?.ip6
  }

  async #gainIpv6(): Promise<void> {
    const { kernel, endpoints, dataplane } = this.#o
    if (!this.#lacksIpv6() || kernel.ipv6Facts().missing !== null) return
    const { id, egress } = this.endpoint!
    await dataplane.applyChangedRecords(
      endpoints.allocator.egress.reassign([{ id, ifname: egress!.ifname, ipv6: true }]),
    )
  }
}
