/**
 * The client of ovl's API, with generic methods for the resources. Every command loads it, so it imports nothing large.
 */
import type { RotationRequest, RotationView } from "../model/nodes/authority.ts"
import type { ApplyRequest, ApplyView } from "../model/file/apply.ts"
import type { ClusterFile } from "../model/file/schema.ts"
import type { HistoryView, Point } from "../model/history/change.ts"
import type { NetworkUpdate, NetworkView } from "../model/networks/network.ts"
import type { LastBackup } from "../model/store/last-backup.ts"
import type { Removal } from "../model/removal.ts"
import type { NetworkRemoval } from "../model/networks/network-removal.ts"
import type { AttachedView, AttachSpec, ConnectSpec } from "../model/endpoints/endpoint.ts"
import type { NodeUpdate, NodeDrained, NodeUpdated, StatusView, TokenCreated, TokenSpec } from "../model/nodes/node.ts"
import type { PingLine, PingNetworkView, PingNetworkOptions, PingView, PingOptions } from "../model/diagnostics/ping.ts"
import type { CaptureOptions } from "../model/diagnostics/capture.ts"
import type { TraceRequest, TraceView } from "../model/diagnostics/trace.ts"
import type { ProbeView } from "../model/diagnostics/probe.ts"
import type { RaftView, RecoveryPreview } from "../model/store/raft.ts"
import type { EnterSpec, RunSpec, WorkloadView } from "../model/workloads/workload.ts"
import type { StartAnswer, WorkloadAction, WorkloadList } from "../model/workloads/workload-task.ts"
import { bodyChunks, type DaemonAddress, type HttpRequest, readBody, request, splitStream, streamBody } from "./http.ts"
import type { EventView } from "../model/event.ts"
import type { FlowReport, Suggestion } from "../model/flows/flow.ts"
import { KvClient } from "./kv.ts"
import type { KeyRotationView } from "../model/tunnel/schemas.ts"
import type { Plural, SpecOf, ViewOf } from "../model/resources.ts"
import type { ServiceDrained, ServiceUpdate, ServiceView } from "../model/services/service.ts"
import type { Quotas, TenantView } from "../model/tenants/tenant.ts"
import type { Problem } from "../model/problem.ts"
import type { Explanation } from "../model/dns/explanation.ts"
import type { UpdatePreview } from "../model/flows/cuts.ts"

export type { DaemonAddress } from "./http.ts"

/** The query parameters of a request. Parameters that are undefined or false are not sent. */
export type Query = Readonly<Record<string, string | number | boolean | undefined>>

/** Selects a workload's node by name or id. The default is the daemon's own node. */
interface OnNode {
  node?: string | undefined
}

export interface PageLogin {
  code: string
  expires: string
  /** The URL of the daemon's HTTP listener, or null if it has no such listener. */
  http: string | null
}

/**
 * The typed client of a daemon's API. All methods reject with the daemon's error, or with an error of `send` in
 * `http.ts`.
 */
export class Client {
  readonly #address: DaemonAddress
  /** The key-value store and its snapshots. */
  readonly kv: KvClient

  constructor(address: DaemonAddress) {
    this.#address = address
    this.kv = new KvClient(address)
  }

