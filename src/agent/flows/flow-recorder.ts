/**
 * Keeps the recordings of each network that has, or had, an endpoint on this node: a `NetworkRecorder` if it records
 * the flows within it, and an `EgressRecorder` if it records those that leave it.
 */
import { aligned, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { FlowRow, FlowsAnswer, FlowsRequest, Verdict } from "../../model/flows/flow.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { EdgeSource } from "../../model/kernel/edge.ts"
import { type NetworkRecord, recordsEgress, recordsFlows } from "../../model/networks/network.ts"
import { recordingNetworks } from "../../model/rules/egress.ts"
import { isUpgraded } from "../../model/versions.ts"
import type { EdgeWorkload } from "../../overlay/edge-workloads.ts"
import { type Component, touches } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { EgressRecorder, type EgressRecorderOptions } from "./egress-recorder.ts"
import { FlowReader } from "./flow-reader.ts"
import { lineageOf, type Recording } from "./recording.ts"
import { NetworkRecorder, type NetworkRecorderOptions } from "./network-recorder.ts"

/**
 * The time between two readings of the kernel's flow sets. A set must have room for the new flows of one interval, and
 * for the flows that are not idle yet.
 */
const READ_INTERVAL_MS = 30_000

interface FlowRecorderOptions extends NetworkRecorderOptions, EgressRecorderOptions {
  /** Returns the names of this node's stopped workloads and containers on a network. */
  stoppedOn: (networkId: string) => string[]
}

export class FlowRecorder implements Component {
  /** The recorders by network id. */
  readonly #recorders = new Map<string, NetworkRecorder>()
  readonly #egress = new Map<string, EgressRecorder>()
  readonly #egressReader: FlowReader
  readonly #timer: Timer
  /** Whether the cluster state has caught up. Before that, it may lack an address's owner or a network's settings. */
  #isSynced = false

  /**
   * Construct the recorder before the data plane starts. The data plane recreates missing namespaces, which hides that
   * flows were lost.
   */
  constructor(private readonly deps: FlowRecorderOptions) {
    this.#timer = new Timer(deps.clock, () => this.#readAll())
    this.#egressReader = new FlowReader(deps, HOST_NAMESPACE, () => [...this.#egress.values()])
    deps.kernel.flows.beforeRemoval = (netns, what) => this.#readLast(netns, what)
    deps.edge.onChange((before, after) => this.#followWorkload(before, after))
    for (const name of deps.stateFiles.list(STATE_FILES.flows)) {
      const [, id, egress] = /^([0-9a-f]{64})(-egress)?\.json$/.exec(name) ?? []
      if (id && egress) this.#addEgress(id)
      else if (id) this.#add(id)
    }
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#passOnRecordings()
    for (const { networkId } of this.#all()) this.#follow(networkId)
    readTables(this.#all())
    for (const recorder of this.#egress.values()) recorder.removeEndedOwners()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const { clusterState, nodeId } = this.deps
    const toRead = new Set<NetworkRecorder>()
    if (this.#isSynced && (snapshot || touches(changes, "network", "tenant"))) this.#passOnRecordings()
    if (snapshot) {
      for (const id of new Set([...this.#recorders.keys(), ...this.#egress.keys(), ...clusterState.networks.keys()]))
        this.#follow(id)
      for (const recorder of this.#recorders.values()) {
        recorder.followClusterState()
        toRead.add(recorder)
      }
    }
    for (const { type, id, value } of snapshot ? [] : changes) {
      if (type === "network") this.#follow(id)
      if (type !== "endpoint" && type !== "service") continue
      if (type === "endpoint" && value?.nodeId === nodeId) this.#follow(value.networkId)
      if (value) this.#recorders.get(value.networkId)?.setOwner(value)
      // A flow in the kernel has only the time of its last packet, so read it before the address gets a new owner.
      else for (const recorder of this.#recorders.values()) if (recorder.removeOwner(id)) toRead.add(recorder)
    }
    // A workload that one network already records does not change when another begins to record it.
    if (changes.some(({ type, value }) => type === "network" && value && recordsEgress(value)))
      for (const workload of this.deps.edge.workloads()) this.#setWorkload(workload)
    if (this.#isSynced) readTables(toRead)
    this.networksChanged()
  }

  /**
   * Begins to record the flows of the local networks that are not recorded yet. Call when a network may have got its
   * nf_tables table for flows.
   */
  networksChanged(): void {
    readTables(this.#all().filter((each) => !each.isRecording && each.hasClients))
  }

  /** Records a flow that ends in the daemon, if the network records flows. */
  add(networkId: string, row: FlowRow): void {
    this.#recorders.get(networkId)?.add(row)
  }

  /** Records a lookup of an outside name on those of the workload's networks that record egress. */
  addLookup({ endpoints }: EdgeWorkload, name: string, verdict: Verdict): void {
    for (const { networkId, workload } of endpoints) this.#egress.get(networkId)?.addLookup(workload, name, verdict)
  }

  /** Records the name servers of its own that a workload's lookup is meant for, as `addLookup` records the name. */
  addNameServers(endpointId: string, servers: readonly string[]): void {
    for (const { networkId, workload } of this.deps.edge.workloadOf(endpointId)?.endpoints ?? [])
      for (const server of servers) this.#egress.get(networkId)?.addNameServer(workload, server)
  }

  async answer(request: FlowsRequest): Promise<FlowsAnswer | null> {
    const { clusterState, isLocal, stoppedOn } = this.deps
    const recorder = (request.egress ? this.#egress : this.#recorders).get(request.networkId)
    if (recorder) {
      const answer = await recorder.answer(request)
      return answer.next === null ? { ...answer, stopped: stoppedOn(request.networkId) } : answer
    }
    const network = clusterState.networks.get(request.networkId)
    // The local endpoints may all be of kinds whose egress is not recorded, such as the host.
    if (request.egress && network && recordsEgress(network)) return null
    if (clusterState.revision === 0 || isLocal(request.networkId)) throw new Error("it does not record them yet")
    return null
  }

  /** Deletes the recorded flows of networks that no longer exist. Throws the system's error. */
  eraseForeignRecords(): void {
    for (const each of this.#all()) if (!this.deps.clusterState.networks.has(each.networkId)) this.#discard(each)
  }

  async close(): Promise<void> {
    this.#timer.close()
    await Promise.all(this.#all().map((recording) => recording.close()))
  }

  #all(): Recording[] {
    return [...this.#recorders.values(), ...this.#egress.values()]
  }

  #follow(id: string): void {
    const network = this.deps.clusterState.networks.get(id)
    for (const recording of [this.#egress.get(id), this.#recorders.get(id)]) {
      recording?.noteLineage()
      if (recording && !(network ? isWanted(recording, network) : recording.lineage)) this.#tryDiscard(recording)
    }
    if (network && recordsFlows(network) && !this.#recorders.has(id) && this.#hasEndpoint(id))
      this.#add(id).followClusterState()
  }

  /**
   * Passes the recordings of networks that `compose down` has removed on to those that `compose up` has created. Any
   * other network of the same name ends them, as after `ovl network rm`, and so does the removal of their tenant.
   */
  #passOnRecordings(): void {
    const { clusterState } = this.deps
    for (const former of this.#all()) {
      if (!former.lineage || clusterState.networks.has(former.networkId)) continue
      const { name, tenant } = former.lineage
      if (tenant && clusterState.find("tenants", tenant.name)?.created !== tenant.created) this.#tryDiscard(former)
      const next = clusterState.findNetwork(name)
      if (!next || former.isClosed) continue
      const wanted = lineageOf(clusterState, next.id)
      // Version 0.6.0 has stored no first id, in the history or as a leader.
      const knowsFirst = former.lineage.firstId !== undefined && isUpgraded(clusterState.nodes.values())
      const lineage = knowsFirst ? former.lineage : { ...former.lineage, firstId: wanted?.firstId }
      if (isWanted(former, next) && Bun.deepEquals(lineage, wanted)) {
        if (former instanceof EgressRecorder) this.#addEgress(next.id, former)
        else this.#add(next.id, former).followClusterState()
      }
      this.#tryDiscard(former)
    }
  }

  /** Follows a workload whose egress is recorded. The kernel does not have the change yet. */
  #followWorkload(before: EdgeWorkload | undefined, after: EdgeWorkload | undefined): void {
    const keeps = ({ address }: EdgeSource) => after?.sources.some((each) => each.address === address)
    // A flow in the kernel has only the time of its last packet, so read it before the address gets a new owner.
    if (before && !before.sources.every(keeps)) void this.#egressReader.read()
    for (const { id, networkId } of before?.endpoints ?? [])
      if (!after?.endpoints.some((each) => each.id === id)) this.#egress.get(networkId)?.removeOwner(id)
    if (after) this.#setWorkload(after)
  }

  #setWorkload(workload: EdgeWorkload): void {
    if (this.#timer.isClosed) return
    for (const { id } of recordingNetworks(this.deps.clusterState, workload.endpoints))
      (this.#egress.get(id) ?? this.#addEgress(id)).setWorkload(workload, { isStarting: !this.#isSynced })
  }

  /** Reads a table a last time. Call before its namespace, or only the namespace's fast path, is removed. */
  #readLast(netns: NamespacePath, of: "namespace" | "fastPath"): void {
    const recordings = this.#all().filter(({ reader, isClosed }) => reader.netns === netns && !isClosed)
    recordings[0]?.reader.readNow()
    if (of === "namespace") for (const recording of recordings) recording.pause()
  }

  #hasEndpoint(id: string): boolean {
    return [...this.deps.clusterState.nodesOf(id)].includes(this.deps.nodeId)
  }

  #add(id: string, predecessor?: Recording): NetworkRecorder {
    this.#timer.setUnlessPending(READ_INTERVAL_MS)
    return this.#recorders.getOrInsertComputed(id, () => new NetworkRecorder(this.deps, id, predecessor))
  }

  #addEgress(id: string, predecessor?: Recording): EgressRecorder {
    this.#timer.setUnlessPending(READ_INTERVAL_MS)
    return this.#egress.getOrInsertComputed(
      id,
      () => new EgressRecorder(this.deps, id, this.#egressReader, predecessor),
    )
  }

  /**
   * Discards flows once the cluster state is current, and only logs a failure. Throwing would keep the batch from the
   * later components.
   */
  #tryDiscard(recording: Recording | undefined): void {
    try {
      if (recording && this.#isSynced) this.#discard(recording)
    } catch (error) {
      this.deps.log.warn("cannot remove recorded flows", { why: messageOf(error) })
    }
  }

  #discard(recording: Recording): void {
    if (recording.isClosed) return
    recording.discard()
    const sameKind = recording instanceof EgressRecorder ? this.#egress : this.#recorders
    sameKind.delete(recording.networkId)
  }

  async #readAll(): Promise<void> {
    for (const [reader, recordings] of Map.groupBy(this.#all(), ({ reader }) => reader)) {
      await reader.read()
      for (const recording of recordings) {
        await recording.save()
        const { networkId: id, isUnused } = recording
        if (isUnused && !this.#hasEndpoint(id) && this.deps.stoppedOn(id).length === 0) this.#tryDiscard(recording)
      }
    }
    if (this.#all().length > 0) this.#timer.set(aligned(this.deps.clock, READ_INTERVAL_MS))
  }
}

/** Whether the network records the kind of flows that the recording has. */
function isWanted(recording: Recording, network: NetworkRecord): boolean {
  return recording instanceof EgressRecorder ? recordsEgress(network) : recordsFlows(network)
}

/** Begins one reading of each table that these recordings use. */
function readTables(recordings: Iterable<Recording>): void {
  for (const reader of new Set(Array.from(recordings, ({ reader }) => reader))) void reader.read()
}
