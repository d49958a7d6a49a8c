/**
 * Records the flows that leave one network, under the names that their clients have asked for. One table of the host
 * counts the flows of all networks, by the workloads' egress addresses.
 */
import { keepOnly } from "../../base/collections.ts"
import { isUnidentified, kindOf } from "../../model/endpoints/endpoint-kind.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { connectionOf, nameEnd } from "../../model/flows/egress-flow.ts"
import { type FlowRow, FLOWS_MAX, type KernelFlow, type KernelFlows, type Verdict } from "../../model/flows/flow.ts"
import { KERNEL_TIME_ERROR_MS } from "../../model/flows/history.ts"
import type { Owner } from "../../model/flows/owners.ts"
import { LOOKUP } from "../../model/flows/text.ts"
import { allowingEgressRule } from "../../model/rules/egress.ts"
import { isCloudPlatform, isOutside, outsideOf } from "../../model/rules/outside.ts"
import { DNS_PREFIX } from "../../model/services/selector.ts"
import type { EdgeWorkload } from "../../overlay/edge-workloads.ts"
import type { Edge } from "../dataplane/edge/edge.ts"
import type { LearntAddresses } from "../dns/learnt-addresses.ts"
import type { FlowReader } from "./flow-reader.ts"
import { Recording, type RecordingOptions } from "./recording.ts"

/**
 * Between two readings, a client may add this many flows of each verdict even if the network has got `FLOWS_MAX` new
 * ones. A flood of names therefore fills neither the memory nor the room of other clients.
 */
const RESERVED_FLOWS = 64

export interface EgressRecorderOptions extends RecordingOptions {
  edge: Pick<Edge, "workloadOf" | "workloads" | "onChange" | "onLink">
  learntAddresses: Pick<LearntAddresses, "namesAt" | "notePacket">
}

export class EgressRecorder extends Recording<EgressRecorderOptions> {
  /** The numbers of flows that were added since the last trim, by verdict and by `<verdict> <client>`. */
  readonly #added = new Map<string, number>()
  /** The workloads of the owners, by the owner's id. A workload stays until its last flows are counted. */
  readonly #workloads = new Map<string, EdgeWorkload>()

  constructor(
    options: EgressRecorderOptions,
    networkId: string,
    readonly reader: FlowReader,
    predecessor?: Recording,
  ) {
    super(options, networkId, `${networkId}-egress.json`, predecessor)
  }

  get hasClients(): boolean {
    return this.history.owners.present.values().some(({ addresses }) => addresses.length > 0)
  }

  get allowsDeletion(): boolean {
    return !this.isClosed
  }

  /** Makes a workload the owner of its egress addresses. While the daemon `isStarting`, it may have had them before. */
  setWorkload(workload: EdgeWorkload, { isStarting }: { isStarting: boolean }): void {
    for (const endpoint of workload.endpoints)
      if (endpoint.networkId === this.networkId) this.#setOwner(endpoint, workload, isStarting)
    if (!this.hasClients) this.pause()
  }

