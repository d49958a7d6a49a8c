/**
 * The local node as the API uses it: endpoints, workloads and health of this host. Operations on the whole cluster go
 * through `cluster` (writes) and `catalog` (reads).
 */
import type { OvlError } from "../base/errors.ts"
import type { Measure } from "../base/measures.ts"
import type { Catalog } from "../model/catalog.ts"
import type { AttachSpec, ConnectSpec, EndpointRecord } from "../model/endpoint.ts"
import type { EventView } from "../model/event.ts"
import type { KernelView } from "../model/kernel-view.ts"
import type { NetworkView } from "../model/network.ts"
import type { Problem, Role, StatusView } from "../model/node.ts"
import type { PingLine, PingNetworkRequest, PingNetworkView, PingRequest, PingView } from "../model/diagnostics/ping.ts"
import type { CaptureRequest } from "../model/diagnostics/capture.ts"
import type { TraceRequest, TraceView } from "../model/diagnostics/trace.ts"
import type { ProbeView } from "../model/diagnostics/probe.ts"
import type { RaftView, RecoveryPreview } from "../model/raft.ts"
import type { EnterSpec, RunSpec, WorkloadView } from "../model/workload.ts"
import type { Cluster } from "../cluster/cluster.ts"
import type { Store } from "../store/store.ts"
import type { ReplicationStatus } from "../store/replication.ts"
import type { TunnelManager } from "./tunnel/tunnel-manager.ts"

export interface HttpResponseMessage {
  status: number
  headers: [string, string][]
  /** A long body is a stream; read it to the end or cancel it. */
  body: Uint8Array | ReadableStream<Uint8Array>
}

export interface HttpRequestMessage {
  method: string
  /** Path and query exactly as received. */
  target: string
  headers: [string, string][]
  body: Uint8Array
}

/** Replication on a server, available without a leader too. */
export interface LocalServer {
  status(): ReplicationStatus
  /** The servers as this one sees them. */
  view(): RaftView
  /** The error with which other servers reject this one; null if none does. */
  refusal(): OvlError | null
  /** The servers that this one keeps out of Raft. */
  problems(): Problem[]
  measures(): Measure[]
  /** What `recover` would lose. */
  recoveryPreview(): RecoveryPreview
  /**
   * Continues as the only server after the majority was permanently lost. Errors: `quorum_not_lost` (conflict) while a
   * leader is known, `superseded` (conflict) where others have continued without this server, and those of the store.
   */
  recover(): Promise<RecoveryPreview>
}

export interface LocalNode {
  readonly id: string
  readonly name: string
  readonly role: Role
  readonly kvPrefix: string
  readonly version: string
  readonly runDir: string
  readonly cluster: Cluster
  /**
   * This node's copy of the cluster's records; may lag behind a write made elsewhere. A client has the endpoints only
   * of networks that it takes part in; `completeCatalog` returns the others.
   */
  readonly catalog: Catalog
  /**
   * A catalog with all endpoints of these networks (null: of all networks). Asks a server where this node does not have
   * them. Errors: `no_server` (unavailable).
   */
  completeCatalog(networkIds: readonly string[] | null): Promise<Catalog>
  /** Null on a client, which forwards Consul requests to a server. */
  readonly store: Store | null
  /** Null on a client. */
  readonly server: LocalServer | null
  /** Left out with a fake kernel. */
  readonly tunnel?: Pick<TunnelManager, "view" | "requireWireguard">
  /** Resolves when the catalog has reached `revision`. Call it to read your own write. */
  waitForRevision(revision: number): Promise<void>
  /** Names of this node's kernel objects of a network; null where it has none. */
  localNetwork(networkId: string): NetworkView["local"]
  /**
   * Compares this node's kernel objects of a network with the desired state; null where there are none. Errors: those
   * of the kernel.
   */
  kernelView(networkId: string): KernelView | null
  attach(spec: AttachSpec): Promise<EndpointRecord>
  /** By endpoint or workload name, or id; only endpoints of this node. */
  detach(reference: string): Promise<void>
  /** Adds an interface on one more network to a workload of this node. */
  connect(network: string, spec: ConnectSpec): Promise<EndpointRecord>
  disconnect(network: string, workload: string): Promise<void>
  /** Creates the workload's namespace and endpoints; with `detach` and a command, also starts the command. */
  run(spec: RunSpec): Promise<{ workload: WorkloadView; enter: EnterSpec }>
  /** A foreground `ovl run` reports the pid of its command, and how it ended. */
  workloadStarted(name: string, pid: number): Promise<void>
  workloadEnded(name: string, exitCode: number): Promise<void>
  workloads(): WorkloadView[]
  enterSpec(name: string): EnterSpec
  stop(name: string, options: { graceMs: number }): Promise<void>
  remove(name: string, options: { force: boolean }): Promise<void>
  /** The path of the workload's log file. Errors: workload_not_found. */
  logPath(name: string): string
  status(): Promise<StatusView>
  /** Metrics of this node's own parts, for `/metrics`. */
  measures(): Measure[]
  /**
   * Probes the path to another node and back on the overlay's UDP port; null: to all members, sorted by name. Errors:
   * node_not_found, node_is_self and probe_busy (conflict).
   */
  probe(reference: string | null): Promise<ProbeView[]>
  /**
   * Pings from a workload of any node. Errors, all before the first call of `onLine`: endpoint_not_found,
   * network_not_found, no_shared_network (conflict), family_missing (invalid).
   */
  ping(request: PingRequest, onLine?: (line: PingLine) => void): Promise<PingView>
  /** Pings between all pairs of endpoints of a network. Errors: network_not_found, pairs_too_many (invalid). */
  pingNetwork(reference: string, request: PingNetworkRequest): Promise<PingNetworkView>
  /** Follows packets from a workload of any node, hop by hop. Errors: those of `ping`, trace_busy (unavailable). */
  trace(request: TraceRequest): Promise<TraceView>
  /**
   * Frames as pcapng, until `signal` is aborted. Errors: capture_target_unknown, filter_invalid, capture_empty
   * (conflict), capture_busy (unavailable).
   */
  capture(request: CaptureRequest, signal: AbortSignal): Promise<ReadableStream<Uint8Array>>
  /** Removes this node from the cluster and its state from the kernel, then ends the daemon. */
  leave(): Promise<void>
  /** With `since` (milliseconds since the epoch), remembered events from then on are delivered first. */
  events(onEvent: (event: EventView) => void, options?: { since?: number }): () => void
  /**
   * Sends an HTTP request of a client to a server. Errors: `no_server` (unavailable). Aborting `signal` cancels the
   * request at the server and rejects. A `stale` read never shows an older state than an earlier read did.
   */
  forwardRequest(
    question: HttpRequestMessage,
    signal: AbortSignal,
    stale: StaleRead | null,
  ): Promise<HttpResponseMessage>
}

/** A request that a server may answer without a leader. */
export interface StaleRead {
  /** The index that the reader has seen, or 0. */
  index: number
}
