/**
 * Keeps this node's address reservations in the store in step with its containers. The node may use an address without
 * a server while it holds the reservation: from the server's confirmation until the node has recorded on disk that it
 * gives the address up. Only then does it ask for the removal, so the store never lacks what the node holds.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import { randomHex } from "../../base/random.ts"
import type { Params } from "../../cluster/rpc/methods.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { RequestParams } from "../../model/diagnostics/requests.ts"
import { containerNameOf, RESERVATIONS_PER_CALL_MAX } from "../../model/endpoints/reservation.ts"
import { hasServiceLabels } from "../../model/services/from-labels.ts"
import { isUpgraded } from "../../model/versions.ts"
import { TAKEN_RETRIED_MS } from "../cluster-state/unreported-endpoints.ts"
import { type AgentContext, hasRemovalOf, touches } from "../components.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { AwaitedMembers } from "./awaited-members.ts"
import type { FormerAddress, FormerAddresses } from "./former-addresses.ts"

/** The delay before a sync. It lets the runtime's call return first, and lets successive changes share a commit. */
const SYNC_DELAY_MS = 20
const SYNC_RETRY_MS = 1_000

type Claim = Params<"reserveAddresses">["add"][number]

export interface ReservationsOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "cluster" | "clock" | "random" | "log"> {
  former: FormerAddresses
  contact: LeaderContact
}

export class Reservations {
  readonly #syncing: Job
  readonly #members: AwaitedMembers
  /** The error of the last sync, or null. */
  #failure: OvlError | null = null
  /**
   * The reservations that the store may have, by id. The value is the claim as JSON if a server has answered it, and
   * otherwise null.
   */
  readonly #sent = new Map<string, string | null>()
  /** Whether the store may differ from `#sent`, as at the start and after a restore. */
  #isUnsure = true
  /**
   * Whether the store has reservations that were lost from a damaged file. They are kept, because a container may be
   * running on their addresses without having been reported.
   */
  #sparesUnknown = false
  #isSynced = false
  /** When each refused claim was first refused, by id, on the monotonic clock. */
  readonly #refusedSince = new Map<string, number>()

