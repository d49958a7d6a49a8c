/**
 * Reports to the cluster which changes it has lost after its store has gone back to an older state. The report is kept
 * on disk until a server has it. A network that this node has seen closed is closed again first, with its rules,
 * because no operator has decided to open it. A network gets its `--secure` back in the same way, and a service its
 * `--publish-from`.
 */
import * as z from "zod"
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { ClusterState, type Change, type ChangeBatch } from "../../model/cluster-state.ts"
import { isNonce } from "../../model/store/log-position.ts"
import {
  DIFFERENCES_MAX,
  differencesOf,
  differencesSchema,
  type Histories,
  lostChangesProblem,
  openingsOf,
  reopenedNetworks,
  widenedServices,
} from "../../model/store/lost-changes.ts"
import { qualifiedName } from "../../model/name-rule.ts"
import { ruleRecordSchema } from "../../model/rules/rule.ts"
import type { AgentContext, Component } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { Problem } from "../../model/problem.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

export const LOSS_RETRY_MS = 1_000

const lossSchema = z.object({
  clusterId: z.string(),
  time: z.string(),
  isEtcd: z.boolean(),
  isAfterRecovery: z.boolean().optional(),
  isAfterRestore: z.boolean().optional(),
  differences: differencesSchema,
  /** The closed networks that the cluster has lost, and those that it now has as open or unencrypted, until they are repaired. */
  closed: z.array(
    z.object({
      id: z.string(),
      name: z.string(),
      rules: z.array(ruleRecordSchema),
      /** True if the cluster has the network without its encryption. */
      isSecure: z.boolean().optional(),
      /** The update that closes the network, its egress, or both. */
      settings: z
        .object({ closed: z.literal(true), closedTo: z.array(z.string()), closedEgress: z.literal(true) })
        .partial()
        .default({ closed: true }),
    }),
  ),
  /** The services that the cluster now has with more sources, and that are not limited again yet. */
  limited: z.array(z.object({ id: z.string(), name: z.string(), publishFrom: z.array(z.string()) })).default([]),
})
type Loss = z.infer<typeof lossSchema>

export interface LossReporterOptions extends Pick<AgentContext, "nodeId" | "clusterId" | "clock" | "log"> {
  nodeName: string
  cluster: Pick<Cluster, "reportLoss" | "addRule" | "updateNetwork" | "updateService">
  stateFiles: StateFiles
  /** True while this node is about to bring the network back, for one of its endpoints. */
  isRestoring: (networkId: string) => boolean
  /** Replaces this node's cluster state by a new snapshot from the cluster. */
  reload: () => void
}

export class LossReporter implements Component {
  readonly #file: StateFile<Loss>
  readonly #reporting: Job
  #loss: Loss | null

  constructor(private readonly deps: LossReporterOptions) {
    this.#file = deps.stateFiles.open(STATE_FILES.lostChanges, lossSchema, { content: () => this.#loss })
    this.#reporting = new Job(() => this.#report(), { retry: { clock: deps.clock, ms: LOSS_RETRY_MS } })
    const saved = this.#file.load()
    this.#loss = saved?.clusterId === deps.clusterId ? saved : null
  }

