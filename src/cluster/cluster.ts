/**
 * `Cluster`: what a node can ask of the cluster. A server answers from its store (`local-cluster.ts`), a client's calls
 * travel to a server over mutual TLS (`rpc/remote-cluster.ts`). One contract suite holds both to the same behaviour.
 */
import type { OvlError } from "../base/errors.ts"
import type { ChangeBatch } from "../model/catalog.ts"
import type { LogPosition } from "../model/log-position.ts"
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

/** The calls described in `rpc/methods.ts`, except those that only servers make. */
type Calls = {
  [Name in keyof typeof METHODS as Exclude<Name, "reportsProgrammed" | "reportProgrammed" | "announceNodes">]: Call<
    Params<Name>,
    Answer<Name>
  >
}

export interface CatalogSubscription {
  close(): void
}

export interface Cluster extends Calls {
  /** Fire and forget: a later report replaces a lost one. */
  reportProgrammed(report: Params<"reportProgrammed">): void
  /**
   * The catalog's changes after `fromRevision`, in order and without gaps. The stream begins with a snapshot where
   * history does not reach back to that revision, else with an empty batch at `fromRevision`. A batch is empty where a
   * revision changed nothing that the subscriber receives. Without `interest` it receives everything. If the
   * store has lost `position`, that of the subscriber's last batch, the stream begins with a snapshot that says so.
   * In a big cluster, a client receives changes of liveness with short ids: see `withWholeIds`.
   */
  follow(
    fromRevision: number,
    onBatch: (batch: ChangeBatch) => void,
    onEnd: (error: OvlError) => void,
    interest?: Interest,
    position?: LogPosition,
  ): CatalogSubscription
}
