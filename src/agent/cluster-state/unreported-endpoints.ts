/**
 * This node's endpoints that the cluster lacks or has an older version of. They work on this node at once, are kept on
 * disk, and are reported until a server has answered for each.
 */
import * as z from "zod"
import { asOvlError, type OvlError, tryOr } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { Cluster, EndpointSpec, EndpointUpdate } from "../../cluster/cluster.ts"
import { endpointSpecSchema } from "../../cluster/rpc/schemas.ts"
import type { Change } from "../../model/cluster-state.ts"
import {
  bareAddresses,
  type EndpointRecord,
  endpointRecordSchema,
  labelsAndHealthOf,
} from "../../model/endpoints/endpoint.ts"
import { isWireguardClient, kindOf } from "../../model/endpoints/endpoint-kind.ts"
import { NAME_MAX_CHARS } from "../../model/name-rule.ts"
import { foldName } from "../../model/names.ts"
import { networkRecordSchema } from "../../model/networks/network.ts"
import { tenantOf, tenantRecordSchema } from "../../model/tenants/tenant.ts"
import { workloadKey, workloadOf, yieldedNameOf } from "../../model/workloads/workload-name.ts"
import { renamedTo } from "../../model/endpoints/aliases.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { PendingRemovals } from "./pending-removals.ts"
import type { RefusedEndpoints } from "./refused-endpoints.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { type KeptRecords, presenceOf } from "./kept-records.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { listOf } from "../../base/name-list.ts"

/**
 * How long a report is retried while its name or address is taken. After a restore, the name or address may belong to
 * an endpoint that its node withdraws again within this time.
 */
export const TAKEN_RETRIED_MS = 30_000
/**
 * If an endpoint's name or address is still taken after this time, and the holder's node has failed, the restore has
 * undone a takeover. The takeover is then repeated.
 */
export const TAKE_OVER_AFTER_MS = 10_000
const REPORT_RETRY_MS = 500
const TAKEN_CODES = ["name_taken", "address_taken", "mac_taken", "port_taken", "id_taken"]
const NAME_SUFFIX_CHARS = 12

export const unreportedFileSchema = z.object({
  clusterId: z.string(),
  endpoints: z.array(endpointRecordSchema),
  networks: z.array(networkRecordSchema),
  tenants: z.array(tenantRecordSchema).optional(),
})
type Saved = z.infer<typeof unreportedFileSchema>

interface Refusal {
  error: OvlError
  /** The endpoint that the refused request was about, or the workload's endpoints on a refused network. */
  refused: EndpointRecord[]
}

export interface UnreportedEndpointsOptions extends Pick<AgentContext, "clusterId" | "clock" | "log"> {
  cluster: Pick<Cluster, "restoreNetwork" | "createEndpoints" | "updateEndpoints" | "renameEndpoint">
  stateFiles: StateFiles
  kept: KeptRecords
  refusals: Pick<RefusedEndpoints, "add" | "problems">
  contact: LeaderContact
  pendingRemovals: Pick<PendingRemovals, "send" | "add">
  waitForRevision: (revision: number) => Promise<void>
  /** Whether every node has this release. A leader of the last one refuses an endpoint's `identity`. */
  isUpgraded: () => boolean
  /** Called with endpoints that the cluster has accepted, which stay in the file until it resolves. It must not reject. */
  onReported: (endpoints: readonly EndpointRecord[]) => Promise<void>
  /** Applies changes to this node's cluster state and kernel. */
  amend: (changes: Change[]) => void
}

export class UnreportedEndpoints {
  readonly #file: StateFile<Saved>
  readonly #reporting: Job
  /** For each endpoint, the monotonic time at which the cluster first said that its name or address is taken. */
  readonly #takenSince = new WeakMap<EndpointRecord, number>()
  #isSynced = false

