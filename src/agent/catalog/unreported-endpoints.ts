/**
 * This node's endpoints that the cluster lacks or has an older version of. They work here at once, are kept on disk, and
 * are reported until a server has answered for each.
 */
import * as z from "zod"
import { asOvlError, type OvlError, tryOr } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { Cluster, EndpointSpec, EndpointUpdate } from "../../cluster/cluster.ts"
import { endpointSpecSchema } from "../../cluster/rpc/schemas.ts"
import type { Change } from "../../model/catalog.ts"
import { bareAddresses, type EndpointRecord, endpointRecordSchema, labelsAndHealthOf } from "../../model/endpoint.ts"
import { kindOf } from "../../model/endpoint-kind.ts"
import type { Feature } from "../../model/features.ts"
import { NAME_MAX_CHARS } from "../../model/name-rule.ts"
import { foldName } from "../../model/names.ts"
import { networkRecordSchema } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import { problemOfTenant, tenantOf, tenantRecordSchema } from "../../model/tenant.ts"
import { workloadKey, workloadOf } from "../../model/workload-name.ts"
import { WORKLOAD_ALIASES_MAX } from "../../model/workload.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { PendingRemovals } from "./pending-removals.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { type KeptRecords, presenceOf } from "./kept-records.ts"

/** After a restore, a name or an address may belong to an endpoint that its node withdraws again within this time. */
export const TAKEN_RETRIED_MS = 30_000
/** If it is still taken after this time, and its node has failed, the restore has undone a takeover, which is repeated. */
export const TAKE_OVER_AFTER_MS = 10_000
const REPORT_RETRY_MS = 500
const TAKEN_CODES = ["name_taken", "address_taken", "mac_taken", "port_taken", "id_taken"]
const NAME_SUFFIX_CHARS = 12

const fileSchema = z.object({
  clusterId: z.string(),
  endpoints: z.array(endpointRecordSchema),
  networks: z.array(networkRecordSchema),
  tenants: z.array(tenantRecordSchema).optional(),
})
type Saved = z.infer<typeof fileSchema>

interface Refusal {
  error: OvlError
  /** The endpoint that the request was about, or those of its network. */
  refused: EndpointRecord[]
}

export interface UnreportedEndpointsOptions extends Pick<AgentContext, "clusterId" | "clock" | "log"> {
  cluster: Pick<Cluster, "restoreNetwork" | "createEndpoints" | "updateEndpoints" | "renameEndpoint">
  stateFiles: StateFiles
  kept: KeptRecords
  contact: LeaderContact
  pendingRemovals: Pick<PendingRemovals, "send" | "add">
  waitForRevision: (revision: number) => Promise<void>
  /** True if all nodes have the feature `takeovers`. */
  knowsTakeovers: () => boolean
  serversKnow: (feature: Feature) => boolean
  /** Changes the catalog and the kernel. */
  amend: (changes: Change[]) => void
}

export class UnreportedEndpoints {
  readonly #o: UnreportedEndpointsOptions
  readonly #file: StateFile<Saved>
  readonly #reporting: Job
  /** By endpoint: when the cluster first said that its name or address is taken, on the monotonic clock. */
  readonly #takenSince = new WeakMap<EndpointRecord, number>()
  #isSynced = false

