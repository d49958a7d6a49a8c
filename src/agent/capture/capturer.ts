/** Captures frames on this node and, through the leader, on others. */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Random } from "../../base/random.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { CaptureOrder, CapturePart, CaptureRequest } from "../../model/diagnostics/capture.ts"
import { handoverSocket } from "../../model/diagnostics/capture-handover.ts"
import { hiddenNamespace } from "../../model/dataplane.ts"
import type { EventBus } from "../events/event-bus.ts"
import { absenceOf } from "../requests/node-requests.ts"
import { RequestedRounds } from "../reachability/requested-rounds.ts"
import type { CaptureProcess, StartCapture } from "./capture-process.ts"
import { RemoteCapture, sendFrames } from "../requests/streams.ts"
import type { CaptureTask } from "./program/task.ts"
import { captureSources, hasTunnelledFrames, networkPoints } from "./sources.ts"
import { captureParts } from "./targets.ts"

/** Captures that a node runs at the same time; each takes up to 64 MiB in the kernel, and twice that in its process. */
export const CAPTURES_MAX = 8

const ENCRYPTED =
  "wireguard@NODE has all encrypted packets of that node, unfiltered; without --outer the frames are readable"

export interface CapturerOptions {
  replica: { readonly catalog: Catalog; completeCatalog(networkIds: readonly string[] | null): Promise<Catalog> }
  nodeId: string
  runDir: string
  cluster: Pick<Cluster, "openCapture" | "readCapture" | "sendCapture">
  start: StartCapture
  events: Pick<EventBus, "subscribe">
  clock: Clock
  random: Random
  log: Log
}

export class Capturer {
  readonly #o: CapturerOptions
  readonly #running = new Set<CaptureProcess>()
  readonly #joined = new RequestedRounds(CAPTURES_MAX)

  constructor(options: CapturerOptions) {
    this.#o = options
  }

  close(): void {
    for (const process of this.#running) process.kill()
  }

  /**
   * The frames as pcapng, until the request is fulfilled, `signal` is aborted or the stream cancelled. Errors:
   * capture_target_unknown, filter_invalid, capture_empty (conflict), capture_busy (unavailable).
   */
  async capture(request: CaptureRequest, signal: AbortSignal): Promise<ReadableStream<Uint8Array>> {
    const { replica, nodeId, runDir } = this.#o
    const { handover } = request
    // A node that is cut off from the servers still captures its own frames.
    const catalog = await replica.completeCatalog(null).catch(() => replica.catalog)
    const parts = captureParts(catalog, request)
    const isEncrypted = request.outer && [...parts].some(([id, part]) => hasTunnelledFrames(catalog, id, part))
    const own = parts.get(nodeId)
    parts.delete(nodeId)
    const { comments, remote } = await this.#openRemote(parts)
    const sources = own ? captureSources(this.#here(), own) : []
    if (sources.length === 0 && !remote) throw nothingToCapture(request, comments)
    const process = this.#start({
      node: this.#nameOf(nodeId),
      sources,
      remotes: remote ? [...parts.keys()].map((id) => this.#nameOf(id)) : [],
      snaplen: request.snaplen,
      count: request.count ?? null,
      forMs: request.forMs ?? null,
      handover: handover ? { socket: handoverSocket(runDir, handover.id), maxBytes: handover.maxBytes } : null,
      comments: isEncrypted ? [...comments, ENCRYPTED] : comments,
    })
    if (remote) void remote.feed(process)
    if (signal.aborted) process.kill()
    signal.addEventListener("abort", process.kill)
    void process.ended.then(() => signal.removeEventListener("abort", process.kill))
    return process.output
  }

  /** Carries out what other nodes have asked for; duplicates are ignored. */
  joinCaptures(orders: readonly CaptureOrder[]): void {
    for (const { asker, round, part } of orders)
      this.#joined.start(asker, round, () => this.#captureFor(round, part).catch((error) => this.#logFailure(error)))
  }

  async #captureFor(round: string, part: CapturePart): Promise<void> {
    const { nodeId, cluster, clock } = this.#o
    const limits = { snaplen: part.snaplen, count: null, forMs: null, handover: null }
    const task = {
      node: this.#nameOf(nodeId),
      sources: captureSources(this.#here(), part),
      remotes: [],
      comments: [],
      ...limits,
    }
    await sendFrames(this.#start(task), { cluster, nodeId, round, clock })
  }

  /**
   * Removes the nodes that cannot take part from `parts`, and names them in `comments`. `remote` is null where none is
   * left.
   */
  async #openRemote(parts: Map<string, CapturePart>): Promise<{ comments: string[]; remote: RemoteCapture | null }> {
    const { catalog } = this.#o.replica
    const comments: string[] = []
    const leaveOut = (id: string, why: string) => {
      parts.delete(id)
      comments.push(`node ${this.#nameOf(id)} is not captured: ${why}`)
    }
    for (const id of [...parts.keys()]) {
      const why = absenceOf(catalog, id)
      if (why !== null) leaveOut(id, why)
    }
    if (parts.size === 0) return { comments, remote: null }
    const { cluster, nodeId: asker, clock, random } = this.#o
    const remote = new RemoteCapture({ cluster, asker, parts, nameOf: (id) => this.#nameOf(id), clock, random })
    try {
      await remote.open()
      return { comments, remote }
    } catch (error) {
      for (const id of [...parts.keys()]) leaveOut(id, asOvlError(error).message)
      return { comments, remote: null }
    }
  }

  #here() {
    const { nodeId, replica } = this.#o
    const address = replica.catalog.nodes.get(nodeId)?.address ?? ""
    return { catalog: replica.catalog, nodeId, nodeName: this.#nameOf(nodeId), address }
  }

  #nameOf(nodeId: string): string {
    return this.#o.replica.catalog.nodes.get(nodeId)?.name ?? nodeId
  }

  #start(task: CaptureTask): CaptureProcess {
    if (this.#running.size >= CAPTURES_MAX) throw tooManyCaptures()
    const process = this.#o.start(task)
    this.#running.add(process)
    const unsubscribe = this.#o.events.subscribe(({ type, fields }) => {
      const { catalog } = this.#o.replica
      const endpoint = type === "endpoint_up" && catalog.findEndpoint(fields.endpoint ?? "")
      const network = endpoint && catalog.networks.get(endpoint.networkId)
      if (network)
        void process.send({ namespace: hiddenNamespace(network.id), names: networkPoints(this.#here(), network) })
    })
    void process.ended.then((failure) => {
      unsubscribe()
      this.#running.delete(process)
      if (failure !== null) this.#logFailure(failure)
    })
    return process
  }

  #logFailure(why: unknown): void {
    this.#o.log.warn("capture failed", { why: typeof why === "string" ? why : asOvlError(why).message })
  }
}

function nothingToCapture({ targets }: CaptureRequest, comments: readonly string[]): OvlError {
  const why = comments.length > 0 ? `: ${comments.join("; ")}` : ""
  return new OvlError("capture_empty", `capture: ${targets.join(", ")} has no interface to capture${why}`, {
    kind: "conflict",
    hint: "`ovl endpoint ls` shows where the workloads are",
  })
}

function tooManyCaptures(): OvlError {
  return new OvlError("capture_busy", `capture: ${CAPTURES_MAX} captures are running on this node`, {
    kind: "unavailable",
    hint: "end one of them, or try again later",
  })
}
