/**
 * Measures the underlay's MTU, which is the smallest MTU on the paths to all nodes, by the host's routes and devices.
 * Changes are reported to the cluster, whose networks use the smallest MTU of all nodes.
 */
import { aligned, Timer } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { asOvlError } from "../../base/errors.ts"
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { isNeverPlain } from "../../model/tunnel/paths.ts"
import type { PathMtu } from "../../model/kernel/observed.ts"
import { underlayMtu } from "../../overlay/egress-ipv4.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { AgentContext } from "../components.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const MTU_CHECK_INTERVAL_MS = 2_000
/** The most paths in one check. If there are more nodes, they take turns. */
const PATHS_PER_CHECK_MAX = 256

export interface MtuMonitorOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  kernel: Pick<Kernel, "hostFacts" | "pathMtu">
  cluster: Pick<Cluster, "updateNode">
}

export class MtuMonitor {
  /** The last known MTU of the path to each node, by node id. */
  readonly #paths = new Map<string, PathMtu>()
  /** The index of the node whose path is checked next. */
  #next = 0
  /** The MTU of the device that has `address`, cached until the host's devices or addresses change. */
  #own: { address: string; mtu: number | null } | null = null
  #reporting = false
  readonly #timer: Timer

  constructor(private readonly deps: MtuMonitorOptions) {
    this.#timer = new Timer(deps.clock, () => this.#turn())
  }

  /** Checks the MTU now, and from then on at intervals. */
  clusterStateSynced(): void {
    this.#turn()
  }

  /** Drops the cached MTU of this node's own device. Call when the host's devices or addresses may have changed. */
  hostChanged(): void {
    this.#own = null
  }

  close(): void {
    this.#timer.close()
  }

  /** Returns a problem for each path on which a router has refused packets of the size that this host sends. */
  problems(): Problem[] {
    const { clusterState } = this.deps
    return [...this.#paths].flatMap(([id, { mtu, refused }]): Problem[] => {
      const node = clusterState.nodes.get(id)
      if (refused === null || refused >= mtu || node?.state !== "member") return []
      return [
        newProblem("path_too_narrow", {
          message: `the path to node ${node.name} (${node.address}) has an MTU of ${refused}, this host uses ${mtu}`,
          hint: `set it on the route (ip route replace ${node.address} ... mtu ${refused}) or lower the device's MTU`,
        }),
      ]
    })
  }

  #turn(): void {
    try {
      this.#check()
    } catch (error) {
      this.deps.log.warn("cannot check the underlay's MTU", { why: asOvlError(error).message })
    }
    this.#timer.set(aligned(this.deps.clock, MTU_CHECK_INTERVAL_MS))
  }

  #check(): void {
    const { clusterState, nodeId } = this.deps
    const self = clusterState.nodes.get(nodeId)
    if (self?.state !== "member") return
    const family = familyOf(self.address)
    const others = [...clusterState.nodes.values()].filter(
      (node) =>
        node.id !== nodeId && node.state === "member" && !isNeverPlain(node) && familyOf(node.address) === family,
    )
    this.#checkPaths(self, others)
    const mtu = this.#smallestMtu(self, others.length)
    if (mtu !== null && mtu !== self.underlayMtu) this.#report(mtu)
  }

  #checkPaths(self: NodeRecord, others: readonly NodeRecord[]): void {
    const otherIds = new Set(others.map(({ id }) => id))
    keepOnly(this.#paths, otherIds)
    const count = Math.min(others.length, PATHS_PER_CHECK_MAX)
    for (let checked = 0; checked < count; checked++) {
      const node = others[this.#next++ % others.length]!
      const path = this.deps.kernel.pathMtu(self.address, node.address)
      // Without a route, keep the last known MTU.
      if (path !== null) this.#paths.set(node.id, path)
    }
  }

  /**
   * Returns the smallest MTU of all paths, or null if it is unknown. A single node uses the MTU of its VTEP's device.
   */
  #smallestMtu(self: NodeRecord, others: number): number | null {
    const mtus = [...this.#paths.values()].map(({ mtu }) => mtu)
    if (mtus.length > 0) return Math.min(...mtus, MTU_MAX_BYTES)
    if (others > 0) return null
    const { address } = self
    if (this.#own?.address !== address) this.#own = { address, mtu: underlayMtu(this.deps.kernel.hostFacts(), address) }
    return this.#own.mtu === null ? null : Math.min(this.#own.mtu, MTU_MAX_BYTES)
  }

  /** Reports the MTU to the cluster, one report at a time. The next check repeats a failed report. */
  #report(mtu: number): void {
    if (this.#reporting) return
    this.#reporting = true
    const { cluster, nodeId, log } = this.deps
    cluster
      .updateNode({ id: nodeId, facts: { underlayMtu: mtu } })
      .then(() => log.info("the underlay's MTU has changed", { mtu }))
      .catch((error) => log.debug("cannot report the underlay's MTU, will retry", { why: asOvlError(error).message }))
      .finally(() => {
        this.#reporting = false
      })
  }
}