  constructor(options: UnreportedEndpointsOptions) {
    this.#o = options
    this.#file = options.stateFiles.open(STATE_FILES.unreported, fileSchema, {
      content: () => this.#saved(this.#own()),
    })
    this.#reporting = new Job(options.clock, REPORT_RETRY_MS, () => this.#reportAll())
    const file = this.#file.load()
    if (file?.clusterId !== options.clusterId) return
    for (const each of file.endpoints) options.kept.endpoints.set(each.id, each)
    for (const each of file.networks) options.kept.networks.set(each.id, each)
    for (const each of file.tenants ?? []) options.kept.tenants.set(each.id, each)
  }

  /** The cached catalog may have endpoints that the cluster lacks, and that nothing reports. */
  get isDamaged(): boolean {
    return this.#file.isDamaged
  }

  has(id: string): boolean {
    return this.#o.kept.endpoints.has(id)
  }

  /** Adds or changes an endpoint here; the cluster follows. Throws the system's error, and then nothing has changed. */
  put(endpoint: EndpointRecord): void {
    const { kept, amend } = this.#o
    this.#file.save(this.#saved([...this.#own().filter(({ id }) => id !== endpoint.id), endpoint]))
    // Reports follow this order, and an earlier change may have freed the name.
    kept.endpoints.delete(endpoint.id)
    kept.endpoints.set(endpoint.id, endpoint)
    amend([presenceOf(endpoint)])
    this.#reporting.request()
  }

  /** Call when endpoints of this node were withdrawn. */
  forget(ids: readonly string[]): void {
    const known = ids.filter((id) => this.has(id))
    if (known.length === 0) return
    this.#o.kept.drop(known.map((id) => ({ id })))
    this.#file.trySave()
  }

  /** Call when endpoints were added to the kept records. */
  keptMore(): void {
    this.#file.trySave()
    this.#reporting.request()
  }

  /** Reports wait for this: the cluster may have removed a network or an endpoint meanwhile. */
  catalogSynced(): void {
    this.#isSynced = true
    if (this.#own().length > 0) this.#reporting.request()
    else this.#file.trySave()
  }

  problems(): Problem[] {
    return Array.from(Map.groupBy(this.#own(), tenantOf), ([tenant, endpoints]) => {
      const names = endpoints.map(({ name }) => name)
      const listed = `${names.slice(0, 3).join(", ")}${names.length > 3 ? `, and ${names.length - 3} more` : ""}`
      const message = `no server knows these endpoints as they are now, so other hosts may not reach them: ${listed}`
      const hint = "ovl reports them when a server answers"
      return problemOfTenant({ code: "endpoints_unreported", level: "warning", message, hint }, tenant)
    })
  }

  close(): void {
    this.#reporting.close()
  }

  #own(): EndpointRecord[] {
    const { kept } = this.#o
    return [...kept.endpoints.values()].filter((each) => kept.isOwn(each))
  }

  /** The endpoints of each workload. One that was renamed comes before the one that has got its former name. */
  #inOrderOfReport(): EndpointRecord[][] {
    const own = this.#own()
    const waiting = Map.groupBy(own, workloadKeyOf)
    const byStoredName = new Map<string, string>()
    for (const endpoint of own) {
      const stored = this.#o.kept.storedVersion(endpoint.id)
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

  /** A workload's endpoints are reported together. Never rejects. */
  async #reportAll(): Promise<JobResult> {
    // The former endpoint of a container that started again has its name and address.
    if (this.#isSynced) await this.#o.pendingRemovals.send()
    for (const endpoints of this.#isSynced ? this.#inOrderOfReport() : []) {
      const refusal = await this.#report(endpoints)
      if (this.#reporting.isClosed) return "done"
      if (refusal?.error.kind === "unavailable") break
      const unchanged = endpoints.filter((each) => this.#o.kept.endpoints.get(each.id) === each)
      if (refusal === null) for (const { id } of unchanged) this.#o.kept.settle(id)
      else if (unchanged.length === endpoints.length) this.#refused(endpoints, refusal)
      this.#file.trySave()
    }
    if (this.#own().length > 0) return "again"
    this.#file.trySave()
    return "done"
  }

  /** Never rejects. */
  async #report(endpoints: EndpointRecord[]): Promise<Refusal | null> {
    const { cluster, kept, knowsTakeovers } = this.#o
    const takesOver = this.#takenForMs(endpoints[0]!) >= TAKE_OVER_AFTER_MS && knowsTakeovers()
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
        // One that was withdrawn meanwhile would stay in the cluster.
        if (!this.has(endpoint.id)) continue
        const error = await this.#errorOf(async () => {
          if ((await this.#create(endpoint, takesOver)) === "updated") updated.push(endpoint)
        })
        if (error) refusals.push({ error, refused: [endpoint] })
      }
      return refusals
    }
    let refusals = await createEach(endpoints)
    // The takeover of one endpoint frees the name and the MACs of those that were tried before it.
    if (takesOver && refusals.length < endpoints.length)
      refusals = await createEach(refusals.flatMap(({ refused }) => refused))
    // Without the endpoint that has the workload's own name, a server would give that name to another one.
    if (!refusals.some(({ refused }) => refused.some(hasOwnName))) refusals.push(...(await this.#reportNames(updated)))
    return decisiveOf(refusals, knowsTakeovers() && !takesOver)
  }

  async #create(endpoint: EndpointRecord, takesOver: boolean): Promise<"created" | "updated"> {
    const { cluster, serversKnow, waitForRevision } = this.#o
    const spec = { ...specOf(endpoint), ...(takesOver && { takeOver: endpoint.workload }) }
    const isLikeNew = endpoint.state === "up" && !endpoint.linkLocal
    const update = () => cluster.updateEndpoints([updateOf(endpoint, serversKnow)])
    let outcome: "created" | "updated" = "created"
    const { revision } = await cluster.createEndpoints([spec]).then(
      (created) => (isLikeNew ? created : update()),
      (error) => {
        if (!TAKEN_CODES.includes(asOvlError(error).code)) throw error
        // The endpoint itself may be what has the name or the address.
        outcome = "updated"
        return update().catch((next) => Promise.reject(asOvlError(next).kind === "not_found" ? error : next))
      },
    )
    await waitForRevision(revision)
    return outcome
  }

  /** Only containers get other names without a server. Stops at the first error. */
  async #reportNames(endpoints: EndpointRecord[]): Promise<Refusal[]> {
    const { cluster, waitForRevision } = this.#o
    const containers = endpoints.filter((each) => kindOf(each) === "container")
    for (const endpoint of containers.sort((a, b) => Number(hasOwnName(b)) - Number(hasOwnName(a)))) {
      const { id, workload, aliases = [], moreAliases, owner } = endpoint
      const names = { id, workload, aliases, moreAliases, owner, ...labelsAndHealthOf(endpoint) }
      const error = await this.#errorOf(async () => waitForRevision((await cluster.renameEndpoint(names)).revision))
      if (error) return [{ error, refused: [endpoint] }]
    }
    return []
  }

  #errorOf(send: () => Promise<unknown>): Promise<OvlError | null> {
    return this.#o.contact.call(send).then(() => null, asOvlError)
  }

  #refused(endpoints: EndpointRecord[], { error, refused }: Refusal): void {
    const { code, message: why } = error
    const { kept, clock, log } = this.#o
    const first = endpoints[0]!
    // The older state may lack this node's tunnel too, which is reported at the same time.
    if (code === "tunnel_missing") return
    if (code === "name_taken" && kindOf(first) === "container" && !first.workload.endsWith(suffixOf(first))) {
      for (const each of endpoints) kept.endpoints.set(each.id, withFreeName(each, suffixOf(first)))
      return this.#o.amend(endpoints.map(({ id }) => presenceOf(kept.endpoints.get(id)!)))
    }
    for (const each of endpoints) if (!this.#takenSince.has(each)) this.#takenSince.set(each, clock.monotonic())
    // A limited node may not restore its network or pass its quota, but another node may be about to help.
    const mayPass = [...TAKEN_CODES, "node_limited", "quota_exceeded"].includes(code)
    if (mayPass && this.#takenForMs(first) < TAKEN_RETRIED_MS) return
    // The workload's other endpoints are tried again.
    log.error("endpoints removed: the cluster refused them", {
      endpoints: refused.map(({ name }) => name).join(", "),
      why,
    })
    // The cluster may have an older version.
    tryOr(null, () => this.#o.pendingRemovals.add(refused.map(({ id }) => id)))
    kept.drop(refused)
  }

  #takenForMs(endpoint: EndpointRecord): number {
    const now = this.#o.clock.monotonic()
    return now - (this.#takenSince.get(endpoint) ?? now)
  }

  /** Throws the system's error. */
  save(): void {
    this.#file.save()
  }

  #saved(endpoints: EndpointRecord[]): Saved | null {
    const { clusterId, kept } = this.#o
    if (endpoints.length === 0) return null
    const networks = [...kept.networks.values()].filter(({ id }) => endpoints.some(({ networkId }) => networkId === id))
    return { clusterId, endpoints, networks, tenants: [...kept.tenants.values()] }
  }
}

