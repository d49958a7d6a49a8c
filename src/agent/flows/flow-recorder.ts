/** Has a `NetworkRecorder` for each network that records flows and has, or had, an endpoint on this node. */
import { aligned, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { FlowsAnswer, FlowsRequest } from "../../model/flows/flow.ts"
import { recordsFlows } from "../../model/network.ts"
import type { Component } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { NetworkRecorder, type NetworkRecorderOptions } from "./network-recorder.ts"

/** A set in the kernel must hold the flows of this time, and those that are not idle yet. */
const READ_INTERVAL_MS = 30_000

export class FlowRecorder implements Component {
  readonly #o: NetworkRecorderOptions
  /** By the id of the network. */
  readonly #recorders = new Map<string, NetworkRecorder>()
  readonly #timer: Timer
  /** Until then the catalog may lack the present owner of an address, or a network's present settings. */
  #isSynced = false

  /** Call before the data plane starts, which hides that a namespace was missing. */
  constructor(options: NetworkRecorderOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#readAll())
    options.kernel.flows.beforeRemoval = (ns, what) =>
      this.#recorders
        .values()
        .find(({ netns }) => netns === ns)
        ?.readLast(what)
    for (const name of options.stateFiles.list(STATE_FILES.flows)) {
      const id = /^([0-9a-f]{64})\.json$/.exec(name)?.[1]
      if (id) this.#add(id)
    }
  }

  catalogSynced(): void {
    this.#isSynced = true
    for (const id of [...this.#recorders.keys()]) this.#follow(id)
    for (const recorder of this.#recorders.values()) void recorder.read()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const { catalog, nodeId } = this.#o
    const toRead = new Set<NetworkRecorder>()
    if (snapshot) {
      for (const id of new Set([...this.#recorders.keys(), ...catalog.networks.keys()])) this.#follow(id)
      for (const recorder of this.#recorders.values()) {
        recorder.followCatalog()
        toRead.add(recorder)
      }
    }
    for (const { type, id, value } of snapshot ? [] : changes) {
      if (type === "network") this.#follow(id)
      if (type !== "endpoint" && type !== "service") continue
      if (type === "endpoint" && value?.nodeId === nodeId) this.#follow(value.networkId)
      if (value) this.#recorders.get(value.networkId)?.setOwner(value)
      // An element has only the time of its last packet, so it is read before the next owner of the address uses it.
      else for (const recorder of this.#recorders.values()) if (recorder.removeOwner(id)) toRead.add(recorder)
    }
    if (this.#isSynced) for (const recorder of toRead) void recorder.read()
    this.networksChanged()
  }

  /** Call when a network may have got its table. */
  networksChanged(): void {
    for (const [id, recorder] of this.#recorders) if (!recorder.isRecording && this.#o.isLocal(id)) void recorder.read()
  }

  async answer(request: FlowsRequest): Promise<FlowsAnswer | null> {
    const { catalog, isLocal } = this.#o
    const recorder = this.#recorders.get(request.networkId)
    if (recorder) return recorder.answer(request)
    if (catalog.revision === 0 || isLocal(request.networkId)) throw new Error("it does not record them yet")
    return null
  }

  /** Throws the system's error. */
  forgetRemovedNetworks(): void {
    for (const id of [...this.#recorders.keys()]) if (!this.#o.catalog.networks.has(id)) this.#discard(id)
  }

  async close(): Promise<void> {
    this.#timer.close()
    await Promise.all(Array.from(this.#recorders.values(), (recorder) => recorder.close()))
  }

  #follow(id: string): void {
    const network = this.#o.catalog.networks.get(id)
    if (!network || !recordsFlows(network)) {
      if (this.#isSynced) this.#tryDiscard(id)
    } else if (!this.#recorders.has(id) && this.#hasEndpoint(id)) this.#add(id).followCatalog()
  }

  #hasEndpoint(id: string): boolean {
    return [...this.#o.catalog.nodesOf(id)].includes(this.#o.nodeId)
  }

  #add(id: string): NetworkRecorder {
    const recorder = new NetworkRecorder(this.#o, id)
    this.#recorders.set(id, recorder)
    this.#timer.setUnlessPending(READ_INTERVAL_MS)
    return recorder
  }

  /** An error would keep a batch from the components that follow this one. */
  #tryDiscard(id: string): void {
    try {
      this.#discard(id)
    } catch (error) {
      this.#o.log.warn("cannot remove recorded flows", { why: messageOf(error) })
    }
  }

  #discard(id: string): void {
    this.#recorders.get(id)?.discard()
    this.#recorders.delete(id)
  }

  async #readAll(): Promise<void> {
    for (const [id, recorder] of [...this.#recorders]) {
      await recorder.flush()
      if (this.#isSynced && recorder.isUnused && !this.#hasEndpoint(id)) this.#tryDiscard(id)
    }
    if (this.#recorders.size > 0) this.#timer.set(aligned(this.#o.clock, READ_INTERVAL_MS))
  }
}
