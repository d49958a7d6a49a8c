/**
 * Creates and removes endpoints in the cluster and in this kernel. A creation that fails half-way is undone; a removal
 * works without a server too and reaches the cluster later. Creations that arrive together share a commit, a plan for
 * the kernel, and the wait for the other nodes; each still fails by itself.
 */
import { sleep } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { SharedTasks } from "../../base/keyed-queue.ts"
import { takeTurn } from "../../linux/runtime/slices.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { kindOf, lifecycleOf } from "../../model/endpoints/endpoint-kind.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import { missingRules } from "../../model/rules/from-labels.ts"
import { hasServiceLabels } from "../../model/services/from-labels.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { UnreportedEndpoints } from "../cluster-state/unreported-endpoints.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { CallBatcher, RemovalQueue } from "./call-batcher.ts"
import type { PendingRules } from "../cluster-state/pending-rules.ts"
import type { PendingRemovals } from "../cluster-state/pending-removals.ts"

/** How long an attach waits for the other nodes to program the endpoint before it reports them as lagging. */
const PROGRAMMED_WAIT_MS = 2_000
/** An attach of unknown outcome is withdrawn after this time, when no server can still be processing it. */
const UNKNOWN_OUTCOME_DELAY_MS = 6_000
/** The devices of a namespace that another program has deleted keep their VNIs until the kernel has destroyed it. */
const VNI_RELEASE_WAIT_MS = 500
/**
 * The number of one workload's networks that are programmed in one turn of the event loop. Each network may need a
 * namespace, a bridge and tables, which take some ten milliseconds.
 */
const NETWORKS_PER_TURN_MAX = 4

export interface EndpointRecordsOptions extends Pick<AgentContext, "cluster" | "events" | "clock" | "log"> {
  replica: ClusterStateReplica
  dataplane: Pick<DataPlane, "attacher" | "presence" | "settled">
  pendingRemovals: PendingRemovals
  unreported: Pick<UnreportedEndpoints, "has" | "put" | "forget">
  contact: LeaderContact
  pendingRules: Pick<PendingRules, "wait">
  /** Resolves when this node's copy of the cluster state is on disk, or writing it has failed. */
  saveClusterState(): Promise<void>
}

interface Created {
  endpoints: EndpointRecord[]
  revision: number
  /** Whether all other live nodes of the networks have programmed the revision. */
  isConfirmed: boolean
}

export class EndpointRecords {
  readonly #removals: RemovalQueue
  readonly #commits: CallBatcher<EndpointSpec, { endpoints: EndpointRecord[]; revision: number }>
  readonly #attaches: CallBatcher<EndpointRecord, void>
  /** Running waits for the other nodes, by revision and networks. */
  readonly #waits = new SharedTasks<{ lagging: string[] }>()
  /** Ids of endpoints that are being created. */
  readonly #creating = new Set<string>()
  /** Endpoints that are being removed together with their namespace. */
  readonly #ending = new WeakSet<EndpointRecord>()
  /** The ids of the endpoints whose removal this node is requesting. */
  readonly #removing = new Set<string>()

