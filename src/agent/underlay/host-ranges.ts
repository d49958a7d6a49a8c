/** Reports the addresses that this host uses to the cluster, which avoids them when it chooses a subnet. */
import { aligned, Timer, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { ADMINISTRATORS } from "../../base/shares.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { type AddressRange, rangeOf } from "../../model/addresses/address-ranges.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { rangesOfHost, ROUTE_PREFIX_MIN } from "../../model/addresses/subnet-choice.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { type AgentContext, touches } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"

/** The host is read this long after a change. */
const CHANGE_DELAY_MS = 1_000
/** Configuration files change without notice, so they are also read at this interval. */
const INTERVAL_MS = 60_000
/** More routes, as of a full BGP table, are not read again for REUSE_FACTOR times as long as the reading took. */
const MANY_ROUTES = 20_000
const REUSE_FACTOR = 33
/** In a cluster of up to this many nodes, `refresh` asks all of them, and waits ASK_TIMEOUT_MS for the others. */
const ASKED_NODES_MAX = 32
const ASK_TIMEOUT_MS = 500
const REFRESH_MAX_MS = 2_000

export interface HostRangesOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  cluster: Pick<Cluster, "reportRanges">
  kernel: Pick<Kernel, "routedPrefixes">
  requests: Pick<NodeRequests, "call" | "handle">
  /** Returns the subnets that are set aside on this host and may have no route yet. */
  reservedSubnets: () => Promise<string[]>
}

export class HostRanges {
  readonly #job = new Job(() => this.#report())
  readonly #periodic: Timer
  readonly #soon: Timer
  #routed: AddressRange[] = []
  #mayRoutesDiffer = true
  #reusedUntil = 0
  #reported: AddressRange[] | null = null

  constructor(private readonly deps: HostRangesOptions) {
    this.#periodic = new Timer(deps.clock, this.#job.run)
    this.#soon = new Timer(deps.clock, this.#job.run)
    deps.requests.handle("reportRanges", async () => {
      // The notification of a route that was added a moment ago may not have been read yet.
      this.#mayRoutesDiffer = true
      await this.#job.run()
      return null
    })
  }

  start(): void {
    this.#periodic.repeat(INTERVAL_MS)
    this.mayHaveChanged()
  }

  close(): void {
    this.#periodic.close()
    this.#soon.close()
  }

  /** A snapshot may come from a restored cluster with an old report. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (snapshot) this.#reported = null
    if (this.#reported === null && (snapshot || touches(changes, "node"))) this.mayHaveChanged()
  }

  mayHaveChanged(): void {
    const { clock } = this.deps
    this.#mayRoutesDiffer = true
    const reuseMs = Math.max(0, this.#reusedUntil - clock.monotonic())
    this.#soon.setUnlessPending(aligned(clock, reuseMs + CHANGE_DELAY_MS))
  }

  async read(): Promise<AddressRange[]> {
    const { kernel, clock, reservedSubnets } = this.deps
    const reserved = await reservedSubnets()
    const start = clock.monotonic()
    if (this.#mayRoutesDiffer && start >= this.#reusedUntil) {
      const isNarrow = (dst: string) => Number(dst.split("/")[1]) >= ROUTE_PREFIX_MIN[familyOf(dst)]
      const routed = kernel.routedPrefixes()
      this.#routed = rangesOfHost(routed.filter(isNarrow).map(rangeOf))
      this.#mayRoutesDiffer = false
      if (routed.length > MANY_ROUTES) this.#reusedUntil = start + REUSE_FACTOR * (clock.monotonic() - start)
    }
    return rangesOfHost([...this.#routed, ...reserved.map(rangeOf)])
  }

  /**
   * Has this node, and in a small cluster every node, report now. Nodes that may not run `tenant` are not asked. The
   * request counts towards the limits of `share`. Call before a subnet is chosen. Never rejects.
   */
  async refresh({ tenant, share = ADMINISTRATORS }: { tenant?: string; share?: string } = {}): Promise<void> {
    const { nodeId, clusterState, requests, clock } = this.deps
    const { nodes } = clusterState
    const candidates = nodes.size <= ASKED_NODES_MAX ? [...nodes.keys()] : [nodeId]
    const nodeIds = candidates.filter((id) => tenant === undefined || mayServe(nodes.get(id) ?? {}, tenant))
    const answers = requests.call(nodeIds, "reportRanges", null, { timeoutMs: ASK_TIMEOUT_MS, share })
    await waitAtMost(clock, REFRESH_MAX_MS, answers)
  }

  async #report(): Promise<void> {
    const { nodeId: id, clusterState, cluster, log } = this.deps
    if (!clusterState.nodes.has(id)) return
    try {
      const ranges = await this.read()
      if (Bun.deepEquals(ranges, this.#reported)) return
      this.#reported = ranges
      await cluster.reportRanges({ id, ranges })
    } catch (error) {
      this.#reported = null
      log.debug("cannot report the host's subnets, will retry", { why: messageOf(error) })
    }
  }
}
