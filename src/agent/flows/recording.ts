/** The history of one network's flows on this node, with its file and its gaps. */
import type * as z from "zod"
import { steadyTime } from "../../base/clock.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isOfDockerDriver } from "../../model/endpoints/endpoint-kind.ts"
import { jobOf } from "../../model/endpoints/lasting-identity.ts"
import { notedNameWithNode } from "../../model/endpoints/references.ts"
import {
  fastPathOf,
  type FlowRow,
  type FlowsAnswer,
  type FlowsRequest,
  type KernelFlow,
  type KernelFlows,
  traitsSchema,
  VERDICTS,
} from "../../model/flows/flow.ts"
import { FlowHistory, type Lineage, savedHistorySchema } from "../../model/flows/history.ts"
import type { OwnProbes } from "../../model/flows/own-probes.ts"
import { CREATED_BY_LABEL } from "../../model/labels.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { FlowReader, FlowSink } from "./flow-reader.ts"

/** The delay between a change, such as a new owner of an address, and the write of the file. */
const SAVE_DELAY_MS = 1_000
/** The longest delay of new counts. The recorder normally saves them earlier, after its next reading. */
const SAVE_COUNTS_DELAY_MS = 60_000

export interface RecordingOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock" | "log"> {
  stateFiles: StateFiles
  ownProbes?: OwnProbes
}

export abstract class Recording<Options extends RecordingOptions = RecordingOptions> implements FlowSink {
  abstract readonly reader: FlowReader
  protected readonly file: StateFile<z.infer<typeof savedHistorySchema>>
  protected readonly history: FlowHistory
  /**
   * The owners that are endpoints, by id. They are kept here because the cluster state no longer has an endpoint when
   * it reports the endpoint's removal.
   */
  protected readonly endpoints = new Map<string, EndpointRecord>()
  readonly #steadyTime: () => number
  /** Whether workloads may have sent packets while no nf_tables table was recording their flows. */
  #hasMissed: boolean

  /** `predecessor` is the recording of a removed network, whose history this recording continues. */
  constructor(
    protected readonly deps: Options,
    readonly networkId: string,
    fileName: string,
    predecessor?: Recording,
  ) {
    this.#steadyTime = steadyTime(deps.clock)
    const path = deps.stateFiles.pathOf(STATE_FILES.flows, fileName)
    const content = () => this.history.saved()
    this.file = deps.stateFiles.open(STATE_FILES.flows, savedHistorySchema, { path, content })
    const saved = this.file.load()
    const history = predecessor?.history ?? new FlowHistory(saved ?? { began: deps.clock.now(), isLate: false })
    this.history = history
    this.noteLineage()
    if (predecessor) this.file.trySave()
    const hasNamespace = deps.kernel.identify(hiddenNamespace(networkId)) !== null
    this.#hasMissed = hasNamespace && !history.isRecording
    // The recording starts over: a reboot loses the kernel's unread counts, and a power cut may damage the file.
    if (saved ? saved.isRecording && !hasNamespace : this.file.isTorn || this.file.isDamaged) {
      const now = deps.clock.now()
      Object.assign(history, { began: now, resumed: now, isLate: true, isRecording: false })
      this.saveSoon()
    }
  }

  /** Is set for a network that Docker has created, and stays set after the network's removal. */
  get lineage(): Lineage | undefined {
    return this.history.lineage
  }

  /** Call while the network exists. */
  noteLineage(): void {
    this.history.lineage = lineageOf(this.deps.clusterState, this.networkId) ?? this.history.lineage
  }

  get isRecording(): boolean {
    return this.history.isRecording
  }

