/**
 * Pings, probes and queries that one node asks of others. Each node fetches its orders, carries them out and reports. All
 * of it is in memory at the leader and over within seconds.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { PING_ORDERS_PER_NODE_MAX, PROBE_PEERS_AT_ONCE_MAX } from "../../base/limits.ts"
import type { PingOrder, PingReport } from "../../model/diagnostics/ping.ts"
import type { ProbeOrder, ProbeReport } from "../../model/diagnostics/probe.ts"
import type { QueryOrder, QueryReport } from "../../model/diagnostics/requests.ts"
import type { Params } from "../rpc/methods.ts"
import type { NodeOrders } from "../rpc/schemas.ts"

/** Rounds of probes at the same time, at most one for each node. */
const PROBE_ROUNDS_MAX = 1_024
/** Rounds of pings at the same time, in total and for each node that starts them. */
export const PING_ROUNDS_MAX = 128
export const PING_ROUNDS_PER_ASKER_MAX = 32

/** Rounds of queries at the same time, in total and for each node that starts them. */
const QUERY_ROUNDS_MAX = 256
const QUERY_ROUNDS_PER_ASKER_MAX = 32

export class DiagnosticRounds {
  readonly #queries: Rounds<QueryOrder, QueryReport>
  readonly #probes: Rounds<ProbeOrder, ProbeReport>
  readonly #pings: Rounds<PingOrder, PingReport>

  constructor(clock: Clock) {
    this.#probes = new Rounds(clock, { rounds: PROBE_ROUNDS_MAX, perAsker: 1, ordersPerNode: PROBE_ROUNDS_MAX })
    this.#pings = new Rounds(clock, {
      rounds: PING_ROUNDS_MAX,
      perAsker: PING_ROUNDS_PER_ASKER_MAX,
      ordersPerNode: PING_ORDERS_PER_NODE_MAX,
    })
    this.#queries = new Rounds(clock, {
      rounds: QUERY_ROUNDS_MAX,
      perAsker: QUERY_ROUNDS_PER_ASKER_MAX,
      ordersPerNode: QUERY_ROUNDS_PER_ASKER_MAX,
    })
  }

  /** As `probeRound` of `Cluster`. Errors: `probe_busy` (conflict), `probe_too_many` (invalid). */
  async probe({ asker, round, others, timeoutMs }: Params<"probeRound">): Promise<{ reports: ProbeReport[] }> {
    if (others.length > PROBE_PEERS_AT_ONCE_MAX) throw tooManyNodes()
    const orders = new Map(others.filter((id) => id !== asker).map((id) => [id, { asker, round }]))
    const reports = this.#probes.start({ asker, round, orders, timeoutMs })
    if (reports === null) throw probeBusy()
    return { reports: await reports }
  }

  /** As `pingRound` of `Cluster`. Errors: `ping_busy` (unavailable). */
  async ping({ asker, round, tasks, timeoutMs }: Params<"pingRound">): Promise<{ reports: PingReport[] }> {
    const orders = new Map<string, PingOrder>()
    for (const [nodeId, group] of Map.groupBy(tasks, (task) => task.nodeId))
      orders.set(nodeId, { asker, round, tasks: group.map(({ nodeId: _, ...task }) => task) })
    const reports = this.#pings.start({ asker, round, orders, timeoutMs })
    if (reports === null) throw pingBusy()
    return { reports: await reports }
  }

  /** As `queryRound` of `Cluster`. Errors: `trace_busy` (unavailable). */
  async query({ nodeIds, timeoutMs, ...order }: Params<"queryRound">): Promise<{ reports: QueryReport[] }> {
    const { asker, round } = order
    const orders = new Map(nodeIds.map((nodeId) => [nodeId, order]))
    const reports = this.#queries.start({ asker, round, orders, timeoutMs })
    if (reports === null) throw queryBusy()
    return { reports: await reports }
  }

  reportQuery(report: QueryReport): void {
    this.#queries.report(report)
  }

  reportProbe(report: ProbeReport): void {
    this.#probes.report(report)
  }

  reportPing(report: PingReport): void {
    this.#pings.report(report)
  }

  /** What the node has not reported on yet, oldest first. */
  ordersFor(nodeId: string): Omit<NodeOrders, "captures"> {
    return {
      probes: this.#probes.ordersFor(nodeId),
      pings: this.#pings.ordersFor(nodeId),
      queries: this.#queries.ordersFor(nodeId),
    }
  }

  close(): void {
    this.#probes.close()
    this.#pings.close()
    this.#queries.close()
  }
}

interface RoundLimits {
  rounds: number
  perAsker: number
  /** Orders in one response: as many as a node runs at a time. This bounds the size of the response. */
  ordersPerNode: number
}