  #setOwner(endpoint: EndpointRecord, workload: EdgeWorkload, isStarting: boolean): void {
    const { id } = endpoint
    const now = this.deps.clock.now()
    const sources = workload.sources.map(({ address }) => address).sort()
    // After a start of the daemon, a container keeps its saved addresses until its runtime has reported them again.
    const isUnreported = sources.length === 0 && !this.#workloads.get(id)?.sources.length
    const addresses = isUnreported ? (this.history.owners.present.get(id)?.addresses ?? []) : sources
    const from = isStarting ? Math.min(Date.parse(endpoint.created), now) : now
    // While the daemon was down, the runtime's resolver may have answered an open container's lookups.
    if (isStarting && kindOf(endpoint) === "container" && !workload.policy.isClosed) this.history.resumed = now
    const identified = isUnidentified(endpoint) ? null : undefined
    this.history.setOwner({ id, party: `workload ${endpoint.workload}`, addresses, from, identified }, now)
    this.endpoints.set(id, endpoint)
    this.#workloads.set(id, workload)
    this.saveSoon()
  }

  override removeOwner(id: string): boolean {
    const wasOwner = super.removeOwner(id)
    if (!this.hasClients) this.pause()
    return wasOwner
  }

  /** Removes the owners that have ended while the daemon was down. */
  removeEndedOwners(): void {
    for (const id of this.history.owners.present.keys())
      if (!this.deps.clusterState.endpoints.has(id)) this.removeOwner(id)
  }

  addLookup(workload: string, name: string, verdict: Verdict): void {
    const ends = { from: `workload ${workload}`, to: nameEnd(name) } as const
    const counts = { connections: 1, last: this.deps.clock.now() }
    this.deps.ownProbes?.catchUp()
    const row = this.withoutProbes(
      { ...ends, family: 4, protocol: LOOKUP, port: null, verdict, ...counts },
      DNS_PREFIX + name,
    )
    if (row) this.add(row)
  }

  /** Records that a workload's lookup is meant for a name server of its own choice. */
  addNameServer(workload: string, address: string): void {
    const ends = { from: `workload ${workload}`, to: `address ${address}`, family: familyOf(address) } as const
    const row: FlowRow = {
      ...ends,
      protocol: "udp",
      port: DNS_PORT,
      verdict: "allowed",
      connections: 1,
      last: this.deps.clock.now(),
      isRelayed: true,
    }
    this.add({ ...row, ...(this.#isPrivate(address, row) && { isPrivate: true }) })
  }

  override add(row: FlowRow): void {
    if (this.history.has(row)) return super.add(row)
    const client = `${row.verdict} ${row.from}`
    const ofAll = this.#added.get(row.verdict) ?? 0
    const ofClient = this.#added.get(client) ?? 0
    if (ofAll >= FLOWS_MAX && ofClient >= RESERVED_FLOWS) {
      this.history.lose(row.verdict, row.last)
      return this.saveLater()
    }
    this.#added.set(row.verdict, ofAll + 1).set(client, ofClient + 1)
    super.add(row)
    // The kernel has no trace of a lookup, so a daemon that is killed would lose it.
    if ((row.protocol === LOOKUP || row.isRelayed) && ofClient < RESERVED_FLOWS) this.saveSoon()
  }

  /** The table may exist for other networks only, so its readings show nothing about a network without clients. */
  override noteReading(reading: KernelFlows | null, readAt: number): void {
    if (this.hasClients) super.noteReading(reading, readAt)
  }

  count(flow: KernelFlow, readAt: number, tookMs: number): boolean {
    // The kernel has measured the packet's age at some moment of the reading.
    const earliest = readAt - flow.ageMs
    const latest = earliest + tookMs + KERNEL_TIME_ERROR_MS
    const owner = this.#ownerBetween(flow.source, earliest, latest)
    if (!owner) return false
    const record = (row: FlowRow) => this.#record(owner, row, flow.destination, latest)
    if (this.history.count(flow, readAt, record)) this.saveLater()
    return owner.until === undefined
  }

  override async trim(readAt: number): Promise<void> {
    await super.trim(readAt)
    this.#added.clear()
    const owners = new Set(this.history.owners.all.map(({ id }) => id))
    keepOnly(this.#workloads, owners)
  }

  /** Returns the owner of a source. A former owner gets no late packets, which may be those of another tenant. */
  #ownerBetween(source: string, earliest: number, latest: number): Owner | undefined {
    for (const time of [earliest, latest]) {
      const owner = this.history.owners.ownerAt(source, time)
      const hadEnded = owner?.until !== undefined && owner.until + KERNEL_TIME_ERROR_MS < earliest
      if (owner && !hadEnded) return owner
    }
    return undefined
  }

  /** Records a flow under each name that the client had for the address, since packets do not show which it meant. */
  #record(owner: Owner, counted: FlowRow, address: string, packetAt: number): void {
    const { learntAddresses } = this.deps
    const isPrivate = this.#isPrivate(address, counted)
    const row = this.withoutProbes({ ...counted, from: owner.party, ...(isPrivate && { isPrivate }) }, address)
    if (!row) return
    const names = learntAddresses.namesAt(owner.id, address, packetAt)
    if (row.verdict === "allowed") learntAddresses.notePacket(owner.id, address, row.last)
    if (names.length === 0) return this.add({ ...row, to: `address ${address}` })
    const { rules = [] } = this.#workloads.get(owner.id)?.policy ?? {}
    const hasOpened = (name: string) => allowingEgressRule(rules, { ...connectionOf(row), address, names: [name] })
    const opening = row.verdict === "allowed" ? names.filter(hasOpened) : []
    for (const name of opening.length > 0 ? opening : names) this.add({ ...row, to: nameEnd(name), address })
  }

  #isPrivate(address: string, flow: FlowRow): boolean {
    if (isCloudPlatform(address, connectionOf(flow))) return true
    return !isOutside(outsideOf(this.deps.clusterState, this.networkId), address, this.deps.edge.onLink)
  }
}
