/** Captures frames on this node and, through the leader, on others. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { CAPTURES_MAX } from "../../base/limits.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { CapturePart, CaptureRequest } from "../../model/diagnostics/capture.ts"
import { handoverSocket } from "../../model/diagnostics/capture-handover.ts"
import { limitedNode } from "../../cluster/nodes/errors.ts"
import type { StreamChunk } from "../../model/diagnostics/requests.ts"
import { hiddenNamespace, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import { splitEndpoint } from "../../model/tunnel/wireguard.ts"
import type { AgentContext } from "../components.ts"
import type { EventBus } from "../events/event-bus.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import type { CaptureProcess, StartCapture } from "./capture-process.ts"
import type { CaptureTask } from "./program/task.ts"
import { captureSources, hasTunnelledFrames, networkPoints } from "./sources.ts"
import { captureParts } from "./targets.ts"

const ENCRYPTED =
  "wireguard@NODE has all encrypted packets of that node, unfiltered, and tls@NODE those of the TLS links that it has now; without --outer the frames are readable"

export interface CapturerOptions extends Pick<AgentContext, "nodeId" | "runDir" | "log" | "kernel"> {
  tunnel: Pick<TunnelManager, "view"> | null
  replica: {
    readonly clusterState: ClusterState
    completeClusterState(networkIds: readonly string[] | null): Promise<ClusterState>
  }
  requests: NodeRequests
  start: StartCapture
  events: Pick<EventBus, "subscribe">
}

export class Capturer {
  readonly #running = new Set<CaptureProcess>()
  readonly #shares = new Shares(CAPTURES_MAX)

  constructor(private readonly deps: CapturerOptions) {
    deps.requests.handleStream("capture", (parts, { share = ADMINISTRATORS }) =>
      this.#captureFor(parts[deps.nodeId]!, share),
    )
  }

  close(): void {
    for (const process of this.#running) process.kill()
  }

  /**
   * Starts a capture and returns its frames as pcapng, until the request is fulfilled, `signal` is aborted or the
   * stream is cancelled. Errors: capture_target_unknown, filter_invalid, capture_empty (conflict), capture_busy
   * (unavailable), node_limited.
   */
  async capture(
    request: CaptureRequest,
    tenant: string,
    share: string,
    signal: AbortSignal,
  ): Promise<ReadableStream<Uint8Array>> {
    const { replica, nodeId, runDir, requests } = this.deps
    const { handover } = request
    // A node that is cut off from the servers still captures its own frames.
    const clusterState = (await replica.completeClusterState(null).catch(() => replica.clusterState)).of(tenant)
    const parts = captureParts(clusterState, request)
    const isEncrypted = request.outer && [...parts].some(([id, part]) => hasTunnelledFrames(clusterState, id, part))
    const own = parts.get(nodeId)
    parts.delete(nodeId)
    // Check this node's limit of captures before the other nodes begin to capture.
    this.#requireRoom(share)
    const { absent, reader } = await requests.streamCapture([...parts.keys()], Object.fromEntries(parts), share)
    const comments = [...absent].map(([id, why]) => `node ${this.#nameOf(id)} is not captured: ${why}`)
    const sources = own ? captureSources(this.#here(), own) : []
    if (!own && parts.size > 0 && clusterState.nodes.get(nodeId)?.tenants)
      throw limitedNode(this.#nameOf(nodeId), "capture on other nodes")
    if (sources.length === 0 && !reader) throw nothingToCapture(request, comments)
    const process = this.#start(share, {
      node: this.#nameOf(nodeId),
      sources,
      remotes: [...parts.keys()].filter((id) => !absent.has(id)).map((id) => this.#nameOf(id)),
      snaplen: request.snaplen,
      count: request.count ?? null,
      forMs: request.forMs ?? null,
      handover: handover ? { socket: handoverSocket(runDir, handover.id), maxBytes: handover.maxBytes } : null,
      comments: isEncrypted ? [...comments, ENCRYPTED] : comments,
    })
    void reader?.pipe((chunk) => this.#feed(process, chunk), process.ended)
    if (signal.aborted) process.kill()
    signal.addEventListener("abort", process.kill)
    void process.ended.then(() => signal.removeEventListener("abort", process.kill))
    return process.output
  }

  /** Starts this node's part of a capture that another node has requested. */
  #captureFor(part: CapturePart, share: string): CaptureProcess {
    try {
      const node = this.#nameOf(this.deps.nodeId)
      const sources = captureSources(this.#here(), part)
      const limits = { snaplen: part.snaplen, count: null, forMs: null, handover: null }
      return this.#start(share, { node, sources, remotes: [], comments: [], ...limits })
    } catch (error) {
      this.#logFailure(error)
      throw error
    }
  }

  /** Passes a chunk of another node's frames on to the capture program. */
  async #feed(process: CaptureProcess, { nodeId, data, ended }: StreamChunk): Promise<void> {
    const node = this.#nameOf(nodeId)
    if (data !== "") await process.send({ node, data })
    if (ended) await process.send({ node, ended: true })
  }

  #here() {
    const { nodeId, replica } = this.deps
    const address = replica.clusterState.nodes.get(nodeId)?.address ?? ""
    return {
      clusterState: replica.clusterState,
      nodeId,
      nodeName: this.#nameOf(nodeId),
      address,
      tunnel: () => this.#tunnelUse(),
    }
  }

  #tunnelUse(): { devices: string[]; hasLink: boolean } {
    const { tunnel, kernel } = this.deps
    const peers = tunnel?.view()?.peers ?? []
    const addresses = peers.flatMap(({ path, endpoint }) =>
      path === "direct" && endpoint ? splitEndpoint(endpoint).address : [],
    )
    const devices = addresses.flatMap(
      (address) => kernel.diagnostics.route(HOST_NAMESPACE, address, null)?.device ?? [],
    )
    return { devices, hasLink: peers.some(({ tls }) => tls) }
  }

  #nameOf(nodeId: string): string {
    return this.deps.replica.clusterState.nameOf("nodes", nodeId)
  }

  #requireRoom(share: string): void {
    if (!this.#shares.admits(share)) throw tooManyCaptures(this.#shares.total)
  }

  #start(share: string, task: CaptureTask): CaptureProcess {
    this.#requireRoom(share)
    const process = this.deps.start(task)
    const release = this.#shares.take(share)
    this.#running.add(process)
    const unsubscribe = this.deps.events.subscribe(({ type, fields, tenant = DEFAULT_TENANT }) => {
      const { clusterState } = this.deps.replica
      const endpoint = type === "endpoint_up" && clusterState.of(tenant).findEndpoint(fields.endpoint ?? "")
      const network = endpoint && clusterState.networks.get(endpoint.networkId)
      if (network)
        void process.send({ namespace: hiddenNamespace(network.id), names: networkPoints(this.#here(), network) })
    })
    void process.ended.then((failure) => {
      unsubscribe()
      release()
      this.#running.delete(process)
      if (failure !== null) this.#logFailure(failure)
    })
    return process
  }

  #logFailure(why: unknown): void {
    this.deps.log.warn("capture failed", { why: typeof why === "string" ? why : asOvlError(why).message })
  }
}

function nothingToCapture({ targets }: CaptureRequest, comments: readonly string[]): OvlError {
  const why = comments.length > 0 ? `: ${comments.join("; ")}` : ""
  return new OvlError("capture_empty", `capture: ${targets.join(", ")} has no interface to capture${why}`, {
    hint: "`ovl endpoint ls` shows where the workloads are",
  })
}

function tooManyCaptures(running: number): OvlError {
  return new OvlError("capture_busy", `capture: ${running} captures are running on this node`, {
    hint: "stop one of them, or try again later",
  })
}
