/**
 * Tracks requests between nodes at the leader. A round is one request to a set of nodes: each node fetches the request,
 * carries it out and reports. A round is over within seconds.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { PING_REQUESTS_PER_NODE_MAX } from "../../base/limits.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"

interface RoundLimits {
  /**
   * The limits on concurrent requests from one node to a set of nodes, which the leader tracks. `roundsMax` is for the
   * whole cluster, but is no hard total: `Shares` admits up to 75% more, so that no tenant locks the others out.
   * `perRequesterMax` is for one tenant, or the administrators, on one requesting node.
   */
  roundsMax: number
  perRequesterMax: number
  /**
   * The limit on one tenant's requests in the leader's response to a node that fetches its pending requests, which
   * bounds the size of the response. It equals the number of requests of one name that a node runs at a time.
   */
  perResponseMax: number
  busy: () => OvlError
}

const hint = "try again in a few seconds"

export const PROBE_ROUNDS: RoundLimits = {
  roundsMax: 1_024,
  perRequesterMax: 1,
  perResponseMax: 1_024,
  busy: () => new OvlError("probe_busy", "another check of the paths between nodes is running", { hint }),
}

export const PING_ROUNDS: RoundLimits = {
  roundsMax: 128,
  perRequesterMax: 32,
  perResponseMax: PING_REQUESTS_PER_NODE_MAX,
  busy: () => new OvlError("ping_busy", "ping: too many are running in this cluster", { hint }),
}

export const QUERY_ROUNDS: RoundLimits = {
  roundsMax: 256,
  perRequesterMax: 32,
  perResponseMax: 32,
  busy: () =>
    new OvlError("trace_busy", "too many queries of other nodes are running, by traces or the web page", { hint }),
}

export interface RoundHeader {
  asker: string
  round: string
  share?: string | undefined
}

interface Round<Request, Report> {
  requester: string
  share: string
  /** The requests that have not been answered yet, by node id. */
  pending: Map<string, Request>
  reports: Report[]
  finish: () => void
}

/**
 * Tracks at the leader the running probes, pings or queries. Each is a round: one request to a set of nodes, which ends
 * when all of them have reported or its time is up.
 */
export class Rounds<Request, Report extends { nodeId: string; round: string }> {
  readonly #rounds = new Map<string, Round<Request, Report>>()
  readonly #shares: Shares

  constructor(
    private readonly clock: Clock,
    private readonly limits: RoundLimits,
  ) {
    this.#shares = new Shares(limits.roundsMax)
  }

  /**
   * Offers each node in `requests` its request to fetch. Resolves with the nodes' reports when all have reported, or
   * after `timeoutMs`. Throws if too many requests are running.
   */
  start(
    { asker: requester, round, share = ADMINISTRATORS }: RoundHeader,
    requests: ReadonlyMap<string, Request>,
    timeoutMs: number,
  ): Promise<Report[]> {
    if (this.#rounds.has(round) || this.#isFull(requester, share)) throw this.limits.busy()
    if (requests.size === 0) return Promise.resolve([])
    return new Promise((resolve) => {
      const reports: Report[] = []
      const cancel = this.clock.after(timeoutMs, () => finish())
      const release = this.#shares.take(share)
      const finish = () => {
        cancel()
        release()
        this.#rounds.delete(round)
        resolve(reports)
      }
      this.#rounds.set(round, { requester, share, pending: new Map(requests), reports, finish })
    })
  }

  #isFull(requester: string, share: string): boolean {
    const own = [...this.#rounds.values()].filter((round) => round.requester === requester && round.share === share)
    return !this.#shares.admits(share) || own.length >= this.limits.perRequesterMax
  }

  pendingFor(nodeId: string): Request[] {
    if (this.#rounds.size === 0) return []
    const open = this.#rounds.values().filter(({ pending }) => pending.has(nodeId))
    return [...Map.groupBy(open, ({ share }) => share).values()].flatMap((rounds) =>
      rounds.slice(0, this.limits.perResponseMax).map(({ pending }) => pending.get(nodeId)!),
    )
  }

  /** Records a node's answer to a request from another node. An answer that comes late or twice is ignored. */
  report(report: Report, requester?: string): void {
    const round = this.#rounds.get(report.round)
    if (!round || (requester ?? round.requester) !== round.requester || !round.pending.delete(report.nodeId)) return
    round.reports.push(report)
    if (round.pending.size === 0) round.finish()
  }

  close(): void {
    for (const round of [...this.#rounds.values()]) round.finish()
  }
}

/**
 * The limit on nodes that long-poll for requests. It is half the call limit of one connection, since a follower
 * forwards all its clients' calls over one connection. Further nodes receive their requests in heartbeat responses.
 */
export const REQUEST_WAITERS_MAX = 2_048

/** Long polls of nodes for requests, so that a ping, trace or capture starts on all nodes at once. */
export class RequestWaiters {
  /** Callbacks that end a wait, by node id. */
  readonly #waiting = new Map<string, (again: boolean) => void>()
  /** The nodes that got a request between two of their long polls. */
  readonly #missed = new Set<string>()

  constructor(private readonly clock: Clock) {}

  get isFull(): boolean {
    return this.#waiting.size >= REQUEST_WAITERS_MAX
  }

  /**
   * Resolves when the node has a new request, or after `waitMs`. The result is false if the node should not poll again
   * at once.
   */
  wait(nodeId: string, waitMs: number): Promise<boolean> {
    this.#waiting.get(nodeId)?.(false)
    if (this.#missed.delete(nodeId)) return Promise.resolve(true)
    if (this.isFull) return Promise.resolve(false)
    return new Promise((resolve) => {
      const end = (again: boolean) => {
        cancel()
        this.#waiting.delete(nodeId)
        resolve(again)
      }
      const cancel = this.clock.after(waitMs, () => end(true))
      this.#waiting.set(nodeId, end)
    })
  }

  /** Ends the long polls of these nodes. Call it after the nodes were given a request. */
  wake(nodeIds: Iterable<string>): void {
    for (const nodeId of nodeIds) {
      const end = this.#waiting.get(nodeId)
      if (end) end(true)
      else if (this.#missed.size < REQUEST_WAITERS_MAX) this.#missed.add(nodeId)
    }
  }

  /** Ends all long polls. Call it when this server is no longer the leader. */
  releaseAll(): void {
    for (const end of [...this.#waiting.values()]) end(false)
    this.#missed.clear()
  }
}
