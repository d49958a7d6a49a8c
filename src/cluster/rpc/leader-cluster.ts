/**
 * Implements `Cluster` on a server that may not be the leader. Calls that the leader decides are forwarded to the
 * leader; the stream of changes and a server's facts about itself come from this server. Calls of other nodes pass
 * through here too, after their rights were checked.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { FORWARD_READ_BACK_MS, JOIN_TIMEOUT_MS, LEADER_RETRY_MS, PEER_CALL_TIMEOUT_MS } from "../../base/limits.ts"
import { type LeaderLink, LeaderRoute } from "../../store/forwarding/leader-route.ts"
import type { Store } from "../../store/store.ts"
import type { Replication } from "../../store/replication.ts"
import type { Cluster } from "../cluster.ts"
import type { LocalCluster } from "../local-cluster.ts"
import { HeartbeatGroups } from "./heartbeat-groups.ts"
import { type Answer, type MethodName, METHODS, type Params } from "./methods.ts"
import { callServer } from "./remote-cluster.ts"
import { REPORTS_PER_CALL_MAX } from "../limits.ts"

export interface LeaderClusterOptions {
  /** The cluster that `openCluster` returns, on a store that forwards its writes to the leader. */
  local: LocalCluster
  store: Store
  replication: Replication
  leader: LeaderLink
  clock: Clock
}

/**
 * Wraps `local` so that calls go to the leader. The calls can fail with two more errors, both unavailable: `no_leader`
 * after LEADER_WAIT_MS without a leader, in which case nothing was done, and `outcome_unknown` if the leader was lost
 * during the call.
 */
export function leaderCluster(options: LeaderClusterOptions): LocalCluster {
  const { local, store, replication, leader, clock } = options
  const route = new LeaderRoute({ isLeader: local.isLeader, replication, leader, clock })
  const reports = new ReportForwarder(options)
  const forward = callForwarder(options, route)
  const heartbeats = new HeartbeatGroups(clock, {
    many: (announcements) => forward("announceNodes", { via: replication.status().self, announcements }),
    one: (announcement) => forward("announceNode", announcement),
  })
  const names = (Object.keys(METHODS) as MethodName[]).filter((name) => METHODS[name].decidedBy !== "any")
  const calls = Object.fromEntries(
    names.map((name) => [name, (params: never = null as never) => forward(name, params)]),
  )
  return {
    ...local,
    ...(calls as unknown as Cluster),
    reportProgrammed: (report) => reports.report(report),
    follow: local.follow,
    announceNode: (params) => (local.isBig() ? heartbeats.announce(params) : forward("announceNode", params)),
    // Without a leader, tokens are checked against this server's store. Otherwise no API read would work during that
    // time.
    checkToken: async (params) => {
      if (replication.status().leader === null) return local.checkToken(params)
      return forward("checkToken", params).catch((error) => {
        if (error instanceof OvlError && error.kind === "unavailable") return local.checkToken(params)
        throw error
      })
    },
    awaitProgrammed: (params) => awaitProgrammed(options, route, params),
    join: async (request) => {
      const answer = await route.run({
        action: "join",
        isRetrySafe: true,
        local: () => local.join(request),
        remote: (connection) => callServer(connection, "join", request, JOIN_TIMEOUT_MS),
      })
      // The barrier makes sure that this server knows the new node when the node connects.
      await store.barrier().catch(() => {})
      return answer
    },
    withoutForwarding: local,
    close: () => {
      route.close()
      reports.close()
      local.close()
    },
  }
}

/**
 * Returns a function that makes a call at the leader, then waits until this server's store has the answer's revision.
 */
