/** The client of ovl's API, with generic methods for the resources. Every command loads it, so it imports nothing large. */
import type { RotationRequest, RotationView } from "../model/authority.ts"
import type { ApplyRequest, ApplyView } from "../model/file/apply.ts"
import type { ClusterFile } from "../model/file/schema.ts"
import type { NetworkUpdate, NetworkView } from "../model/network.ts"
import type { AttachSpec, ConnectSpec, EndpointView } from "../model/endpoint.ts"
import type {
  NodeUpdate,
  NodeDrained,
  NodeUpdated,
  Problem,
  StatusView,
  TokenCreated,
  TokenSpec,
} from "../model/node.ts"
import type { PingLine, PingNetworkView, PingNetworkOptions, PingView, PingOptions } from "../model/diagnostics/ping.ts"
import type { CaptureOptions } from "../model/diagnostics/capture.ts"
import type { TraceRequest, TraceView } from "../model/diagnostics/trace.ts"
import type { ProbeView } from "../model/diagnostics/probe.ts"
import type { RaftView, RecoveryPreview } from "../model/raft.ts"
import type { EnterSpec, RunSpec, WorkloadView } from "../model/workload.ts"
import type { StartAnswer, WorkloadAction, WorkloadList } from "../model/workload-task.ts"
import { bodyChunks, type DaemonAddress, type HttpRequest, readBody, request, splitStream, streamBody } from "./http.ts"
import type { EventView } from "../model/event.ts"
import type { FlowReport, Suggestion } from "../model/flows/flow.ts"
import { KvClient } from "./kv.ts"
import type { KeyRotationView } from "../model/tunnel/schemas.ts"
import type { Plural, SpecOf, ViewOf } from "../model/resources.ts"
import type { ServiceUpdate, ServiceView } from "../model/services/service.ts"
import type { Quotas, TenantView } from "../model/tenant.ts"

export type { DaemonAddress } from "./http.ts"

/** Parameters that are undefined or false are not sent. */
export type Query = Readonly<Record<string, string | number | boolean | undefined>>

/** The name or id of the workload's node. Default: the daemon's. */
interface OnNode {
  node?: string | undefined
}

export interface PageLogin {
  code: string
  expires: string
  /** The URL of the listener; null without one. */
  http: string | null
}

/** All methods reject with the daemon's error, or with one of `send` in `http.ts`. */
export class Client {
  readonly #address: DaemonAddress
  /** The key-value store and its snapshots. */
  readonly kv: KvClient

  constructor(address: DaemonAddress) {
    this.#address = address
    this.kv = new KvClient(address)
  }

