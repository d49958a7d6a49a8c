/**
 * Keeps a tap device, a relay and a lease server for each of this node's endpoints that belongs to a virtual machine.
 * The endpoint's record is all that is stored, so the device comes back after a reboot, until the endpoint is detached.
 */
import { Timer } from "../../base/clock.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { AttachSpec, EndpointRecord } from "../../model/endpoint.ts"
import { type EndpointOfKind, endpointsOfKind, TAP_PROGRAM } from "../../model/endpoint-kind.ts"
import { relayNamespace, tapTaken } from "../../model/guest.ts"
import { checkTapName } from "../../model/name-rule.ts"
import type { Problem } from "../../model/node.ts"
import { desiredGuest } from "../../overlay/desired-guest.ts"
import type { AgentContext } from "../components.ts"
import type { ContainerAttach } from "../endpoints/endpoint-creator.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { RestoredEndpoints } from "../endpoints/restored-endpoints.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import { resolveUser } from "../workload/workload-user.ts"
import { LeaseServer } from "./lease-server.ts"

/** The data plane watches neither filters nor tap devices. */
const CHECK_INTERVAL_MS = 10_000
const KERNEL_HINT = "the host needs /dev/net/tun and the modules sch_ingress, cls_u32, act_mirred, nft_nat and nft_masq"

export interface GuestManagerOptions extends Pick<AgentContext, "nodeId" | "catalog" | "events" | "clock" | "log"> {
  kernel: Pick<Kernel, "apply" | "identify" | "guests" | "sockets">
  endpoints: Pick<EndpointManager, "attach" | "detach">
  restoredEndpoints: RestoredEndpoints
  searchDomains: () => readonly string[]
}

interface Guest {
  tap: string
  server: LeaseServer | null
  failure: OvlError | null
}

export class GuestManager {
  readonly #o: GuestManagerOptions
  /** By endpoint id, in the order of their last checks. */
  readonly #guests = new Map<string, Guest>()
  /** Tap devices whose attach is in progress. */
  readonly #attaching = new Set<string>()
  #isChecking = false
  readonly #timer: Timer

  constructor(options: GuestManagerOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#checkNext())
  }

  /** Errors: ifname_invalid, options_conflict, tap_taken, tap_failed, user_unknown, and those of an attach. */
  async attach(tap: string, spec: ContainerAttach): Promise<EndpointRecord> {
    checkSpec(tap, spec)
    const user = spec.user === undefined ? {} : { uid: resolveUser(spec.user).uid }
    if (this.#isInUse(tap)) throw tapTaken(tap)
    this.#o.kernel.guests.requireFreeTap(tap)
    this.#attaching.add(tap)
    try {
      const owner = { program: TAP_PROGRAM, id: tap, ifname: tap, ...user }
      const netns = this.#ensureRelay(tap)
      const endpoint = await this.#o.endpoints.attach({ ...spec, name: spec.name ?? tap, netns, owner })
      const { failure } = this.#ensure(endpoint, tap)
      if (failure === null) return endpoint
      await this.#o.endpoints.detach(endpoint.id)
      throw failure
    } catch (error) {
      this.#remove((each) => each === tap)
      throw error
    } finally {
      this.#attaching.delete(tap)
    }
  }

  /** Sets up the guests that are new, have failed or lost their relay. Call after each reconcile. Never throws. */
  check(): void {
    this.#check(
      this.#endpoints().filter((each) => this.#guests.get(each.id)?.failure !== null || this.#hasLostRelay(each)),
    )
  }

  #check(candidates: readonly EndpointRecord[]): void {
    // Restoring a relay causes a reconcile.
    if (this.#isChecking || this.#timer.isClosed) return
    this.#isChecking = true
    try {
      const endpoints = endpointsOfKind(candidates, "guest").filter(({ tap }) => !this.#attaching.has(tap))
      this.#restoreRelays(endpoints)
      for (const endpoint of endpoints) this.#ensure(endpoint, endpoint.tap)
    } finally {
      this.#isChecking = false
    }
  }

  /** Removes the devices of detached guests. Call with each batch after the data plane has applied it. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    for (const id of snapshot ? this.#guests.keys() : changes.map((change) => change.id)) {
      const guest = this.#guests.get(id)
      if (!guest || this.#o.catalog.endpoints.has(id)) continue
      guest.server?.close()
      this.#guests.delete(id)
      this.#remove((tap) => tap === guest.tap)
    }
  }

  /** Removes what a former daemon left without an endpoint. Call when the catalog has caught up with the cluster. */
  removeUnused(): void {
    this.#remove((tap) => !this.#isInUse(tap))
  }

  problems(): Problem[] {
    return [...this.#guests.values()].flatMap(({ tap, server, failure }): Problem[] => {
      if (failure) return [{ code: failure.code, message: failure.message, hint: failure.hint, level: "error" }]
      if (!server?.wrongMac) return []
      const { wrongMac, state } = server
      return [
        {
          code: "guest_mac_wrong",
          message: `the guest on tap device ${tap} gets no address: its MAC is ${wrongMac}, not ${state.mac}`,
          hint: `start it with mac=${state.mac}, or detach ${state.hostname} and attach it with --mac ${wrongMac}`,
          level: "warning",
        },
      ]
    })
  }