  /**
   * Records the changes that the cluster has lost. `seen` is this node's cluster state, last changed at `seenAtMs`, and
   * `snapshot` comes from a rolled-back history. Returns the snapshot to apply, in which closed networks stay closed.
   * After a recovery only the access that it opens is reported: other records also differ because the recovery removes
   * servers, or because this node was behind.
   */
  begin(seen: ClusterState, seenAtMs: number, snapshot: ChangeBatch, isAfterRecovery = false): ChangeBatch {
    const { clusterId, clock, log } = this.deps
    const histories = historiesOf(seen, seenAtMs, snapshot)
    const { present } = histories
    const reopened = new Set(reopenedNetworks(histories).map(({ id }) => id))
    const limited = widenedServices(histories).map(({ id, name, publishFrom = [] }) => ({ id, name, publishFrom }))
    const differences = isAfterRecovery ? openingsOf(histories) : differencesOf(histories)
    if (isAfterRecovery && reopened.size + limited.length + differences.length === 0) return snapshot
    const lostRules = [...seen.records("rules").values()].filter(({ id }) => !present.records("rules").has(id))
    // The nodes of containers define the rules of their labels again. A copy from here would outlast the containers.
    const byHand = lostRules.filter(({ fromLabels }) => !fromLabels)
    const rulesOn = Map.groupBy(byHand, ({ networkId }) => networkId)
    const closed = [...seen.networks.values()]
      .filter(
        (each) =>
          reopened.has(each.id) || ((enforcesRules(each) || each.closedEgress) && !present.networks.has(each.id)),
      )
      .map((network) => ({
        id: network.id,
        name: qualifiedName(network),
        rules: rulesOn.get(network.id) ?? [],
        isSecure: network.secure && present.networks.get(network.id)?.secure === false,
        settings: { closed: network.closed, closedTo: network.closedTo, closedEgress: network.closedEgress },
      }))
    const time = new Date(clock.now()).toISOString()
    // A snapshot without a log position comes from an embedded store that has no revision nonce yet, not from etcd.
    const isEtcd = snapshot.position !== undefined && !isNonce(snapshot.position)
    log.warn("the cluster has lost changes that this node has seen", { differences: differences.join(", ") })
    this.#record({ clusterId, time, isEtcd, isAfterRecovery, differences, closed, limited })
    const rules = lostRules.filter(({ networkId }) => reopened.has(networkId))
    const sources = new Map(limited.map(({ id, publishFrom }) => [id, publishFrom]))
    const changes = snapshot.changes.map((change): Change => {
      if (change.type === "service" && change.value && sources.has(change.id))
        return { ...change, value: { ...change.value, publishFrom: sources.get(change.id) } }
      const isReopened = change.type === "network" && change.value !== null && reopened.has(change.id)
      return isReopened ? { ...change, value: seen.networks.get(change.id)! } : change
    })
    return {
      ...snapshot,
      changes: [...changes, ...rules.map((value): Change => ({ type: "rule", id: value.id, value }))],
    }
  }

  /** Reports the access that a restore opens. The restored server cannot name it from the backup. */
  warnOfOpened(seen: ClusterState, seenAtMs: number, snapshot: ChangeBatch): void {
    const { clusterId, clock, log } = this.deps
    const differences = openingsOf(historiesOf(seen, seenAtMs, snapshot))
    if (differences.length === 0) return
    log.warn("the restore has opened access", {
      differences: differences.join("; "),
      hint: "repair the rules first, then run `ovl network update NET` with each lost setting",
    })
    const time = new Date(clock.now()).toISOString()
    const cause = { isEtcd: false, isAfterRecovery: true, isAfterRestore: true }
    this.#record({ clusterId, time, ...cause, differences, closed: [], limited: [] })
  }

