/** Makes the endpoints, egress and published ports of workloads match their descriptions, and reports what is missing. */
import { sleep, waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { takeTurn } from "../../linux/runtime/slices.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { kindOf } from "../../model/endpoints/endpoint-kind.ts"
import type { Labels } from "../../model/labels.ts"
import { notFound } from "../../model/lookup.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isWayOut, routerRoutes } from "../../model/routing/router-routes.ts"
import { endpointLabels } from "../../model/endpoints/endpoint-labels.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { workloadKey, type WorkloadName, workloadOf } from "../../model/workloads/workload-name.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import type { EtcFiles } from "./etc-files.ts"
import {
  type MissingNetwork,
  missingClosure,
  missingNetworkProblems,
  missingNetworks,
  refusalOf,
} from "./missing-networks.ts"
import { addressChoices, changedAddresses, heldBy } from "./network-addresses.ts"
import {
  type Connection,
  defaultRouteOrder,
  describeEndpoints,
  followNetworks,
  hasLostTenant,
  isNamed,
  lostSecureSubnets,
  movedTo,
} from "./network-references.ts"
import type { WorkloadRecord } from "./record.ts"
import type { WorkloadOptions } from "./workload-options.ts"
import type { WorkloadTable } from "./workload-table.ts"
import { lostPorts } from "./workload-view.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/**
 * How long a workload without endpoints waits for this node to get the cluster state, before the missing server is
 * given as its reason for waiting.
 */
const FIRST_CLUSTER_STATE_WAIT_MS = 3_000
/** Pause before a failed repair is tried again. */
const REPAIR_RETRY_MS = 5_000
const CATCH_UP_RETRY_MS = 250
/** After these refusals, another choice of addresses may succeed. A MAC follows from the address. */
const ADDRESS_REFUSALS = ["address_taken", "address_invalid", "mac_taken"]

export class WorkloadNetworks {
  readonly #failures = new WeakMap<WorkloadRecord, string>()
  readonly #changes = new KeyedQueue()
  readonly #retries = new Map<WorkloadRecord, () => void>()
  readonly #unsaved = new Set<WorkloadRecord>()
  readonly #catchUpOnce = new Job(() => this.deps.catchUp(), { isDeferred: true }).run
  #isSynced = false
  #isClosed = false

  constructor(
    private readonly deps: WorkloadOptions,
    private readonly table: WorkloadTable,
    private readonly etcFiles: EtcFiles,
  ) {
    deps.edge.lacksClosure = (endpoint) => {
      const record = kindOf(endpoint) === "workload" && table.get(workloadOf(endpoint))
      // During a connect, the record does not list the endpoint's network yet.
      if (!record || record.networks.every(({ id }) => id === endpoint.networkId)) return false
      return this.#missingClosure(record) !== undefined
    }
    void deps.synced.then(() => {
      this.#isSynced = true
    })
  }

  close(): void {
    this.#isClosed = true
    for (const cancel of this.#retries.values()) cancel()
    for (const record of this.#unsaved) this.#saveFollowed(record)
  }

  /**
   * Withdraws the endpoints that an earlier workload of that name has left, so that the new one does not take them for
   * its own. A workload leaves them if it ends while this node has only a saved cluster state that lacks them.
   */
  async withdrawLeftovers(record: WorkloadRecord): Promise<void> {
    if (!this.#isSynced) await this.#catchUpOnce()
    await this.deps.endpoints.withdrawWorkload(record)
  }

  /**
   * Gives the workload its endpoints before its command starts. A `restored` workload starts with the endpoints that it
   * still has, so that it needs no server; `repair` adds the others. Errors: network_not_found, those of
   * `refusalOf` if no other network remains or egress would open, no_server, and those of creating endpoints.
   */
  async join(record: WorkloadRecord, { restored }: { restored: boolean }): Promise<void> {
    const { restoredEndpoints } = this.deps
    if (restored) {
      this.#contain(record)
      if (restoredEndpoints.of(record).length === 0) await this.#awaitClusterState()
      restoredEndpoints.rebind([record], false)
      if (restoredEndpoints.of(record).length > 0) return void restoredEndpoints.record(record)
    }
    if (hasLostTenant(record, this.deps)) throw notFound("tenant", tenantOf(record))
    this.#contain(record)
    this.#follow(record)
    const missing = restored ? this.#awaited(record) : this.#missing(record)
    const required = missing.filter(({ reference }) => !reference.optional)
    const gone = required.find(({ obstacle }) => obstacle === "gone")
    if (gone)
      throw notFound("network", gone.reference.name, this.deps.clusterState.of(tenantOf(record)).namesOf("networks"))
    const joinable = missing.filter(({ obstacle }) => obstacle === null)
    const needed =
      joinable.length === 0
        ? required[0]
        : missingClosure(
            missing,
            joinable.map(({ network }) => network),
          )
    const refusal = needed && refusalOf(record.name, needed, restored)
    if (refusal) throw refusal
    if (restored && joinable.some(({ wasLost }) => wasLost)) await this.#joinEach(record)
    else await this.#create(record, joinable, { byItself: restored, withPorts: true })
    this.#follow(record)
  }

  /** Fails if the cluster or this node would refuse the endpoints of a new workload that replaces one of its name. */
  checkReplacement(record: WorkloadRecord): Promise<void> {
    const interfaces = record.networks.map((reference) => ({
      network: this.deps.clusterState.get("networks", reference.id),
      ifname: reference.ifname,
      egress: reference.egress,
      ...reference.requested,
    }))
    const ifnames = interfaces.map(({ ifname }) => ifname)
    return this.deps.endpoints.checkReplacement({
      ...record,
      workload: record.name,
      interfaces,
      ifnames,
      mayTakeOver: true,
    })
  }

  /** Runs the connects, disconnects and repairs of one workload one after another. */
  inTurn<T>(workload: WorkloadName, change: () => Promise<T>): Promise<T> {
    return this.#changes.run(workloadKey(workload), change)
  }

  /**
   * Gives the workload the endpoints, egress and published ports that it lacks. Call after `join`, and when networks
   * have changed. Never rejects: a failure is reported and tried again.
   */
  repair(record: WorkloadRecord): Promise<void> {
    this.#follow(record)
    return this.inTurn(record, () => this.#tryRepair(record))
  }

  /**
   * Connects the workload as it was to a network that it has lost, whatever the obstacle. Does nothing for any other
   * network. Call it within `inTurn`. Errors: those of creating endpoints.
   */
  async accept(record: WorkloadRecord, { id }: NetworkRecord): Promise<boolean> {
    const missing = this.#awaited(record).find(({ network, wasLost }) => wasLost && network?.id === id)
    if (!missing) return false
    const before = record.networks
    await this.#create(record, [missing], { byItself: true, withPorts: false }).catch((error) => {
      record.networks = before
      this.table.save(record)
      throw error
    })
    const reference = record.networks.find((each) => each.id === id)
    if (reference && this.#changedAddresses(record, [reference]).length === 0) reference.rejoined = undefined
    this.table.save(record)
    return true
  }

  /** Saves the unchanged record, so that a full or read-only disk refuses a connect before anything has changed. */
  requireSavable(record: WorkloadRecord): void {
    this.table.save(record)
  }

  /**
   * Makes the networks in the workload's record match its endpoints. Call it within `inTurn`, after a connect or a
   * disconnect.
   */
  describe(record: WorkloadRecord, connection?: Connection): void {
    if (record.status === "exited") return
    describeEndpoints(record, this.#endpointsOf(record), this.deps.clusterState, connection)
    this.table.save(record)
    this.etcFiles.refresh(record)
    if (connection) this.#admitSubnets(record)
  }

  /**
   * Takes the network out of the workload's record, so that the workload does not join it again. An exited workload
   * forgets only a network that it has lost. Call it within `inTurn`. Returns false if nothing has changed.
   */
  forget(record: WorkloadRecord, network: string): boolean {
    const kept = record.networks.filter((each) => !isNamed(each, network) || (record.status === "exited" && !each.lost))
    if (kept.length === record.networks.length) return false
    record.networks = kept
    this.table.save(record)
    return true
  }

  problems(record: WorkloadRecord): Problem[] {
    const missing = this.deps.clusterState.revision === 0 ? [] : this.#awaited(record)
    const problems = [
      ...missing.flatMap((each) => missingNetworkProblems(record, each)),
      ...this.#changedAddresses(record, record.networks),
    ]
    const failure = this.#failures.get(record)
    if (failure === undefined || record.status === "exited") return problems
    const message = `workload ${record.name} ${failure}`
    const hint = `connect it to a network: \`ovl network connect NETWORK ${record.name}\`, or remove the cause`
    return [...problems, newProblem("workload_incomplete", { message, hint })]
  }

  #changedAddresses(record: WorkloadRecord, references: WorkloadRecord["networks"]): Problem[] {
    return references.flatMap(({ id, name, rejoined }) => {
      const endpoint = rejoined && this.#endpointsOf(record).find(({ networkId }) => networkId === id)
      const hint = `reach it by its name; \`ovl network connect ${name} ${record.name}\` clears this warning`
      return endpoint ? changedAddresses(endpoint, name, rejoined, hint) : []
    })
  }

  /** Many descriptions may change at once, so each is saved in a turn of the event loop of its own. */
  #follow(record: WorkloadRecord): void {
    if (this.#isClosed || !followNetworks(record, this.#endpointsOf(record), this.deps.clusterState)) return
    this.#unsaved.add(record)
    void takeTurn().then(() => this.#saveFollowed(record))
  }

  #saveFollowed(record: WorkloadRecord): void {
    if (this.#unsaved.delete(record)) this.table.attempt("save", record, () => this.table.save(record))
  }

  async #tryRepair(record: WorkloadRecord): Promise<void> {
    this.#retries.get(record)?.()
    this.#retries.delete(record)
    if (!this.#isSynced || this.#isClosed || !this.table.stateOf(record).is("up")) return
    const { endpoints, clock } = this.deps
    const failures: string[] = []
    const attempt = (what: string, step: Promise<void>) =>
      step.catch((error) => void failures.push(`${what}: ${asOvlError(error).message}`))
    if (this.#awaited(record).length > 0) await attempt("waits for a network", this.#joinAwaited(record))
    if (record.labels) await attempt("lacks its labels", this.#restoreLabels(record, record.labels))
    const { egressIfname, ports } = record
    const lacks = ports.length > 0 ? "has lost its published ports" : "has lost its egress"
    const wanted = { ifname: egressIfname ?? null, ports, order: defaultRouteOrder(record) }
    const closure = this.#missingClosure(record)
    this.deps.edge.refresh(this.#endpointsOf(record))
    if (closure) await attempt("cannot give up its egress interface", endpoints.mover.withhold(record))
    else await attempt(lacks, endpoints.mover.restore(record, wanted))
    if (failures.length > 0 && !this.#isClosed)
      this.#retries.set(
        record,
        clock.after(REPAIR_RETRY_MS, () => void this.repair(record)),
      )
    else if (closure && this.#endpointsOf(record).length > 0)
      failures.push(`${lacks} while it lacks network ${closure.reference.name}, which had closed egress`)
    else if (lostPorts(record, this.deps)) failures.push(`${lacks}: none of its networks has egress`)
    if (failures.length > 0) this.#failures.set(record, failures.join("; "))
    else this.#failures.delete(record)
  }

  /** Gives the workload's labels to endpoints that a release up to 0.6.0 has created without them. */
  async #restoreLabels(record: WorkloadRecord, labels: Labels): Promise<void> {
    const { clusterState, cluster } = this.deps
    const bare = this.#endpointsOf(record).filter((each) => !each.labels)
    if (bare.length === 0) return
    const labelsOn = (networkId: string) => endpointLabels(labels, clusterState.networks.get(networkId), record.name)
    await cluster.updateEndpoints(
      bare.map(({ id, networkId }) => ({ id, labelsAndHealth: { labels: labelsOn(networkId) } })),
    )
  }

  async #joinAwaited(record: WorkloadRecord): Promise<void> {
    const { restoredEndpoints } = this.deps
    if (hasLostTenant(record, this.deps)) return
    this.#contain(record)
    if (this.#awaited(record).every(({ obstacle }) => obstacle !== null)) return
    // The cluster state of a server that has just started may have an earlier network of that name, or lack the
    // endpoint.
    if (!(await this.#catchUpOnce())) throw noServer()
    await takeTurn()
    if (this.#isClosed || !this.table.stateOf(record).is("up") || hasLostTenant(record, this.deps)) return
    restoredEndpoints.rebind([record], false)
    await restoredEndpoints.settled()
    await this.#joinEach(record)
  }

  /**
   * Joins one network at a time, so that a failure or a lost address on one does not affect the others. Networks with
   * open egress come last, and wait for a network that closes the workload's egress.
   */
  async #joinEach(record: WorkloadRecord): Promise<void> {
    const errors: unknown[] = []
    const { closing = [], open = [] } = Object.groupBy(record.networks, (each) =>
      (this.deps.clusterState.networks.get(each.id) ?? each).closedEgress ? "closing" : "open",
    )
    for (const { name } of [...closing, ...open]) {
      // The cluster state may have changed while an earlier network was joined.
      const missing = this.#awaited(record).find(({ reference, obstacle }) => reference.name === name && !obstacle)
      if (missing && (missing.network?.closedEgress || !this.#missingClosure(record)))
        await this.#create(record, [missing], { byItself: true, withPorts: false }).catch((error) => errors.push(error))
    }
    this.etcFiles.refresh(record)
    if (errors.length > 0) throw errors[0]
    // A workload has IPv6 egress if any of its networks has IPv6.
    if (record.networks.length > 1) await this.deps.endpoints.renumberEgress()
  }

  #endpointsOf(record: WorkloadRecord): EndpointRecord[] {
    return record.status === "running" ? this.deps.restoredEndpoints.of(record) : []
  }

  #missing(record: WorkloadRecord): MissingNetwork[] {
    return missingNetworks(record, this.#endpointsOf(record), this.deps.clusterState)
  }

  #missingClosure(record: WorkloadRecord): MissingNetwork | undefined {
    const joined = this.#endpointsOf(record).map(({ networkId }) => this.deps.clusterState.networks.get(networkId))
    return missingClosure(this.#missing(record), joined)
  }

  /** The missing networks, except those on which the workload's endpoint was taken over: only a user brings these back. */
  #awaited(record: WorkloadRecord): MissingNetwork[] {
    return this.#missing(record).filter(({ reference }) => !this.deps.taken.has(record.name, reference.id))
  }

  /**
   * Creates the endpoints together. `byItself`: no user has asked for them, so they take no endpoint over, and give up
   * what is no longer possible. Without `withPorts`, `repair` publishes the ports.
   */
  async #create(
    record: WorkloadRecord,
    missing: readonly MissingNetwork[],
    { byItself, withPorts }: { byItself: boolean; withPorts: boolean },
  ): Promise<void> {
    const wanted = missing.flatMap(({ reference, network, wasLost }) => {
      if (!network) return []
      const mayGiveUp = wasLost && (byItself || reference.optional === true)
      const choices = addressChoices(reference.requested, reference.last, network, mayGiveUp)
      return { network, ifname: reference.ifname, egress: reference.egress, choices }
    })
    this.#moveReferences(record, missing, byItself)
    const wayOut = wanted.find(isWayOut)
    const hasNoEgress = byItself && (!wayOut || routerRoutes(wayOut).length > 0)
    const request = {
      ...record,
      workload: record.name,
      ifnames: record.networks.map(({ ifname }) => ifname),
      ports: withPorts && !hasNoEgress ? record.ports : [],
      mayTakeOver: !byItself,
    }
    const tries = Math.max(...wanted.map(({ choices }) => choices.length))
    for (let index = 0; index < tries; index++) {
      const interfaces = wanted.map(({ choices, ...each }) => ({ ...each, ...(choices[index] ?? choices.at(-1)!) }))
      try {
        await this.deps.endpoints.createForWorkload({ ...request, interfaces })
        break
      } catch (error) {
        if (index === tries - 1 || !ADDRESS_REFUSALS.includes(asOvlError(error).code)) throw error
      }
    }
    if (missing.some(({ wasLost }) => wasLost)) this.#noteRejoined(record)
  }

  /** Points the workload's record to the networks that have taken the names of its removed networks. */
  #moveReferences(record: WorkloadRecord, missing: readonly MissingNetwork[], byItself: boolean): void {
    if (!missing.some(({ wasLost }) => wasLost)) return
    record.networks = record.networks.map((each) => {
      const network = missing.find(({ reference, wasLost }) => wasLost && reference === each)?.network
      const rejoined = byItself ? (each.last ?? { ip: null, ip6: null }) : undefined
      return network ? { ...movedTo(each, network), rejoined } : each
    })
    this.table.save(record)
    this.#admitSubnets(record)
  }

  /** Drops the requested addresses that the workload has had to give up, so that its next start does not fail on them. */
  #noteRejoined(record: WorkloadRecord): void {
    const endpoints = this.#endpointsOf(record)
    record.networks = record.networks.map((each) => {
      const endpoint = endpoints.find(({ networkId }) => networkId === each.id)
      return endpoint ? { ...each, requested: heldBy(endpoint, each.requested), optional: undefined } : each
    })
    record.egressIfname ??= endpoints.find(({ egress }) => egress)?.egress?.ifname ?? null
    followNetworks(record, endpoints, this.deps.clusterState)
    this.table.save(record)
    this.etcFiles.refresh(record)
  }

  /** Keeps packets to the subnets of lost secure networks off the default route. */
  #contain(record: WorkloadRecord): void {
    const lost = lostSecureSubnets(record, this.deps.clusterState)
    if (lost.length === 0) return
    this.deps.kernel.tunnel.containSubnets(record.netns, lost, true)
    this.#admitSubnets(record)
  }

  /**
   * Lifts the blocks of narrower subnets that lie within the workload's present networks. Call when the workload has
   * got a further network, or `#contain` has blocked a subnet.
   */
  #admitSubnets({ netns, networks }: WorkloadRecord): void {
    const subnets = networks.flatMap(({ id }) => subnetsOf(this.deps.clusterState, id))
    this.deps.kernel.tunnel.admitSubnets(netns, subnets, "wider")
  }

  /** Waits until the cluster state has caught up with the leader. Resolves with false if the daemon stops first. */
  async catchUp(): Promise<boolean> {
    await this.deps.synced
    while (!this.#isClosed && !(await this.#catchUpOnce())) await sleep(this.deps.clock, CATCH_UP_RETRY_MS)
    return !this.#isClosed
  }

  async #awaitClusterState(): Promise<void> {
    await waitAtMost(this.deps.clock, FIRST_CLUSTER_STATE_WAIT_MS, this.deps.synced)
    if (!this.#isSynced) throw noServer()
  }
}

function noServer(): OvlError {
  return new OvlError("no_server", "no server of the cluster answers")
}
