/**
 * `Cluster`: what a node can ask of the cluster. A server answers from its store (`local-cluster.ts`), a client's calls
 * travel to a server over mutual TLS (`rpc/remote-cluster.ts`). One contract suite holds both to the same behaviour.
 */
import type { OvlError } from "../base/errors.ts"
import type { ChangeBatch } from "../model/cluster-state.ts"
import type { LogPosition } from "../model/store/log-position.ts"
import type { Answer, METHODS, Params } from "./rpc/methods.ts"
import type { Interest } from "./rpc/schemas.ts"

export type {
  ClusterInfo,
  EndpointSpec,
  EndpointUpdate,
  Interest,
  JoinAnswer,
  JoinRequest,
  NodeFacts,
} from "./rpc/schemas.ts"

/** Absent parameters or results are null on the wire and omitted in this type. */
type Call<P, A> = (...params: P extends null ? [] : [params: P]) => Promise<A extends null ? void : A>

/** The calls described in `rpc/methods.ts`, except the calls that only servers make and `reportProgrammed`. */
type Calls = {
  [Name in keyof typeof METHODS as Exclude<Name, "reportsProgrammed" | "reportProgrammed" | "announceNodes">]: Call<
    Params<Name>,
    Answer<Name>
  >
}

export interface ClusterStateSubscription {
  close(): void
}

export interface Cluster extends Calls {
  /**
   * Reports the revision that a node has programmed into its kernel. Nothing waits for an answer, because a later
   * report replaces a lost report.
   */
  reportProgrammed(report: Params<"reportProgrammed">): void
  /**
   * Subscribes to the changes of the cluster state after `fromRevision`, in order and without gaps. The stream begins
   * with a snapshot if the store's history does not reach back to that revision, and otherwise with an empty batch at
   * `fromRevision`. A batch is empty if its revision changed nothing that the subscriber receives. A subscriber without
   * `interest` receives everything.
   * `position` is the log position of the subscriber's last batch. If the store has lost that position, the stream
   * begins with a snapshot that says so. A subscriber without a position gets a snapshot if the store has revision
   * nonces. In a big cluster, a client receives changes of liveness with short ids: see `withWholeIds`.
   */
  follow(
    fromRevision: number,
    onBatch: (batch: ChangeBatch) => void,
    onEnd: (error: OvlError) => void,
    interest?: Interest,
    position?: LogPosition,
  ): ClusterStateSubscription
}
