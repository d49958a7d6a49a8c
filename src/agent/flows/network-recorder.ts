/** Moves the flows of one network from the kernel into its history, and keeps that in a file. */
import type * as z from "zod"
import { messageOf } from "../../base/errors.ts"
import { forEachInSlices, takeTurn } from "../../linux/slices.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { hiddenNamespace, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { isUnidentified } from "../../model/endpoint-kind.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import {
  FLOWS_MAX,
  type KernelFlow,
  type FlowsAnswer,
  type FlowsRequest,
  type KernelFlows,
  shortcutOf,
  traitsSchema,
  VERDICTS,
} from "../../model/flows/flow.ts"
import { FlowHistory, savedHistorySchema } from "../../model/flows/history.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

/** An element without a packet for this time leaves the kernel. */
const IDLE_MS = 60_000
/** So do all elements of a set with more than this, to make room. */
const CROWDED_FLOWS = FLOWS_MAX * 0.75
const DELETIONS_PER_TURN_MAX = 256
/** Readings that wait to be counted. */
const PENDING_MAX = 2
/** From a change of the owners of addresses until the file has it. */
const SAVE_DELAY_MS = 1_000

export interface NetworkRecorderOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel" | "clock" | "log"> {
  stateFiles: StateFiles
  /** True while the network is in this node's kernel. */
  isLocal: (networkId: string) => boolean
}

export class NetworkRecorder {
  readonly netns: NamespacePath
  readonly #o: NetworkRecorderOptions
  readonly #id: string
  readonly #file: StateFile<z.infer<typeof savedHistorySchema>>
  readonly #history: FlowHistory
  /** By id. The catalog no longer has an endpoint when it reports its removal. */
  readonly #endpoints = new Map<string, EndpointRecord>()
  /** Workloads may have sent packets that no table has seen. */
  #hasMissed: boolean
  #counted: Promise<void> = Promise.resolve()
  #pending = 0

  constructor(options: NetworkRecorderOptions, networkId: string) {
    this.#o = options
    this.#id = networkId
    this.netns = hiddenNamespace(networkId)
    const path = options.stateFiles.pathOf(STATE_FILES.flows, `${networkId}.json`)
    const content = () => this.#history.saved()
    this.#file = options.stateFiles.open(STATE_FILES.flows, savedHistorySchema, { path, content })
    const saved = this.#file.load()
    const history = new FlowHistory(saved ?? { began: options.clock.now(), isLate: false })
    this.#history = history
    const hasNamespace = options.kernel.identify(this.netns) !== null
    this.#hasMissed = hasNamespace && !history.isRecording
    // A reboot takes what the kernel had counted since the last reading, and a power cut may damage the file.
    if (saved ? saved.isRecording && !hasNamespace : this.#file.isDamaged) {
      Object.assign(history, { began: options.clock.now(), isLate: true, isRecording: false })
      this.#saveSoon()
    }
  }

  get isRecording(): boolean {
    return this.#history.isRecording
  }

  get isUnused(): boolean {
    return !this.isRecording && this.#history.isEmptyAt(this.#o.clock.now()) && this.#pending === 0
  }