  constructor(private readonly deps: UnreportedEndpointsOptions) {
    this.#file = deps.stateFiles.open(STATE_FILES.unreported, unreportedFileSchema, {
      content: () => this.#saved(this.own()),
    })
    this.#reporting = new Job(() => this.#reportAll(), { retry: { clock: deps.clock, ms: REPORT_RETRY_MS } })
    const file = this.#file.load()
    if (file?.clusterId !== deps.clusterId) return
    for (const each of file.endpoints) deps.kept.endpoints.set(each.id, each)
    for (const each of file.networks) deps.kept.networks.set(each.id, each)
    for (const each of file.tenants ?? []) deps.kept.tenants.set(each.id, each)
  }

  /**
   * Whether the file of unreported endpoints was damaged. The cached cluster state may then have endpoints that the
   * cluster lacks, and that nothing reports.
   */
  get isDamaged(): boolean {
    return this.#file.isDamaged
  }

  has(id: string): boolean {
    return this.deps.kept.endpoints.has(id)
  }

  /**
   * Adds or changes an endpoint on this node, and reports it to the cluster later. Throws the system's error, and then
   * nothing has changed.
   */
  put(endpoint: EndpointRecord): void {
    const { kept, amend } = this.deps
    this.#file.save(this.#saved([...this.own().filter(({ id }) => id !== endpoint.id), endpoint]))
    // Move the endpoint to the end: reports follow the map's order, and an earlier change may have freed the name.
    kept.endpoints.delete(endpoint.id)
    kept.endpoints.set(endpoint.id, endpoint)
    amend([presenceOf(endpoint)])
    this.#reporting.request()
  }

  /** Stops keeping and reporting these endpoints. Call when endpoints of this node were withdrawn. */
  forget(ids: readonly string[]): void {
    const known = ids.filter((id) => this.has(id))
    if (known.length === 0) return
    this.deps.kept.drop(known.map((id) => ({ id })))
    this.#file.changed()
  }

  /**
   * Saves the unreported endpoints to disk and starts to report them. Call when endpoints were added to `KeptRecords`.
   */
  keptMore(): void {
    this.#file.changed()
    this.#reporting.request()
  }

  /**
   * Starts to report this node's unreported endpoints to the cluster. The reports wait for the first synchronisation,
   * because the cluster may have removed a network or an endpoint meanwhile.
   */
  clusterStateSynced(): void {
    this.#isSynced = true
    if (this.own().length > 0) this.#reporting.request()
    else this.#file.changed()
  }

  problems(): Problem[] {
    const unreported = Array.from(Map.groupBy(this.own(), tenantOf), ([tenant, endpoints]) => {
      const names = endpoints.map(({ name }) => name)
      const listed = listOf(names, 3)
      const message = `no server knows these endpoints as they are now, so other hosts may not reach them: ${listed}`
      const hint = "ovl reports them when a server answers"
      return newProblem("endpoints_unreported", { message, hint, tenant })
    })
    return [...unreported, ...this.deps.refusals.problems()]
  }

  close(): void {
    this.#reporting.close()
  }

  /** Returns this node's unreported endpoints. */
  own(): EndpointRecord[] {
    const { kept } = this.deps
    return [...kept.endpoints.values()].filter((each) => kept.isOwn(each))
  }

  /**
   * Groups the endpoints by workload, in the order of reporting. A renamed workload comes before the workload that has
   * taken its former name.
   */
  #inOrderOfReport(): EndpointRecord[][] {
    const own = this.own()
    const waiting = Map.groupBy(own, workloadKeyOf)
    const byStoredName = new Map<string, string>()
    for (const endpoint of own) {
      const stored = this.deps.kept.storedVersion(endpoint.id)
      if (stored) byStoredName.set(workloadKeyOf(stored), workloadKeyOf(endpoint))
    }
    const take = (key: string | undefined): EndpointRecord[][] => {
      const endpoints = key && waiting.get(key)
      if (!endpoints) return []
      waiting.delete(key)
      return [...take(byStoredName.get(key)), endpoints]
    }
    return [...waiting.keys()].flatMap(take)
  }

  /** Reports all unreported endpoints, with the endpoints of each workload together. Never rejects. */
  async #reportAll(): Promise<JobResult> {
    // Send the removals first: the former endpoint of a restarted container still has its name and address.
    if (this.#isSynced) await this.deps.pendingRemovals.send()
    for (const endpoints of this.#isSynced ? this.#inOrderOfReport() : []) {
      const refusal = await this.#report(endpoints)
      if (refusal === null) await this.deps.onReported(endpoints)
      if (this.#reporting.isClosed) return "done"
      if (refusal?.error.kind === "unavailable") break
      const unchanged = endpoints.filter((each) => this.deps.kept.endpoints.get(each.id) === each)
      if (refusal === null) for (const { id } of unchanged) this.deps.kept.settle(id)
      else if (unchanged.length === endpoints.length) this.#refused(endpoints, refusal)
      this.#file.changed()
    }
    if (this.own().length > 0) return "again"
    this.#file.changed()
    return "done"
  }

  /** Reports one workload's endpoints. Resolves with the refusal, or with null if all were accepted. Never rejects. */
  async #report(endpoints: EndpointRecord[]): Promise<Refusal | null> {
    const { cluster, kept } = this.deps
    const takesOver = this.#takenForMs(endpoints[0]!) >= TAKE_OVER_AFTER_MS
    for (const [id, refused] of Map.groupBy(endpoints, ({ networkId }) => networkId)) {
      const network = kept.networks.get(id)
      if (!network) continue
      const tenant = kept.tenants.get(foldName(network.tenant))
      const error = await this.#errorOf(() => cluster.restoreNetwork({ network, tenant }))
      if (error) return { error, refused }
    }
    const updated: EndpointRecord[] = []
    const createEach = async (wanted: EndpointRecord[]) => {
      const refusals: Refusal[] = []
      for (const endpoint of wanted) {
        // Skip an endpoint that was withdrawn meanwhile, which would otherwise stay in the cluster.
        if (!this.has(endpoint.id)) continue
        const error = await this.#errorOf(async () => {
          if ((await this.#create(endpoint, takesOver)) === "updated") updated.push(endpoint)
        })
        if (error) refusals.push({ error, refused: [endpoint] })
      }
      return refusals
    }
    let refusals = await createEach(endpoints)
    // Retry the refused endpoints: the takeover of one endpoint frees the name and MACs for those tried before it.
    if (takesOver && refusals.length < endpoints.length)
      refusals = await createEach(refusals.flatMap(({ refused }) => refused))
    // Report no names if the endpoint with the workload's own name was refused: a server would give that name to
    // another endpoint.
    if (!refusals.some(({ refused }) => refused.some(hasOwnName))) refusals.push(...(await this.#reportNames(updated)))
    return decisiveOf(refusals, !takesOver)
  }

  async #create(kept: EndpointRecord, takesOver: boolean): Promise<"created" | "updated"> {
    const endpoint = this.#reportable(kept)
    const { cluster, waitForRevision } = this.deps
    const spec = {
      ...specOf(endpoint),
      ...(takesOver && { takeOver: endpoint.workload }),
    }
    const isLikeNew = endpoint.state === "up" && !endpoint.linkLocal
    const update = () => cluster.updateEndpoints([updateOf(endpoint)])
    let outcome: "created" | "updated" = "created"
    const { revision } = await cluster.createEndpoints([spec]).then(
      (created) => (isLikeNew ? created : update()),
      (error) => {
        if (!TAKEN_CODES.includes(asOvlError(error).code)) throw error
        // Try an update: the cluster's older version of this very endpoint may be what holds the name or the address.
        outcome = "updated"
        return update().catch((next) => Promise.reject(asOvlError(next).kind === "not_found" ? error : next))
      },
    )
    await waitForRevision(revision)
    return outcome
  }

  /**
   * Reports the names of the endpoints that this node can rename without a server. Stops at the first error.
   */
  async #reportNames(endpoints: EndpointRecord[]): Promise<Refusal[]> {
    const { cluster, waitForRevision } = this.deps
    const renamable = endpoints.filter((each) => kindOf(each) === "container" || yieldedNameOf(each))
    for (const endpoint of renamable.sort((a, b) => Number(hasOwnName(b)) - Number(hasOwnName(a)))) {
      const { id, workload, aliases = [], moreAliases, owner } = endpoint
      const names = { id, workload, aliases, moreAliases, owner, ...labelsAndHealthOf(this.#reportable(endpoint)) }
      const error = await this.#errorOf(async () => waitForRevision((await cluster.renameEndpoint(names)).revision))
      if (error) return [{ error, refused: [endpoint] }]
    }
    return []
  }

  #reportable(endpoint: EndpointRecord): EndpointRecord {
    const { identity, ...rest } = endpoint
    return identity && !this.deps.isUpgraded() ? rest : endpoint
  }

  #errorOf(send: () => Promise<unknown>): Promise<OvlError | null> {
    return this.deps.contact.call(send).then(() => null, asOvlError)
  }

  #refused(endpoints: EndpointRecord[], { error, refused }: Refusal): void {
    const { code, message: why } = error
    const { kept, clock, log } = this.deps
    const first = endpoints[0]!
    // Just retry: the cluster's older state may lack this node's tunnel too, which is being reported meanwhile.
    if (code === "tunnel_missing") return
    if (code === "name_taken" && this.#yieldsName(first)) {
      const free = first.workload.slice(0, NAME_MAX_CHARS - suffixOf(first).length) + suffixOf(first)
      for (const each of endpoints) kept.endpoints.set(each.id, renamedTo(each, free))
      return this.deps.amend(endpoints.map(({ id }) => presenceOf(kept.endpoints.get(id)!)))
    }
    for (const each of endpoints) this.#takenSince.getOrInsert(each, clock.monotonic())
    // These refusals may be temporary. A limited node may not restore its network or exceed its quota, but another node
    // may be about to resolve that.
    const mayPass = [...TAKEN_CODES, "node_limited", "quota_exceeded"].includes(code)
    if (mayPass && this.#takenForMs(first) < TAKEN_RETRIED_MS) return
    // Give up only the refused endpoints. The workload's other endpoints are tried again.
    log.error("endpoints removed: the cluster refused them", {
      endpoints: refused.map(({ name }) => name).join(", "),
      why,
    })
    this.deps.refusals.add(refused, why)
    // Also remove the endpoints from the cluster, which may have an older version of them.
    tryOr(null, () => this.deps.pendingRemovals.add(refused.map(({ id }) => id)))
    kept.drop(refused)
  }

  /**
   * Whether the workload takes another name now, as a container does that starts with a taken name. A workload of `run`
   * waits first, because it does not get its name back while it runs.
   */
  #yieldsName(endpoint: EndpointRecord): boolean {
    if (kindOf(endpoint) === "container") return !endpoint.workload.endsWith(suffixOf(endpoint))
    return kindOf(endpoint) === "workload" && !yieldedNameOf(endpoint) && this.#takenForMs(endpoint) >= TAKEN_RETRIED_MS
  }

  #takenForMs(endpoint: EndpointRecord): number {
    const now = this.deps.clock.monotonic()
    return now - (this.#takenSince.get(endpoint) ?? now)
  }

  /** Writes the file again, which may have endpoints that are no longer kept. Throws the system's error. */
  eraseForeignRecords(): void {
    this.#file.save()
  }

  #saved(endpoints: EndpointRecord[]): Saved | null {
    const { clusterId, kept } = this.deps
    if (endpoints.length === 0) return null
    const networks = [...kept.networks.values()].filter(({ id }) => endpoints.some(({ networkId }) => networkId === id))
    return { clusterId, endpoints, networks, tenants: [...kept.tenants.values()] }
  }
}

