/**
 * This node's part in the replacement of the authority. It saves each step in `node.json` before it confirms it, and
 * goes by the leader's answer: the catalog may be behind, and only says when to ask.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { ROTATION_ID, type RotationRecord } from "../../model/authority.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { serversKnow } from "../../model/features.ts"
import type { Problem } from "../../model/node.ts"
import { createKeyAndRequest, fingerprint, keyHash } from "../../transport/tls/certificates.ts"
import type { AgentContext, Component } from "../components.ts"
import { changeIdentity, type Identity, formerAuthoritiesWith } from "../host/identity.ts"

const RETRY_MS = 500
/** After a failure outside a rotation, where nobody waits. */
const SLOW_RETRY_MS = 5_000

export interface RotationFollowerOptions extends Pick<AgentContext, "dataDir" | "catalog" | "clock" | "log"> {
  identity: Identity
  cluster: Pick<AgentContext["cluster"], "reportKey" | "renewCertificate">
  /** Called after a change of the certificate or the trusted authorities, until it has succeeded. */
  useCredentials(): Promise<void>
  /** Closes the connections whose keys are not the recorded ones. */
  recheckConnections(): void
}

export class RotationFollower implements Component {
  readonly #o: RotationFollowerOptions
  readonly #job: Job
  /** The recovery epoch in which the cluster has had this node's key; null while it may lack it. */
  #reportedEpoch: number | null = null
  /** The last round that this node has carried out. */
  #round: string | null = null
  #areCredentialsUnused = false
  #failure: OvlError | null = null

  constructor(options: RotationFollowerOptions) {
    this.#o = options
    this.#job = new Job(options.clock, RETRY_MS, () => this.#follow().catch((error) => this.#failed(asOvlError(error))))
  }

  start(): void {
    this.#job.request()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    // A restored cluster may be older than the report.
    if (snapshot || changes.some(({ type }) => type === "rotation")) this.#reportedEpoch = null
    const mayBeDue = snapshot || changes.some(({ type }) => type === "rotation" || type === "node")
    if (mayBeDue && this.#reportedEpoch !== this.#o.identity.recoveryEpoch) this.#job.request()
  }

  problems(): Problem[] {
    const rotation = this.#o.catalog.records("rotations").get(ROTATION_ID)
    const failure = this.#failure
    if (failure?.code === "node_key_differs")
      return [{ code: failure.code, message: failure.message, hint: failure.hint, level: "warning" }]
    if (!rotation && !this.#o.identity.rotation) return []
    const why = failure ? `; this node cannot continue: ${failure.message}` : ""
    return [
      {
        code: "rotation_unfinished",
        message: `the certificate authority is being replaced: no token or backup can be made${why}`,
        hint: "`ovl authority rotate` waits for the end, and names the nodes that hold it up",
        level: "warning",
      },
    ]
  }

  close(): void {
    this.#job.close()
  }

  async #follow(): Promise<JobResult> {
    const { identity, cluster, catalog } = this.#o
    if (catalog.nodes.size === 0 || !serversKnow(catalog.nodes.values(), "authority_rotation")) return "done"
    for (;;) {
      const { nodeId, certPem, recoveryEpoch } = identity
      const { authority, rotation } = await cluster.reportKey({ nodeId, key: keyHash(certPem), round: this.#round })
      this.#failure = null
      if (this.#job.isClosed) return "done"
      if (!rotation || rotation.from !== this.#oldAuthority()) await this.#finish(authority)
      if (!rotation) this.#reportedEpoch = recoveryEpoch
      // A server checks clients against its store, which must have this round. Its catalog then has it too.
      const isDue =
        rotation?.round !== this.#round && rotation?.round === catalog.records("rotations").get(ROTATION_ID)?.round
      if (!rotation || !isDue) return "done"
      await this.#carryOut(rotation)
      this.#round = rotation.round
    }
  }

  #oldAuthority(): string {
    const { rotation, caPem } = this.#o.identity
    return fingerprint(rotation?.oldCaPem ?? caPem)
  }

  /** Each step includes those before it, so that it can be repeated after a crash. */
  async #carryOut({ step, to, serverKeys }: RotationRecord): Promise<void> {
    const { identity, cluster } = this.#o
    // This node has seen the end, which a recovery has lost.
    if (!identity.rotation && fingerprint(identity.caPem) === to) return
    this.#change({ rotation: { oldCaPem: identity.caPem, ...identity.rotation, serverKeys } })
    await this.#useChanges()
    this.#o.recheckConnections()
    if (step === "pin" || fingerprint(identity.caPem) === to) return
    const { next: saved, ...rotation } = identity.rotation!
    let next = saved
    if (!next || fingerprint(next.caPem) !== to) {
      const { keyPem, csrPem } = await createKeyAndRequest(identity)
      next = { keyPem, ...(await cluster.renewCertificate({ nodeId: identity.nodeId, csrPem })) }
    }
    this.#change(step === "trust" ? { rotation: { ...rotation, next } } : { ...next, rotation })
    await this.#useChanges()
  }

  /** `authority` is the one in force. A store that has gone back in time may still have the old one. */
  async #finish(authority: string): Promise<void> {
    const { identity, log } = this.#o
    const { rotation, caPem } = identity
    if (rotation && fingerprint(caPem) === authority) {
      const replaced = rotation.oldCaPem === caPem ? [] : [rotation.oldCaPem]
      this.#change({ rotation: undefined, formerAuthorities: formerAuthoritiesWith(identity, replaced) })
      log.info("this node trusts one authority again", { authority })
    }
    await this.#useChanges()
  }

  #change(fields: Partial<Identity>): void {
    // A stopping daemon may have removed the file.
    if (this.#job.isClosed) throw new Error("the daemon is stopping")
    this.#areCredentialsUnused = changeIdentity(this.#o.dataDir, this.#o.identity, fields) || this.#areCredentialsUnused
  }

  async #useChanges(): Promise<void> {
    if (this.#areCredentialsUnused) await this.#o.useCredentials()
    this.#areCredentialsUnused = false
  }

  #failed(error: OvlError): JobResult {
    const { catalog, identity, log } = this.#o
    if (error.code !== this.#failure?.code) {
      const level = error.kind === "unavailable" || error.kind === "forbidden" ? "debug" : "warn"
      log[level]("cannot report or renew this node's key, will retry", { code: error.code, why: error.message })
    }
    this.#failure = error
    if (identity.rotation || catalog.records("rotations").size > 0) return "again"
    this.#job.request(SLOW_RETRY_MS)
    return "done"
  }
}