  constructor(private readonly deps: EndpointRecordsOptions) {
    this.#removals = new RemovalQueue(deps.clock, (endpoints) =>
      this.#removeTogether(endpoints).then(() => deps.dataplane.settled() ?? undefined),
    )
    this.#commits = new CallBatcher({
      defer: (run) => setImmediate(run),
      call: (specs) => deps.contact.call(() => deps.cluster.createEndpoints(specs)),
      isIndividual: (error) => asOvlError(error).kind !== "unavailable" && !mayHaveSucceeded(error),
    })
    // The endpoints of one commit reach this batcher in the same turn of the event loop, so a microtask gathers them.
    this.#attaches = new CallBatcher({
      defer: (run) => queueMicrotask(run),
      call: (endpoints) => deps.dataplane.attacher.attach(endpoints),
      isIndividual: () => true,
    })
  }

  isCreating(id: string): boolean {
    return this.#creating.has(id)
  }

  /**
   * Creates the endpoints' records, programs this kernel, and waits until the other nodes have their rows. All of them
   * are created or none. `alongside` runs during the wait, and its failure undoes the creation too. Errors: those of
   * the cluster, the kernel and `alongside`.
   */
  async create(wanted: (EndpointSpec & { id: string })[], alongside: () => Promise<void>): Promise<Created> {
    const { replica, dataplane } = this.deps
    const attaching = dataplane.presence.beginAttach(wanted)
    for (const { id } of wanted) this.#creating.add(id)
    let created = false
    try {
      const batch = await this.#commits.add(wanted)
      created = true
      const endpoints = batch.endpoints.filter(({ id }) => wanted.some((spec) => spec.id === id))
      const ofRules = Math.max(batch.revision, await this.#addLabelRules(endpoints))
      await replica.waitForRevision(ofRules)
      for (let at = 0; at < endpoints.length; at += NETWORKS_PER_TURN_MAX) {
        if (at > 0) await takeTurn()
        await this.#program(endpoints.slice(at, at + NETWORKS_PER_TURN_MAX))
      }
      const revision = Math.max(ofRules, await this.#awaitLabelServices(endpoints))
      await dataplane.attacher.awaitRules(endpoints)
      const others = this.awaitOtherNodes(endpoints, revision)
      const [isConfirmed] = await Promise.all([others, alongside(), dataplane.settled()])
      await this.#saveForBoot(endpoints)
      for (const endpoint of endpoints) this.#emitUp(endpoint)
      return { endpoints, revision, isConfirmed }
    } catch (error) {
      const ids = wanted.map((each) => each.id)
      if (created) await this.#undo(ids)
      else if (mayHaveSucceeded(error)) this.#withdraw(ids, { delayMs: UNKNOWN_OUTCOME_DELAY_MS })
      throw error
    } finally {
      attaching.settle()
      for (const { id } of wanted) this.#creating.delete(id)
    }
  }

  /**
   * Saves the cluster state if its saved copy has former endpoints of these namespaces, or if the daemon recreates one
   * of the new endpoints, which a boot must then find.
   */
  async #saveForBoot(endpoints: readonly EndpointRecord[]): Promise<void> {
    for (const { netns } of endpoints) await this.forgetPredecessors(netns)
    if (endpoints.some((each) => lifecycleOf(each).onLoss === "recreate")) await this.deps.saveClusterState()
  }

  /** See `PendingRemovals.forgetPredecessors`. */
  forgetPredecessors(netns: string | null): Promise<void> {
    return this.deps.pendingRemovals.forgetPredecessors(netns)
  }

  /**
   * Adds the rules of the endpoints' labels, which a command needs for its first packet. Resolves with their revision,
   * or with 0. `LabelRules` repeats and reports an addition that fails.
   */
  async #addLabelRules(endpoints: readonly EndpointRecord[]): Promise<number> {
    const { cluster, replica } = this.deps
    const revisions = endpoints
      .filter((endpoint) => missingRules(replica.clusterState, endpoint).length > 0)
      .map(({ id }) =>
        cluster.addLabelRules({ id }).then(
          ({ revision }) => revision,
          () => 0,
        ),
      )
    return Math.max(0, ...(await Promise.all(revisions)))
  }

  /**
   * Waits for the services of the endpoints' labels, because a rule may select the endpoints by such a service. Resolves
   * with a revision that has them, or with 0. A container of Docker gets its labels only after the attach.
   */
  async #awaitLabelServices(endpoints: readonly EndpointRecord[]): Promise<number> {
    const { pendingRules, replica } = this.deps
    const ids = endpoints.filter((each) => hasServiceLabels(each.labels)).map(({ id }) => id)
    if (ids.length === 0) return 0
    await pendingRules.wait(ids)
    return replica.clusterState.revision
  }

  async #program(endpoints: EndpointRecord[], mayRetry = true): Promise<void> {
    // A link that is being deleted may still have a name, an index or a VNI that these need.
    await this.deps.dataplane.settled()
    try {
      await this.#attaches.add(endpoints)
    } catch (error) {
      if (!mayRetry || asOvlError(error).code !== "vni_taken_on_host") throw error
      await sleep(this.deps.clock, VNI_RELEASE_WAIT_MS)
      await this.#program(endpoints, false)
    }
  }

  /**
   * Creates endpoints on addresses that this node holds, without a server. The cluster state has them when the call
   * returns its promise. Errors: those of the kernel and the disk.
   */
  async createHere(endpoints: EndpointRecord[]): Promise<void> {
    const { dataplane, unreported } = this.deps
    const attaching = dataplane.presence.beginAttach(endpoints)
    try {
      for (const endpoint of endpoints) unreported.put(endpoint)
      await dataplane.attacher.attach(endpoints)
      await dataplane.attacher.awaitRules(endpoints)
    } catch (error) {
      // A server that has just returned may have got a report.
      this.#withdraw(
        endpoints.map(({ id }) => id),
        { delayMs: UNKNOWN_OUTCOME_DELAY_MS },
      )
      throw error
    } finally {
      attaching.settle()
    }
    for (const endpoint of endpoints) this.#emitUp(endpoint)
  }

  #emitUp({ name, ip, tenant }: EndpointRecord): void {
    const message = `endpoint ${name} is up${ip ? ` at ${ip}` : ""}`
    this.deps.events.emit("endpoint_up", message, { endpoint: name, ...(ip && { ip }) }, tenantOf({ tenant }))
  }

  /**
   * Changes a container's endpoint with `call`. Without a server, it is changed here as `change` says, and the cluster
   * follows later. Errors: the cluster's refusals.
   */
  async update(
    id: string,
    call: () => Promise<{ revision: number }>,
    change: (before: EndpointRecord) => EndpointRecord,
  ) {
    const { unreported, contact, replica } = this.deps
    try {
      if (contact.isUp && !unreported.has(id)) return await replica.waitForRevision((await contact.call(call)).revision)
    } catch (error) {
      if (asOvlError(error).kind !== "unavailable") throw error
    }
    const before = replica.clusterState.endpoints.get(id)
    const after = before && change(before)
    if (after && after !== before) unreported.put(after)
  }

  /** Waits until every live node of the networks has the endpoints' rows. Resolves to false after a limited time. */
  async awaitOtherNodes(endpoints: EndpointRecord[], revision: number): Promise<boolean> {
    const networkIds = [...new Set(endpoints.map((each) => each.networkId))]
    try {
      // Only attaches to the same networks share a wait, so that a lagging node delays only the networks that it is on.
      const { lagging } = await this.#waits.run(`${revision} ${networkIds}`, () =>
        this.deps.cluster.awaitProgrammed({ networkIds, revision, timeoutMs: PROGRAMMED_WAIT_MS }),
      )
      this.reportLagging(endpoints[0]!, lagging, "is not programmed yet on")
      return lagging.length === 0
    } catch (error) {
      this.deps.log.warn("cannot check whether the other nodes have programmed the endpoint", {
        why: asOvlError(error).message,
      })
      return false
    }
  }

  /**
   * Undoes a creation: removes the endpoints from the cluster, or queues their removal if the cluster is unreachable.
   */
  async #undo(ids: string[]): Promise<void> {
    try {
      await this.#requestRemoval(ids, () => this.deps.cluster.removeEndpoints(ids))
    } catch (error) {
      this.deps.log.warn("cannot undo an attach, will retry", { why: asOvlError(error).message })
      this.#withdraw(ids)
    }
  }

  /**
   * Removes the endpoints here at once and from the cluster when a server answers. With `needsDisk`, it throws and
   * changes nothing if the removal cannot be saved.
   */
  #withdraw(ids: readonly string[], { delayMs = 0, needsDisk = false } = {}): void {
    this.deps.pendingRemovals.add(ids, delayMs, { needsDisk })
    this.deps.unreported.forget(ids)
    this.deps.replica.removeEndpoints(ids)
  }

  /** Emits the event `nodes_lagging` with the message "endpoint NAME `what` NODES", unless no node lags. */
  reportLagging({ name: endpoint, tenant }: EndpointRecord, lagging: string[], what: string): void {
    if (lagging.length === 0) return
    const nodes = lagging.join(", ")
    const message = `endpoint ${endpoint} ${what} ${nodes}`
    this.deps.events.emit("nodes_lagging", message, { endpoint, nodes }, tenantOf({ tenant }))
  }

  /**
   * Removes the endpoints, and waits for the other nodes. Removals at the same time share one call of the cluster. Set
   * `endsNamespace` if their namespace is gone or about to be deleted: the removal then needs no write to the
   * disk.
   */
  async remove(endpoints: EndpointRecord[], { endsNamespace = false } = {}): Promise<void> {
    if (endpoints.length === 0) return
    if (endsNamespace) for (const endpoint of endpoints) this.#ending.add(endpoint)
    await this.#removals.add(endpoints)
    const { revision } = this.deps.replica.clusterState
    const { pendingRemovals } = this.deps
    const ids = endpoints.map(({ id }) => id)
    if (endsNamespace) pendingRemovals.namespacesEnded(endpoints)
    // A removal without a server is already queued, and the other nodes cannot learn of it yet.
    if (!ids.some((id) => pendingRemovals.has(id))) {
      const kept = endsNamespace ? null : pendingRemovals.keepUntilSaved(ids)
      await Promise.all([kept, this.awaitOtherNodes(endpoints, revision)])
    }
    for (const { name, ip, tenant } of endpoints)
      this.deps.events.emit(
        "endpoint_gone",
        `endpoint ${name} removed`,
        { endpoint: name, ...(ip && { ip }) },
        tenantOf({ tenant }),
      )
  }

  /** Whether this node has asked for the endpoint's removal. Ask while the cluster state applies that removal. */
  isRemovedHere(id: string): boolean {
    return this.#removing.has(id) || this.deps.pendingRemovals.has(id)
  }

  async #requestRemoval(ids: readonly string[], request: () => Promise<{ revision: number }>): Promise<void> {
    for (const id of ids) this.#removing.add(id)
    try {
      await this.deps.replica.waitForRevision((await request()).revision)
    } finally {
      for (const id of ids) this.#removing.delete(id)
    }
  }

  /** Removes the endpoints in one call. Without a server they are removed here at once, and from the cluster later. */
  async #removeTogether(endpoints: EndpointRecord[]): Promise<void> {
    const { cluster, contact, unreported, log } = this.deps
    const ids = endpoints.map((each) => each.id)
    const needsDisk = endpoints.some((each) => !this.#ending.has(each))
    // The report of an endpoint that no server knows yet may be under way, so its removal is sent later.
    if (ids.some((id) => unreported.has(id)))
      return this.#withdraw(ids, { delayMs: UNKNOWN_OUTCOME_DELAY_MS, needsDisk })
    // An engine stops its containers one after the other, so none of them waits for a server that is known to be away.
    if (!contact.isUp && endpoints.every((each) => kindOf(each) === "container"))
      return this.#withdraw(ids, { needsDisk })
    try {
      await this.#requestRemoval(ids, () => contact.call(() => cluster.removeEndpoints(ids)))
    } catch (error) {
      const { kind, message } = asOvlError(error)
      if (kind !== "unavailable") throw error
      log.warn("no server reachable to remove endpoints, will retry", { why: message })
      this.#withdraw(ids, { needsDisk })
    }
  }
}

/** True if the cluster may have carried out the call, or may still do so. */
function mayHaveSucceeded(error: unknown): boolean {
  return ["peer_timeout", "peer_closed", "outcome_unknown"].includes(asOvlError(error).code)
}