  get isUnused(): boolean {
    return !this.isRecording && this.history.isEmptyAt(this.#steadyTime()) && this.reader.isIdle
  }

  /** True while this node has workloads whose flows the kernel has to record. */
  abstract get hasClients(): boolean
  abstract get allowsDeletion(): boolean
  abstract count(flow: KernelFlow, readAt: number, tookMs: number): boolean

  /** Ends an endpoint's or service's ownership of its addresses. Returns false if it was not on this network. */
  removeOwner(id: string): boolean {
    const { owners, removed } = this.history
    if (!owners.present.has(id)) return false
    owners.end(id, this.deps.clock.now())
    const endpoint = this.endpoints.get(id)
    if (endpoint) {
      const job = jobOf(endpoint, this.endpoints.values())
      const nameWithNode = notedNameWithNode(endpoint)
      const traits = traitsSchema.parse({ ...endpoint, ...(job && { job }), ...(nameWithNode && { nameWithNode }) })
      // An empty identity keeps `presumedIdentityOf` from reading the name, which says something only with Docker.
      if (!isOfDockerDriver(endpoint)) traits.identity ??= {}
      removed.set(`workload ${endpoint.workload}`, traits)
    }
    this.endpoints.delete(id)
    this.saveSoon()
    return true
  }

  /** Records a flow that ends in the daemon, which the kernel's tables do not see. */
  add(row: FlowRow): void {
    this.history.add(row)
    this.saveLater()
  }

  /** Notes that the kernel stops recording without a loss. Call it after a last reading. */
  pause(): void {
    if (!this.isRecording) return
    this.history.isRecording = false
    this.saveSoon()
  }

  noteReading(reading: KernelFlows | null, readAt: number): void {
    const { history } = this
    const hasTable = reading !== null
    const isNewTable = hasTable && reading.isNew
    if (history.isRecording && (!hasTable || isNewTable)) history.lose("interrupted", readAt)
    if (isNewTable || history.isRecording !== hasTable) this.saveSoon()
    history.isRecording = hasTable
    if (!hasTable) this.#hasMissed ||= this.hasClients
    else if (this.#hasMissed) {
      Object.assign(history, { began: readAt, isLate: true })
      this.#hasMissed = false
    }
  }

  sources(): ReadonlySet<string> {
    return new Set(this.history.owners.all.flatMap(({ addresses }) => addresses))
  }

  beginCount({ isNew, fastPath, overflowAgesMs }: KernelFlows, readAt: number): void {
    const { history } = this
    this.deps.ownProbes?.catchUp()
    for (const key of history.counters.keys()) {
      const owner = fastPathOf(key)
      if (owner === undefined ? isNew : owner !== fastPath) history.counters.delete(key)
    }
    for (const verdict of VERDICTS)
      if (overflowAgesMs[verdict] !== undefined) history.lose(verdict, readAt - overflowAgesMs[verdict])
  }

  trim(readAt: number): Promise<void> {
    return forEachInSlices(this.history.trim(readAt, this.#steadyTime()), () => {})
  }

  /** Writes the file if the history has changed. */
  async save(): Promise<void> {
    // The file has logged the failure, and tries again.
    await this.file.commit().catch(() => {})
  }

  forgetCounters(deleted: readonly KernelFlow[]): void {
    for (const { key } of deleted) if (this.history.counters.delete(key)) this.saveSoon()
  }

  interrupt(): void {
    this.history.lose("interrupted", this.deps.clock.now())
    this.saveSoon()
  }

  async answer(request: FlowsRequest): Promise<FlowsAnswer> {
    const { nodeId, clock } = this.deps
    const cursor = request.cursors[nodeId] ?? 0
    if (cursor === 0) await this.reader.catchUp()
    const page = this.history.page(request, cursor, clock.now())
    const isFailing = this.#hasMissed && this.hasClients
    return isFailing ? { ...page, losses: { ...page.losses, interrupted: clock.now() } } : page
  }

  get isClosed(): boolean {
    return this.file.isClosed
  }

  async close(): Promise<void> {
    await this.reader.read()
    this.file.close()
  }

  /** Removes the history's file, and never writes it again. */
  discard(): void {
    this.file.remove()
    this.file.close()
  }

  /** Returns the row without ovl's own probes to the address or name `to`, or null if nothing else is left. */
  protected withoutProbes(row: FlowRow, to: string): FlowRow | null {
    return this.deps.ownProbes ? this.deps.ownProbes.discount(row, to, this.history) : row
  }

  protected saveLater(): void {
    this.file.changed(SAVE_COUNTS_DELAY_MS)
  }

  protected saveSoon(): void {
    this.file.changed(SAVE_DELAY_MS)
  }
}

/** Returns nothing unless the network exists and Docker has created it. */
export function lineageOf(clusterState: ClusterState, networkId: string): Lineage | undefined {
  const network = clusterState.networks.get(networkId)
  if (network?.labels[CREATED_BY_LABEL] !== "docker") return undefined
  const tenant = clusterState.find("tenants", network.tenant)
  const firstId = network.firstId ?? network.id
  return { name: qualifiedName(network), tenant: tenant && { name: tenant.name, created: tenant.created }, firstId }
}
