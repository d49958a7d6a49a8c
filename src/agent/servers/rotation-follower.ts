/**
 * This node's part in the replacement of the certificate authority. The node saves each step in `node.json` before it
 * confirms the step. It acts on the leader's answer, because its cluster state may be behind and only says when to ask.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { ROTATION_ID, type RotationRecord } from "../../model/nodes/authority.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { createKeyAndRequest, fingerprint, keyHash } from "../../transport/tls/certificates.ts"
import { type AgentContext, type Component, touches } from "../components.ts"
import { changeIdentity, type Identity, formerAuthoritiesWith } from "../host/identity.ts"
import { newProblem, type Problem, problemFromError } from "../../model/problem.ts"

const RETRY_MS = 500
/** Retry delay after a failure while no rotation is running, when nothing waits for this node. */
const SLOW_RETRY_MS = 5_000

export interface RotationFollowerOptions extends Pick<AgentContext, "dataDir" | "clusterState" | "clock" | "log"> {
  identity: Identity
  cluster: Pick<AgentContext["cluster"], "reportKey" | "renewCertificate">
  /** Called after a change of the certificate or the trusted authorities, until it has succeeded. */
  useCredentials(): Promise<void>
  /** Closes the connections of peers whose keys differ from their recorded keys. */
  recheckConnections(): void
}

export class RotationFollower implements Component {
  readonly #job: Job
  /** The recovery epoch in which the cluster confirmed this node's key; null while the cluster may lack the key. */
  #reportedEpoch: number | null = null
  /** Identifies the last step of the certificate authority's rotation that this node has carried out. */
  #round: string | null = null
  #areCredentialsUnused = false
  #failure: OvlError | null = null

  constructor(private readonly deps: RotationFollowerOptions) {
    this.#job = new Job(() => this.#follow().catch((error) => this.#failed(asOvlError(error))), {
      retry: { clock: deps.clock, ms: RETRY_MS },
    })
  }

  start(): void {
    this.#job.request()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    // Report the key again after a snapshot too, because a restored cluster may be older than the last report.
    if (snapshot || touches(changes, "rotation")) this.#reportedEpoch = null
    const mayBeDue = snapshot || touches(changes, "rotation", "node")
    if (mayBeDue && this.#reportedEpoch !== this.deps.identity.recoveryEpoch) this.#job.request()
  }

  problems(): Problem[] {
    const rotation = this.deps.clusterState.records("rotations").get(ROTATION_ID)
    const failure = this.#failure
    if (failure?.code === "node_key_differs") return [problemFromError(failure, "warning")]
    if (!rotation && !this.deps.identity.rotation) return []
    const why = failure ? `; this node cannot continue: ${failure.message}` : ""
    return [
      newProblem("rotation_unfinished", {
        message: `the certificate authority is being replaced: no token or backup can be made${why}`,
        hint: "`ovl authority rotate` waits until the rotation is complete, and names the nodes that hold it up",
      }),
    ]
  }

  close(): void {
    this.#job.close()
  }

  async #follow(): Promise<JobResult> {
    const { identity, cluster, clusterState } = this.deps
    if (clusterState.nodes.size === 0) return "done"
    for (;;) {
      // An earlier attempt may have left a new key unsaved.
      await dataDisk.commit()
      const { nodeId, certPem, recoveryEpoch } = identity
      const { authority, rotation } = await cluster.reportKey({ nodeId, key: keyHash(certPem), round: this.#round })
      this.#failure = null
      if (this.#job.isClosed) return "done"
      if (!rotation || rotation.from !== this.#oldAuthority()) await this.#finish(authority)
      if (!rotation) this.#reportedEpoch = recoveryEpoch
      // Carry out a step of the authority's rotation only once the cluster state has it. A server's store, against
      // which the server checks clients, then has the step too.
      const isDue =
        rotation?.round !== this.#round && rotation?.round === clusterState.records("rotations").get(ROTATION_ID)?.round
      if (!rotation || !isDue) return "done"
      await this.#carryOut(rotation)
      this.#round = rotation.round
    }
  }

  #oldAuthority(): string {
    const { rotation, caPem } = this.deps.identity
    return fingerprint(rotation?.oldCaPem ?? caPem)
  }

  /** Carries out a step of the rotation. Each step includes the earlier steps, so it can be repeated after a crash. */
  async #carryOut({ step, to, serverKeys }: RotationRecord): Promise<void> {
    const { identity, cluster } = this.deps
    // This node has already finished the rotation, but a recovery has made the cluster lose its end.
    if (!identity.rotation && fingerprint(identity.caPem) === to) return
    this.#change({ rotation: { oldCaPem: identity.caPem, ...identity.rotation, serverKeys } })
    await this.#useChanges()
    this.deps.recheckConnections()
    if (step === "pin" || fingerprint(identity.caPem) === to) return
    const { next: saved, ...rotation } = identity.rotation!
    let next = saved
    if (!next || fingerprint(next.caPem) !== to) {
      const { keyPem, csrPem } = await createKeyAndRequest(identity)
      next = { keyPem, ...(await cluster.renewCertificate({ nodeId: identity.nodeId, csrPem })) }
    }
    this.#change(
      step === "trust"
        ? { rotation: { ...rotation, next } }
        : { ...next, rotation, retiredKey: retiredKeyOf(identity) },
    )
    await this.#useChanges()
  }

  /**
   * Ends the rotation on this node if the node already uses `authority`, the authority in force. A store that has gone
   * back in time may still name the old authority.
   */
  async #finish(authority: string): Promise<void> {
    const { identity, log } = this.deps
    const { rotation, caPem } = identity
    if (rotation && fingerprint(caPem) === authority) {
      const replaced = rotation.oldCaPem === caPem ? [] : [rotation.oldCaPem]
      this.#change({ rotation: undefined, formerAuthorities: formerAuthoritiesWith(identity, replaced) })
      log.info("this node trusts one authority again", { authority })
    }
    await this.#useChanges()
  }

  #change(fields: Partial<Identity>): void {
    // Do not write `node.json` while the daemon stops, because the daemon may have removed the file.
    if (this.#job.isClosed) throw new Error("the daemon is stopping")
    this.#areCredentialsUnused =
      changeIdentity(this.deps.dataDir, this.deps.identity, fields) || this.#areCredentialsUnused
  }

  async #useChanges(): Promise<void> {
    await dataDisk.commit()
    if (this.#areCredentialsUnused) await this.deps.useCredentials()
    this.#areCredentialsUnused = false
  }

  #failed(error: OvlError): JobResult {
    const { clusterState, identity, log } = this.deps
    if (error.code !== this.#failure?.code) {
      const level = error.kind === "unavailable" || error.kind === "forbidden" ? "debug" : "warn"
      log[level]("cannot report or renew this node's key, will retry", { code: error.code, why: error.message })
    }
    this.#failure = error
    if (identity.rotation || clusterState.records("rotations").size > 0) return "again"
    this.#job.request(SLOW_RETRY_MS)
    return "done"
  }
}

/** Returns the `retiredKey` of a node that is about to replace its certificate. */
function retiredKeyOf({ role, recoveryEpoch, retiredKey, certPem, keyPem, caPem }: Identity): Identity["retiredKey"] {
  const isFirstAfterRecovery = role === "server" && recoveryEpoch > (retiredKey?.recoveryEpoch ?? 0)
  return isFirstAfterRecovery ? { certPem, keyPem, caPem, recoveryEpoch } : retiredKey
}
