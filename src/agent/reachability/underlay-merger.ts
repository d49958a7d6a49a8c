/**
 * Keeps the merger on another program's tunnel that is the underlay. Such a program loses a whole batch of packets on a
 * path that needs fragments, and ovl cannot read its paths. So packets are merged only for nodes that a batch has reached.
 */
import { keepOnly } from "../../base/collections.ts"
import { messageOf } from "../../base/errors.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { MERGER_HINT } from "../../model/tunnel/wireguard.ts"
import type { AgentContext } from "../components.ts"
import type { PathMonitor } from "./path-monitor.ts"
import type { Prober } from "./prober.ts"

export interface UnderlayMergerOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  kernel: { tunnel: Pick<AgentContext["kernel"]["tunnel"], "mergeOnUnderlay"> }
  prober: Pick<Prober, "passesBatch">
  shared: PathMonitor["shared"]
}

export class UnderlayMerger {
  problems: Problem[] = []
  /** The address at which the last batch has reached each probed node, or null, by node id. */
  readonly #reached = new Map<string, string | null>()
  #written = ""
  #isServed = false
  #isClosed = false

  constructor(private readonly deps: UnderlayMergerOptions) {}

  close(): void {
    this.#isClosed = true
  }

  /** Writes the merger after a change, a failure or with `recheck`, and probes the paths to new nodes. Never throws. */
  update(recheck = false): void {
    if (this.#isClosed) return
    const { clusterState, nodeId, kernel } = this.deps
    const local = clusterState.nodes.get(nodeId)?.address ?? null
    const wide = [...this.#reached.values()].filter((address) => address !== null)
    const wanted = `${local} ${wide}`
    try {
      if (recheck || wanted !== this.#written) this.#isServed = kernel.tunnel.mergeOnUnderlay(local, wide)
      this.#written = wanted
      this.problems = []
    } catch (error) {
      this.#written = ""
      const message = `the tunnel at ${local} gets TCP's packets one by one: ${messageOf(error)}`
      this.problems = [newProblem("tunnel_slow", { message, hint: MERGER_HINT })]
    }
    if (!this.#isServed) return
    const shared = this.deps.shared()
    keepOnly(this.#reached, shared)
    for (const id of shared.keys()) if (!this.#reached.has(id)) void this.check(id)
  }

  /** Probes the path to a node with a batch. Never rejects. */
  async check(id: string): Promise<void> {
    const node = this.deps.clusterState.nodes.get(id)
    const full = this.deps.shared().get(id)?.plain?.full
    if (!this.#isServed || !node || !full) return
    const before = this.#reached.getOrInsert(id, null)
    const address = (await this.deps.prober.passesBatch(node, full)) ? node.address : null
    this.#reached.set(id, address)
    if (address !== before) this.update()
  }
}
