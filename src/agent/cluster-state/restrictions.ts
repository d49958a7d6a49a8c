/**
 * Finds the changes of the cluster state that may take access away on this node. The node saves them before it
 * acknowledges them, so that a boot without a server does not give that access back.
 */
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import { lifecycleOf } from "../../model/endpoints/endpoint-kind.ts"
import { closesWorkload } from "../../overlay/edge-workloads.ts"
import { type AgentContext, hasRemovalOf } from "../components.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

export class Restrictions {
  /**
   * The last change of each record whose next change may restrict access, by `kind/id`. A change does not carry the
   * record's former value.
   */
  readonly #watched = new Map<string, Change>()

  constructor(private readonly deps: Pick<AgentContext, "clusterState" | "nodeId">) {}

  /** Returns true if the batch may restrict access. Call it with every batch, after the cluster state has it. */
  follow({ snapshot, changes }: ChangeBatch): boolean {
    const { clusterState, nodeId } = this.deps
    if (snapshot) this.#watched.clear()
    // A snapshot does not say what was removed.
    let restricts = snapshot
    for (const change of changes) {
      // Most changes are endpoints of other nodes.
      if (change.type === "endpoint" && change.value && change.value.nodeId !== nodeId) continue
      const key = `${change.type}/${change.id}`
      const former = this.#watched.get(key)
      if (alwaysRestricts(change) || (former && !changesOnlyLabels(former, change))) restricts = true
      if (isWatched(change)) this.#watched.set(key, change)
      else this.#watched.delete(key)
    }
    return restricts || this.#removesRule(changes) || closesWorkload(changes, clusterState, nodeId)
  }

  /** A rule allows something only on a network that is closed, or whose egress is. */
  #removesRule(changes: readonly Change[]): boolean {
    if (!hasRemovalOf(changes, "rule")) return false
    return this.deps.clusterState.networks.values().some((each) => enforcesRules(each) || each.closedEgress)
  }
}

/**
 * A new route takes packets off the default route, a removed route or node ends a way into the network, and a takeover
 * shuts out the endpoint's former owner.
 */
function alwaysRestricts({ type, value }: Change): boolean {
  return type === "route" || (type === "node" && value === null) || (type === "takeover" && value !== null)
}

/** True if two versions of a network differ only in their labels. A network's labels do not affect access. */
function changesOnlyLabels(former: Change, next: Change): boolean {
  if (former.type !== "network" || next.type !== "network" || next.value === null) return false
  const ignored = { labels: null, updated: null }
  return Bun.deepEquals({ ...former.value, ...ignored }, { ...next.value, ...ignored })
}

/** True for networks, services with published ports, and endpoints that the daemon recreates at a boot. */
function isWatched({ type, value }: Change): boolean {
  if (value === null) return false
  if (type === "service") return value.publish.length > 0
  if (type === "endpoint") return lifecycleOf(value).onLoss === "recreate"
  return type === "network"
}