/**
 * Chooses the refusal to act on. A container gives up a taken name at once, so `name_taken` is chosen last while a
 * takeover may still free the name.
 */
function decisiveOf(refusals: Refusal[], awaitsTakeover: boolean): Refusal | null {
  const unanswered = refusals.find(({ error }) => error.kind === "unavailable")
  return (
    unanswered ?? refusals.find(({ error }) => awaitsTakeover && error.code !== "name_taken") ?? refusals[0] ?? null
  )
}

function workloadKeyOf(endpoint: EndpointRecord): string {
  return workloadKey(workloadOf(endpoint))
}

function hasOwnName({ name, workload }: EndpointRecord): boolean {
  return name === workload
}

function suffixOf({ id }: EndpointRecord): string {
  return `-${id.slice(0, NAME_SUFFIX_CHARS)}`
}

/** The request that creates the same endpoint. */
export function specOf(endpoint: EndpointRecord): EndpointSpec {
  const fields = Object.entries(endpoint).filter(([field]) => field in endpointSpecSchema.shape)
  const spec = { ...(Object.fromEntries(fields) as EndpointSpec), ...bareAddresses(endpoint) }
  return { ...spec, inUse: true, ...(isWireguardClient(endpoint) && { inUseSince: endpoint.created }) }
}

/** Returns the request that brings the cluster's older version of the endpoint up to date, except for its names. */
function updateOf(endpoint: EndpointRecord): EndpointUpdate {
  const { id, state, netns, netnsId, ifname, egress, routes, ports, linkLocal, mac, owner } = endpoint
  return {
    id,
    state,
    netns,
    netnsId,
    ifname,
    egress,
    ...(routes && { routes }),
    ...(ports && { ports }),
    ...(linkLocal && { linkLocal }),
    mac,
    ...(owner && { owner }),
    labelsAndHealth: labelsAndHealthOf(endpoint),
  }
}