  /** A client whose requests are about this tenant; with `*`, about all that the caller may see. */
  of(tenant: string): Client {
    return new Client({ ...this.#address, tenant })
  }

  /** `endpoints` takes the query `network`. */
  list<P extends Plural>(plural: P, query: Query = {}): Promise<ViewOf<P>[]> {
    return this.#get(`/api/v1/${plural}${queryText(query)}`)
  }

  /** `reference` is a name or an id. `networks` takes the query `kernel`, which adds the state in the node's kernel. */
  get<P extends Plural>(plural: P, reference: string, query: Query = {}): Promise<ViewOf<P>> {
    return this.#get(`/api/v1/${plural}/${encode(reference)}${queryText(query)}`)
  }

  create<P extends Exclude<Plural, "endpoints" | "nodes" | "tokens">>(plural: P, spec: SpecOf<P>): Promise<ViewOf<P>> {
    return this.#post(`/api/v1/${plural}`, spec)
  }

  /** Resolves with warnings, if there are any. `networks` takes the query `force`, which removes its endpoints too. */
  remove(plural: Plural, reference: string, query: Query = {}): Promise<Problem[] | undefined> {
    return this.#deleteWithWarnings(`/api/v1/${plural}/${encode(reference)}${queryText(query)}`)
  }

  /** Creates an interface in an existing namespace of the daemon's node. */
  attach(spec: AttachSpec): Promise<EndpointView> {
    return this.#post("/api/v1/endpoints", spec)
  }

  detach(reference: string): Promise<void> {
    return this.#delete(`/api/v1/endpoints/${encode(reference)}`)
  }

  /** Takes an endpoint from a failed node. */
  async freeEndpoint(reference: string, network?: string): Promise<void> {
    await this.#text({ method: "POST", target: `/api/v1/endpoints/${encode(reference)}/free${queryText({ network })}` })
  }

  /** Connects a workload of the daemon's node to an additional network. */
  connect(network: string, spec: ConnectSpec): Promise<EndpointView> {
    return this.#post(`/api/v1/networks/${encode(network)}/connect`, spec)
  }

  disconnect(network: string, workload: string): Promise<void> {
    const target = `/api/v1/networks/${encode(network)}/disconnect`
    return this.#done({ method: "POST", target, body: { workload } })
  }

  updateNetwork(reference: string, update: NetworkUpdate): Promise<NetworkView> {
    return this.#post(`/api/v1/networks/${encode(reference)}/update`, update)
  }

  updateTenant(name: string, quotas: Quotas): Promise<TenantView> {
    return this.#post(`/api/v1/tenants/${encode(name)}/update`, quotas)
  }

  updateService(reference: string, update: ServiceUpdate): Promise<ServiceView> {
    return this.#post(`/api/v1/services/${encode(reference)}/update`, update)
  }

  /** Resolves when no live node sends new connections to the member. */
  drainMember(service: string, request: { member: string; undo?: boolean }): Promise<ServiceView> {
    return this.#post(`/api/v1/services/${encode(service)}/drain`, request)
  }

  /** Resolves when no live node sends new connections to the node's members. */
  drainNode(reference: string, request: { undo?: boolean }): Promise<NodeDrained> {
    return this.#post(`/api/v1/nodes/${encode(reference)}/drain`, request)
  }

  applyFile(request: ApplyRequest): Promise<ApplyView> {
    return this.#post("/api/v1/apply", request, request.dryRun)
  }

  exportFile(): Promise<ClusterFile> {
    return this.#get("/api/v1/export")
  }

  /** What all nodes have recorded on a network. */
  flows(network: string, query: { refused?: boolean; since?: string } = {}): Promise<FlowReport> {
    return this.#get(`/api/v1/networks/${encode(network)}/flows${queryText(query)}`)
  }

  /** The rules that the network lacks for its allowed flows, and with `refused` for the others too. */
  suggestRules(network: string, query: { refused?: boolean; since?: string } = {}): Promise<Suggestion> {
    return this.#get(`/api/v1/networks/${encode(network)}/suggested-rules${queryText(query)}`)
  }

  /** Resolves when the live nodes have followed. */
  updateNode(reference: string, update: NodeUpdate): Promise<NodeUpdated> {
    return this.#post(`/api/v1/nodes/${encode(reference)}/update`, update)
  }

  /** Resolves when the node's old key is out of use. */
  rotateKey(reference: string): Promise<KeyRotationView> {
    return this.#post(`/api/v1/nodes/${encode(reference)}/rotate-key`, {})
  }

  /** Resolves when every node has a certificate of the new authority. */
  rotateAuthority(request: RotationRequest = {}): Promise<RotationView> {
    return this.#post("/api/v1/authority/rotate", request)
  }

  /** Removes the daemon's own node from the cluster. The daemon then stops. */
  leave(): Promise<void> {
    return this.#done({ method: "POST", target: "/api/v1/leave" })
  }

  /** The servers and their Raft state. */
  raft(): Promise<RaftView> {
    return this.#get("/api/v1/raft")
  }

  /** Without `node`, to the server with the most complete log. Resolves to the new leader's name. */
  transferLeader(node?: string): Promise<{ leader: string }> {
    return this.#post("/api/v1/raft/transfer", { node })
  }

  /** Ends a server's membership. Resolves with warnings, if there are any. */
  removeServer(reference: string): Promise<Problem[] | undefined> {
    return this.#deleteWithWarnings(`/api/v1/raft/servers/${encode(reference)}`)
  }

  /** Shows the effect of continuing with the daemon's node as the only server; `confirm` does it. */
  recover(options: { confirm: boolean }): Promise<RecoveryPreview> {
    return this.#post("/api/v1/raft/recover", options)
  }

  /** The token is only in this response. */
  createToken(spec: TokenSpec = {}): Promise<TokenCreated> {
    return this.#post("/api/v1/tokens", spec)
  }

  status(): Promise<StatusView> {
    return this.#get("/api/v1/status")
  }

  /** Tests the VXLAN paths between the daemon's node and one or all others. Takes seconds if a path is blocked. */
  probe(node?: string): Promise<ProbeView[]> {
    return this.#query("/api/v1/probe", node === undefined ? {} : { node })
  }

  /** Pings from a workload of any node to another one, or to an address. */
  ping(options: PingOptions): Promise<PingView> {
    return this.#query("/api/v1/ping", options)
  }

  /** The same, reported line by line: the pair, each reply as it arrives, and the complete result at the end. */
  async *pingLines(options: PingOptions): AsyncGenerator<PingLine> {
    const httpRequest: HttpRequest = {
      method: "POST",
      target: "/api/v1/ping?follow=true",
      body: options,
      isQuery: true,
    }
    for await (const line of splitStream(streamBody(this.#address, httpRequest), "\n"))
      yield JSON.parse(line) as PingLine
  }

  /** Follows packets from a workload to another one, or to an address, hop by hop. */
  trace(options: TraceRequest): Promise<TraceView> {
    return this.#query("/api/v1/trace", options)
  }

  /** Frames as pcapng. Leaving the loop, or the signal, ends the capture. */
  capture(options: CaptureOptions, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
    return streamBody(this.#address, {
      method: "POST",
      target: "/api/v1/capture",
      body: options,
      signal,
      isQuery: true,
    })
  }

  /** Pings between all workloads of a network. */
  pingNetwork(network: string, options: PingNetworkOptions = {}): Promise<PingNetworkView> {
    return this.#query(`/api/v1/networks/${encode(network)}/ping`, options)
  }

  workloads(): Promise<WorkloadView[]> {
    return this.#get("/api/v1/workloads")
  }

  /** Of all nodes, or of `node`. */
  clusterWorkloads(node?: string): Promise<WorkloadList> {
    return this.#get(`/api/v1/cluster-workloads${queryText({ node })}`)
  }

  /** Creates a workload. With `detach` the daemon starts its command; otherwise the caller does, with `enter`. */
  run(spec: RunSpec): Promise<{ workload: WorkloadView; enter: EnterSpec; problems?: Problem[] }> {
    return this.#post("/api/v1/workloads", spec)
  }

  workloadStarted(name: string, pid: number): Promise<void> {
    return this.#done({ method: "POST", target: `/api/v1/workloads/${encode(name)}/started`, body: { pid } })
  }

  workloadEnded(name: string, exitCode: number): Promise<void> {
    return this.#done({ method: "POST", target: `/api/v1/workloads/${encode(name)}/ended`, body: { exitCode } })
  }

  /** Sends SIGTERM, then SIGKILL after `graceMs` (default: the daemon's). */
  stopWorkload(name: string, { node, ...body }: OnNode & { graceMs?: number } = {}): Promise<void> {
    return this.#done({ method: "POST", target: workloadAction(name, "stop", node), body })
  }

  /** Repeats the stored command of a workload that has exited. */
  startWorkload(name: string, { node }: OnNode = {}): Promise<StartAnswer> {
    return this.#post(workloadAction(name, "start", node), {})
  }

  /** As `stopWorkload`, then `startWorkload`. */
  restartWorkload(name: string, { node, ...body }: OnNode & { graceMs?: number } = {}): Promise<StartAnswer> {
    return this.#post(workloadAction(name, "restart", node), body)
  }

  /** `signal` is a name or a number; default: KILL. */
  killWorkload(name: string, { node, ...body }: OnNode & { signal?: string } = {}): Promise<void> {
    return this.#done({ method: "POST", target: workloadAction(name, "kill", node), body })
  }

  pauseWorkload(name: string, { node }: OnNode = {}): Promise<void> {
    return this.#done({ method: "POST", target: workloadAction(name, "pause", node) })
  }

  unpauseWorkload(name: string, { node }: OnNode = {}): Promise<void> {
    return this.#done({ method: "POST", target: workloadAction(name, "unpause", node) })
  }

  removeWorkload(name: string, { node, force }: OnNode & { force?: boolean } = {}): Promise<void> {
    return this.#delete(`/api/v1/workloads/${encode(name)}${queryText({ node, force })}`)
  }

  /** The namespaces and settings with which a process enters the workload. */
  enter(name: string): Promise<EnterSpec> {
    return this.#get(`/api/v1/workloads/${encode(name)}/enter`)
  }

  /** The workload's output, or its last `tail` lines. `follow` continues until the workload ends. */
  logs(
    name: string,
    options: OnNode & { follow?: boolean; tail?: number; signal?: AbortSignal } = {},
  ): AsyncGenerator<Uint8Array> {
    const { signal, ...query } = options
    const target = `/api/v1/workloads/${encode(name)}/logs${queryText(query)}`
    return streamBody(this.#address, { method: "GET", target, signal })
  }

  /**
   * The node's events from now on, until the daemon stops. `since` (ISO 8601) adds past events from that time; with `follow`
   * false, only past events.
   */
  events(options: { since?: string; follow?: boolean; signal?: AbortSignal } = {}): AsyncGenerator<EventView> {
    const { since, follow, signal } = options
    const target = `/api/v1/events${queryText({ since, follow: follow?.toString() })}`
    return parseEvents(streamBody(this.#address, { method: "GET", target, signal }))
  }

  /** A one-time login code for the page, and the URL of the HTTP listener, null without one. */
  createPageLogin(lab?: { pid: number; exec: string }): Promise<PageLogin> {
    return this.#post("/ui/logins", { lab })
  }

  /** The node's metrics in Prometheus' text format. */
  metrics(): Promise<string> {
    return this.#text({ method: "GET", target: "/metrics" })
  }

  /** The content of a backup of the whole cluster, in the clear: it must be sealed before it is stored. */
  async backup({ signal, stale }: { signal?: AbortSignal; stale?: boolean } = {}): Promise<AsyncGenerator<Uint8Array>> {
    const target = `/api/v1/backup${stale ? "?stale" : ""}`
    const response = await request(this.#address, { method: "GET", target, signal })
    return bodyChunks(this.#address, response)
  }

  openApi(): Promise<Record<string, unknown>> {
    return this.#get("/openapi.json")
  }

  async #get<Answer>(target: string): Promise<Answer> {
    return JSON.parse(await this.#text({ method: "GET", target })) as Answer
  }

  async #post<Answer>(target: string, body: unknown, isQuery = false): Promise<Answer> {
    return JSON.parse(await this.#text({ method: "POST", target, body, isQuery })) as Answer
  }

  /** A POST that changes nothing. */
  #query<Answer>(target: string, body: unknown): Promise<Answer> {
    return this.#post(target, body, true)
  }

  async #text(question: HttpRequest): Promise<string> {
    return new TextDecoder().decode(await readBody(this.#address, await request(this.#address, question)))
  }

  #delete(target: string): Promise<void> {
    return this.#done({ method: "DELETE", target })
  }

  async #deleteWithWarnings(target: string): Promise<Problem[] | undefined> {
    const text = await this.#text({ method: "DELETE", target })
    return text ? (JSON.parse(text) as { problems: Problem[] }).problems : undefined
  }

  async #done(question: HttpRequest): Promise<void> {
    await this.#text(question)
  }
}

/** Connects on the first call. */
export function createClient(address: DaemonAddress): Client {
  return new Client(address)
}

const encode = encodeURIComponent

/** With its question mark; empty without parameters. */
function queryText(query: Query): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== false)
  return given.map(([name, value], at) => `${at === 0 ? "?" : "&"}${name}=${encode(String(value))}`).join("")
}

// Parses server-sent events (WHATWG HTML, section 9.2) as the daemon sends them.

const DATA = "data: "

/** Yields the data of each event. Ignores comments, which the daemon sends to keep the connection open. */
async function* parseEvents(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<EventView> {
  for await (const event of splitStream(chunks, "\n\n")) {
    const data = event.split("\n").filter((line) => line.startsWith(DATA))
    if (data.length > 0) yield JSON.parse(data.map((line) => line.slice(DATA.length)).join("\n")) as EventView
  }
}

function workloadAction(name: string, verb: WorkloadAction["verb"], node: string | undefined): string {
  return `/api/v1/workloads/${encode(name)}/${verb}${queryText({ node })}`
}