  /** Compares the owners of all addresses with the catalog. */
  followCatalog(): void {
    const { catalog } = this.#o
    const records = [...catalog.endpointsOf(this.#id), ...catalog.servicesOf(this.#id)]
    const ids = new Set(records.map(({ id }) => id))
    for (const id of [...this.#history.owners.present.keys()]) if (!ids.has(id)) this.removeOwner(id)
    for (const record of records) this.setOwner(record)
  }

  setOwner(record: EndpointRecord | ServiceRecord): void {
    const now = this.#o.clock.now()
    const owner = { id: record.id, from: Math.min(Date.parse(record.created), now) }
    const history = this.#history
    if ("vips" in record) history.setOwner({ ...owner, party: `service ${record.name}`, addresses: record.vips }, now)
    else {
      const addresses = addressesOf(record).map(bareIp)
      const identified = isUnidentified(record) ? null : undefined
      history.setOwner({ ...owner, party: `workload ${record.workload}`, addresses, identified }, now)
      this.#endpoints.set(record.id, record)
    }
    this.#saveSoon()
  }

  /** False if the endpoint or service was not on this network. */
  removeOwner(id: string): boolean {
    const { owners, removed } = this.#history
    if (!owners.present.has(id)) return false
    owners.end(id, this.#o.clock.now())
    const endpoint = this.#endpoints.get(id)
    if (endpoint) removed.set(`workload ${endpoint.workload}`, traitsSchema.parse(endpoint))
    this.#endpoints.delete(id)
    this.#saveSoon()
    return true
  }

  /** Reads the kernel before it returns, unless enough readings wait. Resolves when all are counted. Never rejects. */
  read(): Promise<void> {
    if (this.#pending < PENDING_MAX) this.#read()
    return this.#counted
  }

  /** Call before the namespace is removed, or only its shortcut. */
  readLast(of: "namespace" | "shortcut"): void {
    if (this.#file.isClosed) return
    this.#read()
    if (of === "shortcut") return
    this.#history.isRecording = false
    this.#saveSoon()
  }

  #read(): void {
    const { kernel, clock, isLocal, log } = this.#o
    const [history, readAt] = [this.#history, clock.now()]
    let reading: KernelFlows | null = null
    try {
      reading = kernel.flows.read(this.netns)
    } catch (error) {
      log.warn("cannot read flows", { netns: this.netns, why: messageOf(error) })
    }
    if (history.isRecording && (reading?.isNew ?? true)) history.lose("interrupted", readAt)
    if (reading?.isNew ?? history.isRecording) this.#saveSoon()
    if (reading === null) {
      this.#hasMissed ||= isLocal(this.#id)
      history.isRecording = false
      if (this.#pending === 0) this.#enqueue(() => forEachInSlices(history.trim(readAt), () => {}))
      return
    }
    if (this.#hasMissed) Object.assign(history, { began: readAt, isLate: true })
    this.#hasMissed = false
    history.isRecording = true
    this.#enqueue(() => this.#count(reading, readAt))
  }

  #enqueue(work: () => Promise<void>): void {
    this.#pending++
    this.#counted = this.#counted
      .then(work)
      .catch((error) => {
        this.#o.log.warn("cannot count flows", { netns: this.netns, why: messageOf(error) })
        this.#history.lose("interrupted", this.#o.clock.now())
        this.#saveSoon()
      })
      .finally(() => this.#pending--)
  }

  async #count({ isNew, shortcut, flows, overflowAgesMs }: KernelFlows, readAt: number): Promise<void> {
    const history = this.#history
    for (const key of history.counters.keys()) {
      const owner = shortcutOf(key)
      if (owner === undefined ? isNew : owner !== shortcut) history.counters.delete(key)
    }
    for (const verdict of VERDICTS)
      if (overflowAgesMs[verdict] !== undefined) history.lose(verdict, readAt - overflowAgesMs[verdict])
    const sets = new Map<string, KernelFlow[]>()
    await forEachInSlices(flows, (flow) => {
      if (!this.#isOfRemoteClient(flow, readAt) && history.count(flow, readAt)) this.#file.changed()
      sets.getOrInsert(`${flow.verdict}${flow.family} ${shortcutOf(flow.key)}`, []).push(flow)
    })
    await forEachInSlices(history.trim(readAt), () => {})
    // Only this reading can tell that the table is new.
    if (isNew) await this.#file.flushInBackground()
    const unwanted = (set: KernelFlow[]) =>
      set.length > CROWDED_FLOWS ? set : set.filter(({ ageMs }) => ageMs > IDLE_MS)
    // They stay counted, and the next reading tries again.
    await this.#delete([...sets.values()].flatMap(unwanted)).catch((error) =>
      this.#o.log.debug("cannot delete idle flows", { netns: this.netns, why: messageOf(error) }),
    )
  }

  /**
   * A server's packet in a connection that is older than the recording is noted on the server's node too. Only the client's
   * node knows whether the connection leads through a service.
   */
  #isOfRemoteClient({ verdict, connections, source, ageMs }: KernelFlow, readAt: number): boolean {
    if (verdict !== "allowed" || connections > 0) return false
    const owner = this.#history.owners.ownerAt(source, readAt - ageMs)
    const client = owner && this.#endpoints.get(owner.id)
    return client !== undefined && client.nodeId !== this.#o.nodeId
  }

  async #delete(flows: KernelFlow[]): Promise<void> {
    if (flows.length === 0) return
    await takeTurn()
    // The file first, so that a daemon that is killed loses nothing.
    await this.#file.flushInBackground()
    while (flows.length > 0) {
      await takeTurn()
      // A later reading still has the counters of these elements.
      if (this.#pending > 1 || !this.isRecording || this.#file.isClosed) return
      const part = flows.splice(0, DELETIONS_PER_TURN_MAX)
      this.#o.kernel.flows.delete(this.netns, part)
      for (const { key } of part) this.#history.counters.delete(key)
      this.#saveSoon()
    }
  }

  async answer(request: FlowsRequest): Promise<FlowsAnswer> {
    const { nodeId, clock } = this.#o
    const cursor = request.cursors[nodeId] ?? 0
    if (cursor === 0) {
      await this.#counted
      await this.read()
    }
    const page = this.#history.page(request, cursor, clock.now())
    const isFailing = this.#hasMissed && this.#o.isLocal(this.#id)
    return isFailing ? { ...page, losses: { ...page.losses, interrupted: clock.now() } } : page
  }

  /** Reads the kernel, and writes the file if that has changed. */
  async flush(): Promise<void> {
    await this.read()
    await this.#file.flushInBackground()
  }

  async close(): Promise<void> {
    await this.read()
    this.#file.close()
  }

  /** Removes the file, and writes none again. */
  discard(): void {
    this.#file.remove()
    this.#file.close()
  }

  #saveSoon(): void {
    this.#file.saveSoon(SAVE_DELAY_MS)
  }
}
