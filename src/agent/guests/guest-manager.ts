/**
 * Keeps a tap device, a tap namespace and listeners for each of this node's endpoints that belongs to a virtual
 * machine. The endpoint's record is all that is stored, so the device comes back after a reboot, until the endpoint is
 * detached.
 */
import { Timer } from "../../base/clock.ts"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { AttachSpec, EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { type EndpointOfKind, endpointsOfKind, TAP_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import { tapNamespace, tapTaken } from "../../model/endpoints/guest.ts"
import { checkTapName } from "../../model/name-rule.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { desiredGuest } from "../../overlay/desired-guest.ts"
import type { AgentContext } from "../components.ts"
import type { Reconciler } from "../dataplane/reconciler.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { ContainerAttach } from "../endpoints/endpoint-creator.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import type { DaemonNamespaces } from "../namespaces/daemon-namespaces.ts"
import { resolveUser } from "../workload/workload-user.ts"
import { GuestListeners } from "./guest-listeners.ts"
import { attachByName, type GuestNamesOptions } from "./guest-names.ts"
import { newProblem, type Problem, problemFromError } from "../../model/problem.ts"

/** How often each guest is compared with the kernel. The data plane watches neither tc filters nor tap devices. */
const CHECK_INTERVAL_MS = 10_000
const AFFECTING_GUESTS: ReadonlySet<string> = new Set(["route", "name", "network", "node"])
const KERNEL_HINT = "the host needs /dev/net/tun and the modules sch_ingress, cls_u32, act_mirred, nft_nat and nft_masq"

export interface GuestManagerOptions extends GuestNamesOptions, Pick<AgentContext, "events" | "clock" | "log"> {
  kernel: Pick<Kernel, "guests" | "sockets">
  daemonNamespaces: DaemonNamespaces
  dataplane: Pick<DataPlane, "settled" | "removals"> & { reconciler: Pick<Reconciler, "isDeferred"> }
  searchDomains: () => readonly string[]
}

interface Guest {
  tap: string
  tenant?: string
  listeners: GuestListeners | null
  failure: OvlError | null
}

export class GuestManager {
  /** The guests by endpoint id, in the order of their last checks. */
  readonly #guests = new Map<string, Guest>()
  /** Tap devices whose attach is in progress. */
  readonly #attaching = new Set<string>()
  #isChecking = false
  readonly #timer: Timer

  constructor(private readonly deps: GuestManagerOptions) {
    this.#timer = new Timer(deps.clock, () => this.#checkNext())
  }

  /**
   * Attaches a tap device to a network. Errors: ifname_invalid, options_conflict, tap_taken, tap_failed, user_unknown,
   * and the errors of `EndpointManager.attach`.
   */
  async attach(tap: string, spec: ContainerAttach): Promise<EndpointRecord> {
    checkSpec(tap, spec)
    const user = spec.user === undefined ? {} : { uid: resolveUser(spec.user).uid }
    await this.deps.dataplane.settled()
    if (this.#isInUse(tap)) throw tapTaken(tap)
    this.deps.kernel.guests.requireFreeTap(tap)
    this.#attaching.add(tap)
    try {
      const owner = {
        program: TAP_PROGRAM,
        id: tap,
        ifname: tap,
        ...user,
        ...(spec.egress === false && { noEgress: true }),
      }
      const netns = this.deps.daemonNamespaces.ensure(tapNamespace(tap))
      const endpoint = await attachByName(this.deps, { ...spec, name: spec.name ?? tap, netns, owner })
      const { failure } = this.#ensure(endpoint, tap)
      // Update the guests without egress, whose DHCP leases depend on the other guests.
      this.#check(this.#endpoints().filter((each) => each.owner?.noEgress && this.#isOutdated(each)))
      if (failure === null) return endpoint
      await this.deps.endpoints.detach(endpoint.id)
      throw failure
    } catch (error) {
      this.#remove((each) => each === tap)
      throw error
    } finally {
      this.#attaching.delete(tap)
    }
  }

  /**
   * Sets up the guests that are new, have failed or lost their tap namespace. Call after each reconcile. Never throws.
   */
  check(): void {
    this.#check(
      this.#endpoints().filter(
        (each) => this.#guests.get(each.id)?.failure !== null || this.deps.daemonNamespaces.isLost(each),
      ),
    )
  }

  #check(candidates: readonly EndpointRecord[]): void {
    // Prevent recursion: restoring a tap namespace causes a reconcile, which calls `check` again.
    if (this.#isChecking || this.#timer.isClosed) return
    this.#isChecking = true
    try {
      const endpoints = endpointsOfKind(candidates, "guest").filter(({ tap }) => !this.#attaching.has(tap))
      this.deps.daemonNamespaces.restore(endpoints)
      // A deferred reconcile ends with another check, which then sets the guests up.
      if (this.deps.dataplane.reconciler.isDeferred) return
      for (const endpoint of endpoints) this.#ensure(endpoint, endpoint.tap)
    } finally {
      this.#isChecking = false
    }
  }

  /** Removes the devices of detached guests. Call with each batch after the data plane has applied it. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    for (const id of snapshot ? this.#guests.keys() : changes.map((change) => change.id)) {
      const guest = this.#guests.get(id)
      if (!guest || this.deps.clusterState.endpoints.has(id)) continue
      guest.listeners?.close()
      this.#guests.delete(id)
      this.#removeInBackground(guest)
    }
    // A changed route may affect guests: a guest's tap namespace forwards to the network while the guest is a router.
    // The first zone of a network, and the end of its last, change that namespace's filters. Networks and nodes decide the MTU.
    if (this.#guests.size > 0 && (snapshot || changes.some(({ type }) => AFFECTING_GUESTS.has(type))))
      this.#check(this.#endpoints().filter((each) => this.#guests.has(each.id) && this.#isOutdated(each)))
  }

  #removeInBackground({ tap, listeners }: Guest): void {
    const { kernel, dataplane } = this.deps
    const isMeant = (each: string) => each === tap
    const ns = listeners?.state.networkNamespace
    // An error is ignored here, because `#remove` meets the same error and reports it.
    const links = tryOr([], () => kernel.guests.links(isMeant))
    dataplane.removals.start(
      links.map((link) => ({ ...link, op: "link-del" })),
      () => {
        const isShared = this.#guests.values().some((each) => each.listeners?.state.networkNamespace === ns)
        this.#remove(isMeant, isShared ? undefined : ns)
      },
    )
  }

  /**
   * Removes the tap devices that a former daemon left without an endpoint. Call when the cluster state has caught up.
   */
  removeUnused(): void {
    this.#remove((tap) => !this.#isInUse(tap))
  }

  problems(): Problem[] {
    return [...this.#guests.values()].flatMap((guest) =>
      problemsOf(guest).map((each) => problemOfTenant(each, guest.tenant)),
    )
  }

  /** Stops the checks and the listeners. The tap devices and their namespaces stay in the kernel. */
  close(): void {
    this.#timer.close()
    for (const { listeners } of this.#guests.values()) listeners?.close()
  }

  #endpoints(): EndpointOfKind<"guest">[] {
    return endpointsOfKind(this.deps.clusterState.endpointsOfNode(this.deps.nodeId), "guest")
  }

  #isInUse(tap: string): boolean {
    return this.#attaching.has(tap) || this.#endpoints().some((each) => each.tap === tap)
  }

  #isOutdated(endpoint: EndpointRecord): boolean {
    const state = desiredGuest(this.deps.clusterState, endpoint, this.deps.searchDomains())
    return !Bun.deepEquals(this.#guests.get(endpoint.id)?.listeners?.state, state)
  }

  #ensure(endpoint: EndpointRecord, tap: string): Guest {
    const guest = this.#guests.get(endpoint.id) ?? { tap, tenant: endpoint.tenant, listeners: null, failure: null }
    this.#guests.delete(endpoint.id)
    this.#guests.set(endpoint.id, guest)
    this.#scheduleCheck()
    try {
      this.#program(guest, endpoint)
      guest.failure = null
    } catch (error) {
      const failure = tapFailure(guest.tap, error)
      if (failure.message !== guest.failure?.message)
        this.deps.log.error("cannot set up a tap device", { why: failure.message })
      guest.failure = failure
    }
    return guest
  }

  /** Schedules the check of the next guest. Guests are checked one at a time, so that many do not block the daemon. */
  #scheduleCheck(): void {
    if (this.#guests.size > 0) this.#timer.setUnlessPending(CHECK_INTERVAL_MS / this.#guests.size)
  }

  #checkNext(): void {
    const [id = ""] = this.#guests.keys()
    const endpoint = this.deps.clusterState.endpoints.get(id)
    if (endpoint) this.#check([endpoint])
    this.#scheduleCheck()
  }

  #program(guest: Guest, endpoint: EndpointRecord): void {
    const { clusterState, kernel, searchDomains, events, clock } = this.deps
    const state = desiredGuest(clusterState, endpoint, searchDomains())
    if (state === null) return
    const written = kernel.guests.ensure(state)
    if (guest.listeners && Bun.deepEquals(guest.listeners.state, state)) {
      const findings = written.map((name) => ({
        object: `${name} of guest ${endpoint.name}`,
        expected: "as attached",
        found: "missing or changed",
      }))
      emitRepairEvents({ findings, plan: "" }, events)
      if (guest.listeners.isOpen && written.length === 0) return
    }
    guest.listeners?.close()
    guest.listeners = new GuestListeners(state, kernel.sockets, clock)
  }

  /** Removes the matching tap devices. `leftNetwork` is the namespace of a network that has no guest any more. */
  #remove(isMeant: (tap: string) => boolean, leftNetwork?: string): void {
    try {
      this.deps.kernel.guests.remove(isMeant)
      if (leftNetwork) this.deps.kernel.guests.releaseNetwork(leftNetwork)
    } catch (error) {
      this.deps.log.error("cannot remove a tap device", { why: messageOf(error) })
    }
  }
}

function problemsOf({ tap, listeners, failure }: Guest): Problem[] {
  if (failure) return [problemFromError(failure, "error")]
  if (!listeners?.wrongMac) return []
  const { wrongMac, state } = listeners
  const message = `the guest on tap device ${tap} sends from MAC ${wrongMac}, not ${state.mac}: these frames are dropped`
  const hint = `start it with mac=${state.mac}, or detach ${state.hostname} and attach it with --mac ${wrongMac}; additional MACs need a network with --allow-spoof`
  return [newProblem("guest_mac_wrong", { message, hint })]
}

function checkSpec(tap: string, spec: AttachSpec): void {
  checkTapName(tap)
  const other = (["netns", "pid", "container", "ifname"] as const).find((field) => spec[field] !== undefined)
  if (other === undefined) return
  throw new OvlError("options_conflict", `cannot attach: ${other} cannot be used with a tap device`, {
    hint: `leave out --${other}`,
  })
}

function tapFailure(tap: string, cause: unknown): OvlError {
  if (cause instanceof OvlError && cause.code === "tap_taken") return cause
  return new OvlError("tap_failed", `tap device ${tap}: ${messageOf(cause)}`, { hint: KERNEL_HINT, cause })
}
