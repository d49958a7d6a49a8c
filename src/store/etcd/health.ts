/** Runs the background work on etcd, and collects its problems for `ovl status`. */
import type { EtcdContext } from "./context.ts"
import { warning } from "./errors.ts"
import { type EtcdConsensus, POLL_MS } from "./etcd-consensus.ts"
import { SLOW_REQUEST_MS } from "./gateway.ts"
import { LogUpkeep } from "./log-upkeep.ts"
import { SpaceMonitor } from "./space-monitor.ts"
import { type Problem, problemFromError } from "../../model/problem.ts"

/** How long `ovl status` reports that a missing or changed key of ovl in etcd was rewritten. */
const REPAIR_SHOWN_MS = 600_000

export class Health {
  readonly upkeep: LogUpkeep
  readonly space: SpaceMonitor
  #repair: { damage: string; at: number } | null = null

  constructor(
    private readonly context: EtcdContext,
    private readonly consensus: EtcdConsensus,
    compactAfterMs: number | undefined,
  ) {
    const { reader, writer, copy, election } = consensus
    this.upkeep = new LogUpkeep(context, reader, copy)
    this.space = new SpaceMonitor(context, compactAfterMs)
    consensus.repeat(POLL_MS, () => this.upkeep.step(election.isLeader ? copy.position.lease : null))
    consensus.repeat(context.leaseMs, async () => {
      if (reader.fault) return
      await writer.probe()
      await this.space.check(election.isLeader)
    })
  }

  repaired(damage: string): void {
    this.context.log.warn("repaired a key in etcd", { damage })
    this.#repair = { damage, at: this.context.clock.monotonic() }
  }

  /** Returns etcd's problems. A store that has stopped has none here: the replication status reports it. */
  problems(): Problem[] {
    const { copy, fault, reader, writer } = this.consensus
    const { gateway, clock } = this.context
    if (copy.failure) return []
    const error = fault ?? writer.refusal ?? this.upkeep.refusal
    const problems = error ? [problemFromError(error, "error")] : []
    if (reader.fault) return problems
    if (reader.isLoadingSnapshot)
      problems.push(warning("etcd_behind", "this server loads a snapshot from etcd", "wait until it has caught up"))
    if (gateway.isSlow)
      problems.push(
        warning("etcd_slow", `requests to etcd take ${SLOW_REQUEST_MS} ms or more`, "check its disk and network"),
      )
    if (this.#repair && clock.monotonic() - this.#repair.at < REPAIR_SHOWN_MS) {
      const hint = "nothing was lost; only ovl may write below its prefix"
      problems.push(warning("etcd_repaired", `${this.#repair.damage}; this server has repaired it`, hint))
    }
    return [...problems, ...this.space.problems]
  }
}