function callForwarder({ local, store, replication }: LeaderClusterOptions, route: LeaderRoute) {
  const { self } = replication.status()
  // A server that was removed receives no further changes, and would wait in vain for the revision of its own removal.
  const isOwnRemoval = (name: MethodName, params: unknown) =>
    ["removeNode", "removeServer", "demoteNode"].includes(name) && (params as { id: string }).id === self
  return async <N extends MethodName>(name: N, params: Params<N>): Promise<Answer<N>> => {
    const answer = await route.run({
      action: "call the cluster",
      isRetrySafe: METHODS[name].repeatable ?? false,
      local: () => (local as unknown as Record<N, (params: Params<N>) => Promise<Answer<N>>>)[name](params),
      remote: (connection) => callServer(connection, name, params),
    })
    const revision = revisionOf(answer)
    if (revision > store.revision && !isOwnRemoval(name, params)) await store.reached(revision, FORWARD_READ_BACK_MS)
    return answer
  }
}

/** Runs `awaitProgrammed` at the leader. Each retry gets only the time that is left of `timeoutMs`. */
function awaitProgrammed(
  { local, replication, clock }: LeaderClusterOptions,
  route: LeaderRoute,
  { timeoutMs, asker, ...params }: Params<"awaitProgrammed">,
): Promise<Answer<"awaitProgrammed">> {
  const { self } = replication.status()
  const end = clock.monotonic() + timeoutMs
  const remaining = () => ({ ...params, asker: asker ?? self, timeoutMs: Math.max(0, end - clock.monotonic()) })
  return route.run({
    action: "wait for other nodes",
    isRetrySafe: true,
    local: () => route.awaitLeaderAnswer(self, local.awaitProgrammed(remaining())),
    remote: (connection) => {
      const request = remaining()
      return callServer(connection, "awaitProgrammed", request, request.timeoutMs + PEER_CALL_TIMEOUT_MS)
    },
  })
}

function revisionOf(answer: unknown): number {
  const revision = (answer as { revision?: unknown } | null | undefined)?.revision
  return typeof revision === "number" ? revision : 0
}

/**
 * Forwards the `reportProgrammed` calls that this server receives to the leader, which answers `awaitProgrammed`.
 * Several reports travel in one call. The last report of each node is kept until a leader has received it, and a new
 * leader receives all of them.
 */
class ReportForwarder {
  readonly #unsent = new Map<string, number>()
  readonly #unlisten: () => void
  #leader: string | null
  #sending = false
  readonly #timer: Timer

  constructor(private readonly options: LeaderClusterOptions) {
    this.#timer = new Timer(options.clock, () => this.#send())
    this.#leader = options.replication.status().leader
    this.#unlisten = options.replication.onChange(() => this.#leaderChanged())
  }

  report({ nodeId, revision }: Params<"reportProgrammed">): void {
    const { local } = this.options
    local.reportProgrammed({ nodeId, revision })
    if (local.isLeader()) return
    this.#unsent.set(nodeId, Math.max(revision, this.#unsent.get(nodeId) ?? 0))
    this.#schedule(0)
  }

  close(): void {
    this.#unlisten()
    this.#timer.close()
  }

  #leaderChanged(): void {
    const { leader, self } = this.options.replication.status()
    if (leader === null || leader === this.#leader) return
    this.#leader = leader
    this.#unsent.clear()
    // A call to the previous leader may still be open; its result no longer matters.
    this.#sending = false
    if (leader === self) return
    for (const [nodeId, revision] of this.options.local.programmedRevisions()) this.#unsent.set(nodeId, revision)
    this.#schedule(0)
  }

  #schedule(afterMs: number): void {
    if (!this.#sending && this.#unsent.size > 0) this.#timer.setUnlessPending(afterMs)
  }

  async #send(): Promise<void> {
    this.#sending = true
    const leader = this.#leader
    const reports = [...this.#unsent].slice(0, REPORTS_PER_CALL_MAX)
    const connected = this.options.leader.connection()
    // Whatever the error is, the reports are sent again.
    const isSent = await connected
      .then((connection) => callServer(connection, "reportsProgrammed", { reports }))
      .then(
        () => true,
        () => false,
      )
    if (leader !== this.#leader) return
    if (isSent)
      for (const [nodeId, revision] of reports) if (this.#unsent.get(nodeId) === revision) this.#unsent.delete(nodeId)
    this.#sending = false
    this.#schedule(isSent ? 0 : LEADER_RETRY_MS)
  }
}