  #record(loss: Loss): void {
    this.#loss = loss
    this.#file.changed()
    this.#reporting.request()
  }

  /** Discards the recorded loss. Call after a restore, where the operator has chosen the older state. */
  forget(): void {
    if (this.#loss === null) return
    this.#loss = null
    this.#file.changed()
  }

  clusterStateSynced(): void {
    if (this.#loss) this.#reporting.request()
  }

  /** Warns of the loss until it is reported. From then on, the warning comes from the cluster. */
  problems(): Problem[] {
    if (this.#loss === null) return []
    const { time, isEtcd, isAfterRecovery, isAfterRestore, differences } = this.#loss
    const report = { node: this.deps.nodeName, isLimited: false, isAfterRecovery, isAfterRestore, differences }
    return [lostChangesProblem({ time, reports: [report] }, isEtcd)]
  }

  close(): void {
    this.#reporting.close()
  }

  async #report(): Promise<JobResult> {
    const { nodeId, cluster, log } = this.deps
    const loss = this.#loss
    if (loss === null) return "done"
    const { isAfterRecovery, isAfterRestore } = loss
    const report = () => cluster.reportLoss({ nodeId, differences: loss.differences, isAfterRecovery, isAfterRestore })
    try {
      // The first report makes the leader's allocation of addresses skip ahead, which must not wait. The second report
      // adds the outcome of closing the networks.
      await report()
      if (!(await this.#closeAgain(loss))) return "again"
      await report()
    } catch (thrown) {
      log.debug("lost changes not reported yet, will retry", { why: asOvlError(thrown).message })
      return "again"
    }
    if (this.#loss === loss) this.forget()
    return "done"
  }

  /**
   * Closes the reopened ports and networks again. Resolves to false while a network is still to be restored. Rejects if no server
   * answers.
   */
  async #closeAgain(loss: Loss): Promise<boolean> {
    const hasLimited = loss.limited.length > 0
    await this.#limitServices(loss)
    const due = loss.closed.filter(({ id }) => !this.deps.isRestoring(id))
    for (const network of due) {
      const outcomes = [await this.#secureNetwork(network), await this.#closeNetwork(network)]
      loss.differences = [...outcomes.filter((each) => each !== null), ...loss.differences].slice(0, DIFFERENCES_MAX)
      loss.closed = loss.closed.filter((each) => each !== network)
      this.#file.changed()
    }
    // Reload the cluster state: it still has the closed networks and rules that `begin` put into the snapshot, even if
    // the cluster has refused them.
    if ((hasLimited || due.length > 0) && !this.#reporting.isClosed) this.deps.reload()
    return loss.closed.length === 0
  }

  async #limitServices(loss: Loss): Promise<void> {
    for (const { id, name, publishFrom } of loss.limited) {
      const refusal = await refusalOf(this.deps.cluster.updateService({ id, publishFrom }))
      const outcome = refusal ? `could not get its --publish-from back (${refusal})` : "has its --publish-from again"
      loss.differences = [`service ${name} ${outcome}`, ...loss.differences].slice(0, DIFFERENCES_MAX)
      loss.limited = loss.limited.filter((each) => each.id !== id)
      this.#file.changed()
    }
  }

  /** Makes one network secure again. Returns the outcome for the operator; null if the network has not lost that. */
  async #secureNetwork({ id, name, isSecure }: Loss["closed"][number]): Promise<string | null> {
    if (!isSecure) return null
    const refusal = await refusalOf(this.deps.cluster.updateNetwork({ id, secure: true }))
    return `network ${name} ${refusal ? `is unencrypted and could not be made secure again (${refusal})` : "is secure again"}`
  }

  /** Closes one network again, with its rules. Returns the outcome for the operator; null if it was open or stays lost. */
  async #closeNetwork({ id, name, rules, settings }: Loss["closed"][number]): Promise<string | null> {
    const { cluster } = this.deps
    if (!enforcesRules(settings) && !settings.closedEgress) return null
    let ruleRefusal: string | null = null
    // The rules come first, so that no allowed connection is cut.
    for (const { from, to, ports } of rules)
      ruleRefusal = (await refusalOf(cluster.addRule({ networkId: id, from, to, ports }))) ?? ruleRefusal
    const refusal = await refusalOf(cluster.updateNetwork({ id, ...settings }))
    if (refusal === "network_not_found") return null
    const what = enforcesRules(settings) ? `network ${name}` : `the egress of network ${name}`
    if (refusal) return `${what} is open and could not be closed again (${refusal})`
    return `${what} is closed again ${ruleRefusal ? `without some rules (${ruleRefusal})` : "with its rules"}`
  }
}

function historiesOf(seen: ClusterState, seenAtMs: number, snapshot: ChangeBatch): Histories {
  const present = new ClusterState()
  present.apply(snapshot)
  return { seen, seenAt: new Date(seenAtMs).toISOString(), present }
}

/** Resolves to the code with which the cluster has refused the call, or to null. Rejects if no server answers. */
function refusalOf(call: Promise<unknown>): Promise<string | null> {
  return call.then(
    () => null,
    (thrown) => (asOvlError(thrown).kind === "unavailable" ? Promise.reject(thrown) : asOvlError(thrown).code),
  )
}
