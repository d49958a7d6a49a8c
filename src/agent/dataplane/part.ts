/**
 * The contract between the data plane and its parts. A part keeps one kind of kernel state in step with the cluster
 * state. It implements the hooks that it needs, and `Reconciler` calls each hook on all parts, in the order of
 * `createParts`.
 */
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { EgressState, NamespacePath, NetworkState } from "../../model/kernel/dataplane.ts"
import type { KernelRow } from "../../model/kernel/kernel-view.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import type { ReconcileTimer } from "./reconcile-timer.ts"
import type { Removals } from "./removals.ts"
import type { Scheduler } from "./scheduler.ts"
import type { Problem } from "../../model/problem.ts"

/**
 * The hooks of a part of the data plane, which keeps one kind of kernel state, such as the firewall. All hooks are
 * synchronous: slow work goes into a job of the scheduler.
 */
export interface Part {
  /**
   * Writes what a batch has changed, without reading the kernel. If this throws, a full reconcile follows the batch.
   */
  applyBatch?(update: Update): void
  /** Writes what new local endpoints need. An error fails the attach. */
  attach?(attach: Attach): void
  /** Drops what is remembered about the links and namespaces that these operations have just deleted. */
  afterRemoval?(operations: readonly Operation[]): void

  // A reconcile calls the next four hooks in this order. They run their steps by `Scheduler.attempt`, and do not throw.

  /** Repairs what has to be right before the reconcile decides which links it wants. */
  beginPass?(request: PassRequest): void
  /**
   * Makes ready for the networks that a full reconcile may create. A returned promise defers the reconcile until it
   * resolves.
   */
  prepare?(pass: Pass): Promise<unknown> | null
  /**
   * Repairs this kind of kernel state in one network. `desired` is null if the network cannot have links on this node
   * now.
   */
  reconcileNetwork?(id: string, desired: NetworkState | null, pass: Pass): void
  /** Repairs what depends on the links of the networks. */
  endPass?(pass: Pass): void

  /** Compares this kind of kernel objects in a network for `network inspect --kernel`, and writes nothing. */
  rows?(networkId: string): KernelRow[]
  /** Returns the warnings about this kind of kernel state for `ovl status`. */
  problems?(): Problem[]
  /** Stops all work and leaves the kernel as it is. Returns a promise if a write has to end first. */
  close?(): Promise<void> | void
}

/** A batch of changes that the cluster state has applied, on its way through the parts of the data plane. */
export interface Update extends ChangeBatch {
  /** The new and changed records of this node's endpoints. */
  localEndpoints: readonly EndpointRecord[]
  /** True if the batch has no changes, and stands for a change of members' health that this node has found itself. */
  isFinding: boolean
  /** True if a full reconcile follows the batch, so that a hook may leave its changes to that reconcile. */
  hasFullPass: boolean
  /** A hook adds the namespace of a network here if the change needs a reconcile over that network. */
  outdated: Set<NamespacePath>
  /**
   * `LinkChanges` sets this when it has begun to delete links in the background. `afterRemoval` follows the deletion.
   */
  hasRemoval: boolean
}

export interface Attach {
  endpoints: readonly EndpointRecord[]
  /** The ids of the endpoints' networks that were not in the kernel before this attach. */
  newNetworks: ReadonlySet<string>
  /** A hook adds a function here that takes its writes back if the attach fails. */
  undo: (() => void)[]
}

/** A request says what a reconcile has to compare with the cluster state. */
export interface PassRequest {
  /**
   * A `full` reconcile compares everything, and a `partial` one some namespaces. A `scrub`, a step of the periodic
   * check, compares only tables and no links.
   */
  kind: "full" | "partial" | "scrub"
  /** The namespaces that a partial reconcile compares. The set is empty for the other kinds. */
  namespaces: ReadonlySet<NamespacePath>
  /**
   * The local endpoints that the reconcile concerns. A full reconcile on a large node leaves the unchanged ones to
   * later reconciles.
   */
  endpoints: readonly EndpointRecord[]
  /** True if the reconcile compares the tables and firewall rules of the host's own namespace. */
  withHost: boolean
}

/** A request together with the links that have to be compared for it. */
export interface Pass extends PassRequest {
  /** The desired state of each network that the reconcile compares, by the network's id. */
  networks: ReadonlyMap<string, NetworkState | null>
  /**
   * The desired egress bridge. It is null if no bridge is needed, and undefined if the reconcile leaves the bridge
   * alone.
   */
  egress?: EgressState | null
  /** The ids of the endpoints whose interfaces are read inside their workloads even if their ports look right. */
  inspected: ReadonlySet<string>
  /** True if no caller waits for the reconcile, so that an unused bridge may be removed in the background. */
  mayDefer: boolean
}

/** Every part of the data plane may use these services of the agent and of the data plane. */
export interface PartContext
  extends Pick<AgentContext, "nodeId" | "clusterState" | "serviceTracker" | "kernel" | "clock" | "log"> {
  scheduler: Scheduler
  timer: Pick<ReconcileTimer, "requestReconcile" | "isClosed">
  programmed: ProgrammedState
  presence: EndpointPresence
  removals: Removals
  /** Carries out operations that delete links. The links are deleted in the background, and `afterRemoval` follows. */
  remove: (operations: readonly Operation[]) => void
  /** Runs a partial reconcile over the host's namespace. Its writes count as a change. */
  reconcileHost: () => void
}