  /** Leaves the kernel as it is. */
  close(): void {
    this.#timer.close()
    for (const { server } of this.#guests.values()) server?.close()
  }

  #endpoints(): EndpointOfKind<"guest">[] {
    return endpointsOfKind(this.#o.catalog.endpointsOfNode(this.#o.nodeId), "guest")
  }

  #isInUse(tap: string): boolean {
    return this.#attaching.has(tap) || this.#endpoints().some((each) => each.tap === tap)
  }

  /** Returns the path of the namespace. */
  #ensureRelay(tap: string): string {
    const ns = relayNamespace(tap)
    if (this.#o.kernel.identify(ns) !== null) return ns
    this.#o.kernel.apply([{ op: "netns-add", ns }], "all-or-nothing")
    return ns
  }

  #hasLostRelay({ netns, netnsId }: EndpointRecord): boolean {
    return this.#o.kernel.identify(netns!) !== netnsId
  }

  #restoreRelays(endpoints: readonly EndpointOfKind<"guest">[]): void {
    const { restoredEndpoints, log } = this.#o
    try {
      const lost = endpoints.filter((each) => this.#hasLostRelay(each))
      restoredEndpoints.rebind(
        lost.map(({ workload, tap }) => ({ name: workload, netns: this.#ensureRelay(tap) })),
        lost.length > 0,
      )
      for (const { workload } of lost) void restoredEndpoints.record(workload)
    } catch (error) {
      log.error("cannot restore the namespace of a tap device", { why: messageOf(error) })
    }
  }

  #ensure(endpoint: EndpointRecord, tap: string): Guest {
    const guest = this.#guests.get(endpoint.id) ?? { tap, server: null, failure: null }
    this.#guests.delete(endpoint.id)
    this.#guests.set(endpoint.id, guest)
    this.#scheduleCheck()
    try {
      this.#program(guest, endpoint)
      guest.failure = null
    } catch (error) {
      const failure = tapFailure(guest.tap, error)
      if (failure.message !== guest.failure?.message)
        this.#o.log.error("cannot set up a tap device", { why: failure.message })
      guest.failure = failure
    }
    return guest
  }

  /** One guest at a time, so that many do not block the daemon. */
  #scheduleCheck(): void {
    if (this.#guests.size > 0) this.#timer.setUnlessPending(CHECK_INTERVAL_MS / this.#guests.size)
  }

  #checkNext(): void {
    const [id = ""] = this.#guests.keys()
    const endpoint = this.#o.catalog.endpoints.get(id)
    if (endpoint) this.#check([endpoint])
    this.#scheduleCheck()
  }

  #program(guest: Guest, endpoint: EndpointRecord): void {
    const { catalog, kernel, searchDomains, events, clock } = this.#o
    const state = desiredGuest(catalog, endpoint, searchDomains())
    if (state === null) return
    const written = kernel.guests.ensure(state)
    if (guest.server && Bun.deepEquals(guest.server.state, state)) {
      const findings = written.map((name) => ({
        object: `${name} of guest ${endpoint.name}`,
        expected: "as attached",
        found: "missing or changed",
      }))
      emitRepairEvents({ findings, plan: "" }, events)
      if (guest.server.isOpen && written.length === 0) return
    }
    guest.server?.close()
    guest.server = new LeaseServer(state, kernel.sockets, clock)
  }

  #remove(isMeant: (tap: string) => boolean): void {
    try {
      this.#o.kernel.guests.remove(isMeant)
    } catch (error) {
      this.#o.log.error("cannot remove a tap device", { why: messageOf(error) })
    }
  }
}

function checkSpec(tap: string, spec: AttachSpec): void {
  checkTapName(tap)
  const other = (["netns", "pid", "container", "ifname"] as const).find((field) => spec[field] !== undefined)
  if (other === undefined) return
  throw new OvlError("options_conflict", `cannot attach: ${other} cannot be used with a tap device`, {
    kind: "usage",
    hint: `leave out --${other}`,
  })
}

function tapFailure(tap: string, cause: unknown): OvlError {
  if (cause instanceof OvlError && cause.code === "tap_taken") return cause
  return new OvlError("tap_failed", `tap device ${tap}: ${messageOf(cause)}`, { hint: KERNEL_HINT, cause })
}