interface Round<Order, Report> {
  asker: string
  /** By node; the orders that were not reported on. */
  pending: Map<string, Order>
  reports: Report[]
  finish: () => void
}

/** Rounds of one kind, by their id. */
class Rounds<Order, Report extends { nodeId: string; round: string; asker?: string }> {
  readonly #clock: Clock
  readonly #limits: RoundLimits
  readonly #rounds = new Map<string, Round<Order, Report>>()

  constructor(clock: Clock, limits: RoundLimits) {
    this.#clock = clock
    this.#limits = limits
  }

  /** Resolves with the reports: when all nodes have reported, or after `timeoutMs`. Null where a limit is reached. */
  start(options: {
    asker: string
    round: string
    orders: Map<string, Order>
    timeoutMs: number
  }): Promise<Report[]> | null {
    const { asker, round, orders, timeoutMs } = options
    if (this.#rounds.has(round) || this.#isFull(asker)) return null
    if (orders.size === 0) return Promise.resolve([])
    return new Promise((resolve) => {
      const reports: Report[] = []
      const cancel = this.#clock.after(timeoutMs, () => finish())
      const finish = () => {
        cancel()
        this.#rounds.delete(round)
        resolve(reports)
      }
      this.#rounds.set(round, { asker, pending: new Map(orders), reports, finish })
    })
  }

  #isFull(requester: string): boolean {
    const own = [...this.#rounds.values()].filter((round) => round.asker === requester)
    return this.#rounds.size >= this.#limits.rounds || own.length >= this.#limits.perAsker
  }

  ordersFor(nodeId: string): Order[] {
    const orders: Order[] = []
    for (const { pending } of this.#rounds.values()) {
      if (orders.length === this.#limits.ordersPerNode) break
      const order = pending.get(nodeId)
      if (order) orders.push(order)
    }
    return orders
  }

  /** A report that comes late or twice is ignored. */
  report(report: Report): void {
    const round = this.#rounds.get(report.round)
    if (!round || (report.asker ?? round.asker) !== round.asker || !round.pending.delete(report.nodeId)) return
    round.reports.push(report)
    if (round.pending.size === 0) round.finish()
  }

  close(): void {
    for (const round of [...this.#rounds.values()]) round.finish()
  }
}

function tooManyNodes(): OvlError {
  return new OvlError("probe_too_many", `probe: more than ${PROBE_PEERS_AT_ONCE_MAX} nodes in one round`, {
    kind: "invalid",
  })
}

function probeBusy(): OvlError {
  return new OvlError("probe_busy", "probe: another one is running", {
    kind: "conflict",
    hint: "try again in a few seconds",
  })
}

function queryBusy(): OvlError {
  return new OvlError("trace_busy", "too many queries of other nodes are running, by traces or the web page", {
    kind: "unavailable",
    hint: "try again in a few seconds",
  })
}

function pingBusy(): OvlError {
  return new OvlError("ping_busy", "ping: too many are running in this cluster", {
    kind: "unavailable",
    hint: "try again in a few seconds",
  })
}

/** Long polls of nodes for orders at the leader, so that a ping, trace or capture starts on all nodes at once. */

/**
 * Half the call limit of one connection, since a follower forwards all its clients' calls over one. Further nodes
 * receive their orders in heartbeat responses.
 */
export const ORDER_WAITERS_MAX = 2_048

export class OrderWaiters {
  readonly #clock: Clock
  /** Callbacks that end a wait, by node id. */
  readonly #waiting = new Map<string, (again: boolean) => void>()
  /** Nodes that got an order between two waits. */
  readonly #missed = new Set<string>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Resolves when the node has a new order, or after `waitMs`. False: the node should not wait again at once. */
  wait(nodeId: string, waitMs: number): Promise<boolean> {
    this.#waiting.get(nodeId)?.(false)
    if (this.#missed.delete(nodeId)) return Promise.resolve(true)
    if (this.#waiting.size >= ORDER_WAITERS_MAX) return Promise.resolve(false)
    return new Promise((resolve) => {
      const end = (again: boolean) => {
        cancel()
        this.#waiting.delete(nodeId)
        resolve(again)
      }
      const cancel = this.#clock.after(waitMs, () => end(true))
      this.#waiting.set(nodeId, end)
    })
  }

  /** Call after these nodes were given an order. */
  wake(nodeIds: Iterable<string>): void {
    for (const nodeId of nodeIds) {
      const end = this.#waiting.get(nodeId)
      if (end) end(true)
      else if (this.#missed.size < ORDER_WAITERS_MAX) this.#missed.add(nodeId)
    }
  }

  /** Call when this server no longer leads. */
  releaseAll(): void {
    for (const end of [...this.#waiting.values()]) end(false)
    this.#missed.clear()
  }
}