  constructor(private readonly deps: ReservationsOptions) {
    this.#members = new AwaitedMembers(deps)
    this.#syncing = new Job(() => this.#sync().catch((error) => this.#failed(asOvlError(error))), {
      retry: { clock: deps.clock, ms: SYNC_RETRY_MS },
    })
    deps.former.onChange = () => this.#syncing.request(SYNC_DELAY_MS)
  }

  /**
   * Whether this node holds the entry's reservation, so that no other node gets its addresses even while no server
   * answers.
   */
  holds({ reservation }: FormerAddress): boolean {
    return reservation?.isHeld === true
  }

  /**
   * Returns the networks on which this node holds reservations. A node that is no server subscribes to them, so that a
   * container which starts without a server finds its peers.
   */
  networks(): string[] {
    return this.deps.former.all.flatMap(({ networkId, reservation }) => (reservation?.isHeld ? networkId : []))
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#syncing.request(SYNC_DELAY_MS)
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const { former, nodeId } = this.deps
    this.#isUnsure ||= snapshot
    const endsWithEndpoint = ({ manager, reservation, service }: FormerAddress) =>
      (manager === null && reservation !== null) || service !== undefined
    const mayEnd = hasRemovalOf(changes, "network")
      ? former.all.length > 0
      : hasRemovalOf(changes, "endpoint") && former.all.some(endsWithEndpoint)
    const hasMember = changes.some(
      ({ type, value }) => type === "endpoint" && value?.nodeId === nodeId && hasServiceLabels(value.labels),
    )
    const mayBeUpgraded = touches(changes, "node") && former.all.some(({ claim }) => claim)
    if (snapshot || mayEnd || hasMember || mayBeUpgraded) this.#syncing.request(SYNC_DELAY_MS)
  }

  measures(): Measure[] {
    const held = this.deps.former.all.filter((each) => this.holds(each) && each.addresses.length > 0)
    return [
      gauge("ovl_reservations", "Reservations on which this node's containers can start without a server", held.length),
    ]
  }

  /** Gives addresses up for another endpoint. Returns false if a container uses them. Throws the cluster's errors. */
  async release({ id, networkId, addresses }: RequestParams<"release">): Promise<boolean> {
    const { former } = this.deps
    if (former.usage()({ networkId, addresses })) return false
    for (const entry of former.all)
      if (entry.networkId === networkId && entry.addresses.some((each) => addresses.includes(each)))
        entry.reservation = this.#newReservation(true)
    this.#sent.set(id, null)
    await this.#syncing.run()
    if (this.#sent.has(id)) throw this.#failure ?? new OvlError("no_server", "it has no server")
    return true
  }

  /**
   * Forgets the containers' remembered addresses on networks that no longer exist, and saves the rest to disk. Throws
   * the system's error.
   */
  eraseForeignRecords(): void {
    const { clusterState, former } = this.deps
    former.forget(({ networkId }) => !clusterState.networks.has(networkId))
    former.save()
  }

  close(): void {
    this.#syncing.close()
  }

  async #sync(): Promise<JobResult> {
    this.#failure = null
    if (!this.#isSynced) return "done"
    if (!this.deps.contact.isUp) return "again"
    if (this.#sparesUnknown && !this.deps.former.isDamaged) {
      this.#sparesUnknown = false
      this.#isUnsure = true
    }
    for (const id of this.#refusedSince.keys()) this.#sent.set(id, null)
    while (!this.#syncing.isClosed && (await this.#sendChanges()));
    return this.#refusedSince.size > 0 || this.#sparesUnknown || this.#members.isWaiting ? "again" : "done"
  }

  #failed(error: OvlError): JobResult {
    this.#failure = error
    this.#isUnsure = true
    this.deps.log.debug("cannot update the reservations, will retry", { why: error.message })
    return "again"
  }

  /** Sends one batch of added and removed reservations. Returns false if nothing was left to send. */
  async #sendChanges(): Promise<boolean> {
    const { nodeId, cluster, contact, former } = this.deps
    const claims = this.#claims()
    const list = this.#isUnsure
    if (list) for (const id of this.#sent.keys()) this.#sent.set(id, null)
    const add = [...claims.values()]
      .filter((each) => this.#sent.get(each.id) !== JSON.stringify(each))
      .slice(0, RESERVATIONS_PER_CALL_MAX)
    const remove = [...this.#sent.keys()].filter((id) => !claims.has(id)).slice(0, RESERVATIONS_PER_CALL_MAX)
    if (add.length + remove.length === 0 && !list) return false
    if (remove.length > 0) former.save()
    // Write the file first, or a daemon that is killed now would not know whose addresses it has reserved.
    else former.addToCommit()
    if (dataDisk.unsavedPath) await dataDisk.commit()
    for (const { id } of add) this.#sent.set(id, null)
    if (list) this.#isUnsure = false
    const { refused, stored } = await contact.call(() => cluster.reserveAddresses({ nodeId, add, remove, list }))
    for (const id of remove) for (const byId of [this.#sent, this.#refusedSince]) byId.delete(id)
    const unknown = stored.filter((id) => !this.#sent.has(id))
    if (former.isDamaged) this.#sparesUnknown ||= unknown.length > 0
    else for (const id of unknown) this.#sent.set(id, null)
    for (const claim of add) this.#answered(claim, !refused.includes(claim.id))
    if (add.length > 0) former.changed()
    return true
  }

  #answered(claim: Claim, isAccepted: boolean): void {
    this.#sent.set(claim.id, JSON.stringify(claim))
    const entry = this.deps.former.all.find(({ reservation }) => reservation?.id === claim.id)
    if (!entry?.reservation) return
    entry.reservation.isHeld = isAccepted && claim.addresses.length > 0
    const now = this.deps.clock.monotonic()
    if (isAccepted) this.#refusedSince.delete(claim.id)
    else if (!this.#refusedSince.has(claim.id)) this.#refusedSince.set(claim.id, now)
    // Give the addresses up only after TAKEN_RETRIED_MS. After a restore, a lost network comes back and a removed
    // endpoint goes again within that time.
    else if (now - this.#refusedSince.get(claim.id)! > TAKEN_RETRIED_MS) entry.reservation = this.#newReservation(true)
  }

  /** Returns the reservations that the store should have, by id. All other reservations are dropped in memory. */
  #claims(): Map<string, Claim> {
    const { clusterState, former } = this.deps
    former.forget(({ networkId }) => !clusterState.networks.has(networkId))
    this.#members.update()
    const isInUse = former.usage()
    const sendsNames = former.all.some(({ claim }) => claim) && isUpgraded(clusterState.nodes.values())
    const claims = new Map<string, Claim>()
    for (const entry of former.all) {
      const isWanted = entry.manager !== null || entry.service !== undefined || isInUse(entry)
      if (!isWanted && entry.reservation) former.changed()
      entry.reservation = isWanted ? (entry.reservation ?? this.#newReservation(false)) : null
      if (!entry.reservation) continue
      const { networkId, name, fixed, service, reservation } = entry
      const addresses = reservation.isAddressless ? [] : entry.addresses
      const { id } = reservation
      const claim = sendsNames && entry.manager !== null && entry.claim
      const optional = { ...(service && { service }), ...(claim && { claim }) }
      claims.set(id, { id, networkId, container: containerNameOf(name), addresses, fixed, ...optional })
    }
    return claims
  }

  #newReservation(isAddressless: boolean): FormerAddress["reservation"] {
    return { id: randomHex(this.deps.random, 32), isHeld: false, isAddressless }
  }
}