/** A container gives up a taken name at once, so that refusal comes last while a takeover may free the name. */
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

/** As when a container starts with a name that is taken: the name becomes an alias. */
function withFreeName(endpoint: EndpointRecord, suffix: string): EndpointRecord {
  const workload = endpoint.workload.slice(0, NAME_MAX_CHARS - suffix.length) + suffix
  const name = workload + endpoint.name.slice(endpoint.workload.length)
  const aliases = [endpoint.workload, ...(endpoint.aliases ?? [])].slice(0, WORKLOAD_ALIASES_MAX)
  return { ...endpoint, workload, name, aliases }
}

/** The request that creates the same endpoint. */
function specOf(endpoint: EndpointRecord): EndpointSpec {
  const fields = Object.entries(endpoint).filter(([field]) => field in endpointSpecSchema.shape)
  const spec = { ...(Object.fromEntries(fields) as EndpointSpec), ...bareAddresses(endpoint) }
  return endpoint.tenant === undefined ? spec : { ...spec, inUse: true }
}

/** The request that gives an older version of the endpoint all that can change, but for its names. */
function updateOf(endpoint: EndpointRecord, serversKnow: (feature: Feature) => boolean): EndpointUpdate {
  const { id, state, netns, netnsId, ifname, egress, routes, ports, linkLocal, mac, owner } = endpoint
  return {
    ...{ id, state, netns, netnsId, ifname, egress },
    ...(routes && { routes }),
    ...(ports && { ports }),
    ...(linkLocal && { linkLocal }),
    ...(serversKnow("changed_macs") && { mac }),
    ...(owner && serversKnow("followed_renames") && { owner }),
    ...(serversKnow("services") && { labelsAndHealth: labelsAndHealthOf(endpoint) }),
  }
}
