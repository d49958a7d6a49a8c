/**
 * Remembers the attaches that other nodes had not confirmed when their wait ended, and makes the warnings for the
 * response. An attach waits only briefly, because container runtimes and a workload's command wait for it. A response
 * waits once more, so that a node that is merely slow causes no warning.
 */
import { keepOnly } from "../../base/collections.ts"
import { asOvlError } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { AgentContext } from "../components.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** How much longer a response waits for the nodes that lag. */
const SECOND_WAIT_MS = 3_000

export interface UnconfirmedAttachesOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  cluster: Pick<AgentContext["cluster"], "awaitProgrammed">
  tunnel: Pick<TunnelManager, "awaitHandshakes" | "awaitUnconfirmed"> | null
}

export interface Lag {
  /** The revision that created the endpoint, or null if all nodes have programmed it. */
  revision: number | null
  /** The names of the nodes without a confirmed tunnel. */
  withoutTunnel: readonly string[]
}

type Attached = Pick<EndpointRecord, "id" | "networkId" | "workload">

export class UnconfirmedAttaches {
  /** The lag of each endpoint, by its id. An entry ends when it is read, or after its endpoint is gone. */
  readonly #lags = new Map<string, Lag>()

  constructor(private readonly deps: UnconfirmedAttachesOptions) {}

  /** Records the outcome of the waits of an attach. */
  record(endpoints: readonly Attached[], lag: Lag): void {
    if (lag.revision === null && lag.withoutTunnel.length === 0) return
    keepOnly(this.#lags, this.deps.clusterState.endpoints)
    for (const { id } of endpoints) this.#lags.set(id, lag)
  }

  /** Waits for the tunnels of endpoints that a restart has kept, as their attach did, and records the outcome. */
  async recordKept(endpoints: readonly Attached[]): Promise<void> {
    const withoutTunnel = (await this.deps.tunnel?.awaitHandshakes(endpoints.map(({ networkId }) => networkId))) ?? []
    this.record(endpoints, { revision: null, withoutTunnel })
  }

  /**
   * Returns the warnings about one workload's new endpoints. Resolves at once if their attach was confirmed. Never
   * rejects.
   */
  async takeProblems(endpoints: readonly Attached[]): Promise<Problem[]> {
    const late = endpoints.filter(({ id }) => this.#lags.has(id))
    if (late.length === 0) return []
    const lags = late.map(({ id }) => this.#lags.get(id)!)
    for (const { id } of late) this.#lags.delete(id)
    const networkIds = late.map(({ networkId }) => networkId)
    const revisions = lags.flatMap(({ revision }) => revision ?? [])
    const withoutTunnel = lags.flatMap((lag) => lag.withoutTunnel)
    const findings = await Promise.all([
      revisions.length > 0 ? this.#findLagging(networkIds, Math.max(...revisions)) : null,
      this.#findWithoutTunnel(networkIds, withoutTunnel),
    ])
    return findings
      .filter((finding) => finding !== null)
      .map(({ why, hint }) => newProblem("nodes_lagging", { message: `${late[0]!.workload}: ${why}`, hint }))
  }

  async #findLagging(networkIds: string[], revision: number) {
    try {
      const { lagging } = await this.deps.cluster.awaitProgrammed({ networkIds, revision, timeoutMs: SECOND_WAIT_MS })
      if (lagging.length === 0) return null
      const hint = "workloads on these nodes may not reach it yet; see `ovl status` there"
      return { why: `nodes have not confirmed its endpoint: ${lagging.join(", ")}`, hint }
    } catch (error) {
      const why = `cannot check whether the other nodes have its endpoint: ${asOvlError(error).message}`
      return { why, hint: "see `ovl status`" }
    }
  }

  async #findWithoutTunnel(networkIds: string[], names: string[]) {
    const { tunnel, clusterState, nodeId } = this.deps
    const unconfirmed = (await tunnel?.awaitUnconfirmed(networkIds, names, SECOND_WAIT_MS)) ?? []
    if (unconfirmed.length === 0) return null
    const self = clusterState.nameOf("nodes", nodeId)
    const hint = `it may not reach workloads on these nodes; ovl keeps trying, and \`ovl status\` on ${self} shows the path`
    return { why: `no confirmed tunnel to nodes: ${unconfirmed.join(", ")}`, hint }
  }
}