  /** Returns a client whose requests are about this tenant, or with `*` about all tenants that the caller may see. */
  of(tenant: string): Client {
    return new Client({ ...this.#address, tenant })
  }

  /** Lists the objects of a resource. The resource `endpoints` takes the query parameter `network`. */
  list<P extends Plural>(plural: P, query: Query = {}): Promise<ViewOf<P>[]> {
    return this.#get(`/api/v1/${plural}${queryText(query)}`)
  }

  /**
   * Gets one object by name or id. The resource `networks` takes the query parameter `kernel`, which adds the state in
   * the node's kernel.
   */
  get<P extends Plural>(plural: P, reference: string, query: Query = {}): Promise<ViewOf<P>> {
    return this.#get(`/api/v1/${plural}/${encode(reference)}${queryText(query)}`)
  }

  create<P extends Exclude<Plural, "endpoints" | "nodes" | "tokens">>(plural: P, spec: SpecOf<P>): Promise<ViewOf<P>> {
    return this.#post(`/api/v1/${plural}`, spec)
  }

  /**
   * Removes an object, and resolves with warnings if there are any. The resource `networks` takes the query parameter
   * `force`, which removes the network's endpoints too.
   */
  remove(plural: Plural, reference: string, query: Query = {}): Promise<Problem[] | undefined> {
    return this.#delete(`/api/v1/${plural}/${encode(reference)}${queryText(query)}`)
  }

  /** Creates an interface in an existing namespace of the daemon's node. */
  attach(spec: AttachSpec): Promise<AttachedView> {
    return this.#post("/api/v1/endpoints", spec)
  }

  detach(reference: string): Promise<Problem[] | undefined> {
    return this.#delete(`/api/v1/endpoints/${encode(reference)}`)
  }

  /** Frees an endpoint of a failed node by taking it away from that node. */
  async freeEndpoint(reference: string, network?: string): Promise<void> {
    await this.#text({ method: "POST", target: `/api/v1/endpoints/${encode(reference)}/free${queryText({ network })}` })
  }

  /** Connects a workload of the daemon's node to an additional network. */
  connect(network: string, spec: ConnectSpec): Promise<AttachedView> {
    return this.#post(`/api/v1/networks/${encode(network)}/connect`, spec)
  }

  disconnect(network: string, workload: string): Promise<Problem[] | undefined> {
    const target = `/api/v1/networks/${encode(network)}/disconnect`
    return this.#withWarnings({ method: "POST", target, body: { workload } })
  }

  updateNetwork(reference: string, update: NetworkUpdate): Promise<NetworkView> {
    return this.#post(`/api/v1/networks/${encode(reference)}/update`, update)
  }

  /** What the update would change and cut. Changes nothing. */
  previewNetworkUpdate(reference: string, update: NetworkUpdate): Promise<UpdatePreview> {
    return this.#post(`/api/v1/networks/${encode(reference)}/update-preview`, update)
  }

  /** What removing the network would remove with it. Rejects as the removal would, and changes nothing. */
  networkRemoval(reference: string, query: { force: boolean; workloads?: boolean }): Promise<NetworkRemoval> {
    return this.#get(`/api/v1/networks/${encode(reference)}/removal${queryText(query)}`)
  }

  /** The same for a node or a tenant. Only the removal of a tenant has `force`. */
  removal(plural: "nodes" | "tenants", reference: string, query: { force?: boolean } = {}): Promise<Removal> {
    return this.#get(`/api/v1/${plural}/${encode(reference)}/removal${queryText(query)}`)
  }

  updateTenant(name: string, quotas: Quotas): Promise<TenantView> {
    return this.#post(`/api/v1/tenants/${encode(name)}/update`, quotas)
  }

  updateService(reference: string, update: ServiceUpdate): Promise<ServiceView> {
    return this.#post(`/api/v1/services/${encode(reference)}/update`, update)
  }

  /** Drains a member of a service. Resolves when no live node sends new connections to the member. */
  drainMember(service: string, request: { member: string; undo?: boolean }): Promise<ServiceDrained> {
    return this.#post(`/api/v1/services/${encode(service)}/drain`, request)
  }

  /** Drains all members of services on a node. Resolves when no live node sends new connections to them. */
  drainNode(reference: string, request: { undo?: boolean }): Promise<NodeDrained> {
    return this.#post(`/api/v1/nodes/${encode(reference)}/drain`, request)
  }

  applyFile(request: ApplyRequest): Promise<ApplyView> {
    return this.#post("/api/v1/apply", request, request.dryRun)
  }

  /** Takes back the change of the history with this number. */
  undo(change: number, dryRun?: boolean): Promise<ApplyView> {
    return this.#post("/api/v1/undo", { change, dryRun }, dryRun)
  }

  /**
   * Returns the file of `ovl export`. With `at`, the file shows the cluster as it was at that time, or just before the
   * change with that number.
   */
  exportFile({ networks = [], at }: { networks?: readonly string[]; at?: Point } = {}): Promise<ClusterFile> {
    return this.#get(`/api/v1/export${queryText({ network: networks.join() || undefined, at })}`)
  }

  /** Returns the recorded changes of networks, rules, routes and services. `since` is a time in RFC 3339. */
  history(query: { network?: string; since?: string } = {}): Promise<HistoryView> {
    return this.#get(`/api/v1/history${queryText(query)}`)
  }

  /** Returns the flows that all nodes have recorded on a network. */
  flows(network: string, query: { refused?: boolean; since?: string; egress?: boolean } = {}): Promise<FlowReport> {
    return this.#get(`/api/v1/networks/${encode(network)}/flows${queryText(query)}`)
  }

  /**
   * Returns the rules that the network lacks for its allowed flows, and if `refused` is set for its refused flows too.
   */
  suggestRules(
    network: string,
    query: { refused?: boolean; since?: string; widen?: boolean; egress?: boolean; closedTo?: string } = {},
  ): Promise<Suggestion> {
    return this.#get(`/api/v1/networks/${encode(network)}/suggested-rules${queryText(query)}`)
  }

  /** Updates a node. Resolves when the live nodes have applied the change. */
  updateNode(reference: string, update: NodeUpdate): Promise<NodeUpdated> {
    return this.#post(`/api/v1/nodes/${encode(reference)}/update`, update)
  }

  /** Rotates a node's WireGuard key. Resolves when the old key is out of use. */
  rotateKey(reference: string): Promise<KeyRotationView> {
    return this.#post(`/api/v1/nodes/${encode(reference)}/rotate-key`, {})
  }

  /** Replaces the cluster's certificate authority. Resolves when every node has a certificate of the new authority. */
  rotateAuthority(request: RotationRequest = {}): Promise<RotationView> {
    return this.#post("/api/v1/authority/rotate", request)
  }

  /** Removes the daemon's own node from the cluster. The daemon then stops. */
  leave(): Promise<Problem[] | undefined> {
    return this.#withWarnings({ method: "POST", target: "/api/v1/leave" })
  }

  /** The servers and their Raft state. */
  raft(): Promise<RaftView> {
    return this.#get("/api/v1/raft")
  }

  /**
   * Transfers leadership to `node`, by default to the server with the most complete log. Resolves to the new leader's
   * name.
   */
  transferLeader(node?: string): Promise<{ leader: string }> {
    return this.#post("/api/v1/raft/transfer", { node })
  }

  /** Removes a server from the cluster, with its vote and its endpoints. Resolves with warnings, if there are any. */
  removeServer(reference: string): Promise<Problem[] | undefined> {
    return this.#delete(`/api/v1/raft/servers/${encode(reference)}`)
  }

  /**
   * Shows the effect of continuing with the daemon's node as the only server. If `confirm` is true, it carries out that
   * recovery.
   */
  recover(options: { confirm: boolean }): Promise<RecoveryPreview> {
    return this.#post("/api/v1/raft/recover", options)
  }

  /** Creates a token. Its secret appears only in this response. */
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

  /** Pings from a workload of any node to another workload, or to an address. */
  ping(options: PingOptions): Promise<PingView> {
    return this.#query("/api/v1/ping", options)
  }

  /**
   * Pings like `ping`, and yields the progress: the two ends, each reply as it arrives, and finally the complete
   * result.
   */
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

  /** Follows packets from a workload to another workload, or to an address, hop by hop. */
  trace(options: TraceRequest): Promise<TraceView> {
    return this.#query("/api/v1/trace", options)
  }

  resolveName(query: { name: string; network?: string; from?: string }): Promise<Explanation[]> {
    return this.#get(`/api/v1/resolve${queryText(query)}`)
  }

  /** Captures frames, and yields them as pcapng. Leaving the loop or aborting the signal ends the capture. */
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

  /** Lists the workloads of all nodes, or only of `node`. */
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

  /** Stops a workload by its stop signal, and by SIGKILL after `graceMs` or its stop timeout. Resolves with warnings. */
  stopWorkload(name: string, { node, ...body }: OnNode & { graceMs?: number } = {}): Promise<Problem[] | undefined> {
    return this.#withWarnings({ method: "POST", target: workloadAction(name, "stop", node), body })
  }

  /** Starts an exited workload again, with its stored command. */
  startWorkload(name: string, { node }: OnNode = {}): Promise<StartAnswer> {
    return this.#post(workloadAction(name, "start", node), {})
  }

  /** Stops a workload like `stopWorkload`, and starts it again. */
  restartWorkload(name: string, { node, ...body }: OnNode & { graceMs?: number } = {}): Promise<StartAnswer> {
    return this.#post(workloadAction(name, "restart", node), body)
  }

  /** Sends a signal to a workload. `signal` is a name or a number, by default KILL. */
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
    return this.#done({ method: "DELETE", target: `/api/v1/workloads/${encode(name)}${queryText({ node, force })}` })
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
   * Yields the node's events from now on, until the daemon stops. `since` (ISO 8601) adds the past events from that
   * time. If `follow` is false, only past events are yielded.
   */
  events(options: { since?: string; follow?: boolean; signal?: AbortSignal } = {}): AsyncGenerator<EventView> {
    const { since, follow, signal } = options
    const target = `/api/v1/events${queryText({ since, follow: follow?.toString() })}`
    return parseEvents(streamBody(this.#address, { method: "GET", target, signal }))
  }

  /**
   * Creates a one-time login code for the web page. The result also has the URL of the HTTP listener, if there is one.
   */
  createPageLogin(lab?: { pid: number; exec: string }): Promise<PageLogin> {
    return this.#post("/ui/logins", { lab })
  }

  /** The node's metrics in Prometheus' text format. */
  metrics(): Promise<string> {
    return this.#text({ method: "GET", target: "/metrics" })
  }

  /** Yields an unencrypted backup of the whole cluster. The caller must encrypt it before storing it. */
  async backup({ signal, stale }: { signal?: AbortSignal; stale?: boolean } = {}): Promise<AsyncGenerator<Uint8Array>> {
    const target = `/api/v1/backup${stale ? "?stale" : ""}`
    const response = await request(this.#address, { method: "GET", target, signal })
    return bodyChunks(this.#address, response)
  }

  /** Records the backup as the cluster's last one. Call it when the backup has been stored completely. */
  recordBackup(backup: LastBackup): Promise<void> {
    return this.#done({ method: "POST", target: "/api/v1/backup/record", body: backup })
  }

  /** Ends the warning that the cluster has lost changes. `accepted` is false if there was no such warning. */
  acceptLoss(): Promise<{ accepted: boolean }> {
    return this.#post("/api/v1/backup/accept-loss", undefined)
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

  /** Sends a POST request that changes nothing. */
  #query<Answer>(target: string, body: unknown): Promise<Answer> {
    return this.#post(target, body, true)
  }

  async #text(question: HttpRequest): Promise<string> {
    return new TextDecoder().decode(await readBody(this.#address, await request(this.#address, question)))
  }

  #delete(target: string): Promise<Problem[] | undefined> {
    return this.#withWarnings({ method: "DELETE", target })
  }

  async #withWarnings(question: HttpRequest): Promise<Problem[] | undefined> {
    const text = await this.#text(question)
    return text ? (JSON.parse(text) as { problems: Problem[] }).problems : undefined
  }

  async #done(question: HttpRequest): Promise<void> {
    await this.#text(question)
  }
}

/** Creates a client, which connects at its first call. */
export function createClient(address: DaemonAddress): Client {
  return new Client(address)
}

const encode = encodeURIComponent

/** Encodes a query string with its leading question mark. The result is empty without parameters. */
function queryText(query: Query): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== false)
  return given.map(([name, value], at) => `${at === 0 ? "?" : "&"}${name}=${encode(String(value))}`).join("")
}

// The code below parses server-sent events (WHATWG HTML, section 9.2) as the daemon sends them.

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
