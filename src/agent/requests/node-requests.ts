/** Asks nodes through the leader, and answers their queries. A query to this node itself needs no leader. */
import type { Clock } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Params } from "../../cluster/rpc/methods.ts"
import type { Catalog } from "../../model/catalog.ts"
import {
  QUERIES,
  type QueryAnswer,
  type QueryName,
  type QueryOrder,
  type QueryParams,
  type QueryReport,
} from "../../model/diagnostics/requests.ts"
import { nodesWithout } from "../../model/features.ts"
import { RequestedRounds } from "../reachability/requested-rounds.ts"

/** Queries of other nodes that are answered at the same time. */
const QUERIES_AT_ONCE_MAX = 32
/** Longer than the interval of heartbeats, which deliver a query after a change of leader. */
export const QUERY_TIMEOUT_MS = 4_000
/** Further time for the leader's answer. */
const LEADER_MARGIN_MS = 500

export type QueryHandlers = { [N in QueryName]: (params: QueryParams<N>) => Promise<QueryAnswer<N>> }
/** `failure` completes the sentence "The node has not answered: ". */
export type QueryResult<N extends QueryName> = { answer: QueryAnswer<N> } | { failure: string }

export interface NodeQueriesOptions {
  nodeId: string
  catalog: Catalog
  cluster: Pick<Cluster, "queryRound" | "reportQuery">
  handlers: QueryHandlers
  clock: Clock
  random: Random
  log: Log
}

type Outcome = Pick<QueryReport, "answer" | "failure">

export class NodeQueries {
  readonly #o: NodeQueriesOptions
  readonly #joined = new RequestedRounds(QUERIES_AT_ONCE_MAX)

  constructor(options: NodeQueriesOptions) {
    this.#o = options
  }

  /** A result for each of up to QUERY_NODES_MAX nodes, by id. Never rejects. */
  async ask<N extends QueryName>(
    nodeIds: readonly string[],
    name: N,
    params: QueryParams<N>,
    timeoutMs = QUERY_TIMEOUT_MS,
  ): Promise<Map<string, QueryResult<N>>> {
    const { nodeId: asker, random } = this.#o
    const outcomes = new Map<string, Outcome>()
    const others = nodeIds.filter((id) => id !== asker && absenceOf(this.#o.catalog, id) === null)
    const asked =
      others.length > 0
        ? this.#askLeader({ asker, round: randomHex(random, 16), name, params, nodeIds: others, timeoutMs })
        : null
    if (nodeIds.includes(asker)) outcomes.set(asker, await this.#answer(name, params))
    const { reports = [], silence = "it does not answer" } = (await asked) ?? {}
    for (const report of reports) outcomes.set(report.nodeId, report)
    const missing = (id: string) => ({ answer: null, failure: absenceOf(this.#o.catalog, id) ?? silence })
    return new Map(nodeIds.map((id) => [id, resultOf(name, outcomes.get(id) ?? missing(id))]))
  }

  /** Those of up to QUERY_NODES_MAX nodes whose daemon answers. Never rejects. */
  async answering(nodeIds: readonly string[]): Promise<string[]> {
    // A query that version 0.2 has too, for neither events nor traffic.
    const nothing = { since: Number.MAX_SAFE_INTEGER, traffic: false }
    const results = await this.ask(nodeIds, "activity", Object.fromEntries(nodeIds.map((id) => [id, nothing])))
    return [...results].flatMap(([id, result]) => ("answer" in result ? [id] : []))
  }

  /** Runs a query round on the leader. On failure, `silence` has the reason. */
  #askLeader(round: Params<"queryRound">): Promise<{ reports?: QueryReport[]; silence?: string }> {
    const { cluster, clock } = this.#o
    return new Promise((resolve) => {
      const cancel = clock.after(round.timeoutMs + LEADER_MARGIN_MS, () =>
        resolve({ silence: "the leader cannot be reached" }),
      )
      cluster
        .queryRound(round)
        .finally(cancel)
        .then(resolve, (error) => resolve({ silence: messageOf(error) }))
    })
  }

  /** Answers what other nodes have asked; duplicates are ignored. */
  joinRounds(orders: readonly QueryOrder[]): void {
    const { cluster, nodeId, log } = this.#o
    for (const { asker, round, name, params } of orders)
      this.#joined.start(asker, round, () =>
        this.#answer(name, params)
          .then((outcome) => cluster.reportQuery({ nodeId, round, ...outcome }))
          .catch((error) => log.debug("cannot answer a query", { name, why: messageOf(error) })),
      )
  }

  async #answer(name: string, params: unknown): Promise<Outcome> {
    if (!Object.hasOwn(QUERIES, name)) return { answer: null, failure: `its version has no query ${name}` }
    try {
      // The table ties the schema of the parameters to the handler of the same name.
      const parsed = QUERIES[name as QueryName].params.parse(params) as never
      return { answer: await this.#o.handlers[name as QueryName](parsed), failure: null }
    } catch (error) {
      return { answer: null, failure: messageOf(error) }
    }
  }
}

/** Why another node cannot take part in a query or a capture; null if it can. */
export function absenceOf(catalog: Catalog, nodeId: string): string | null {
  const node = catalog.nodes.get(nodeId)
  if (!node || !catalog.alive.has(nodeId)) return "it is down"
  return nodesWithout([node], "capture").length > 0 ? `its version is ${node.version}` : null
}

function resultOf<N extends QueryName>(name: N, { answer, failure }: Outcome): QueryResult<N> {
  if (failure !== null) return { failure }
  const parsed = QUERIES[name].answer.safeParse(answer)
  return parsed.success ? { answer: parsed.data as QueryAnswer<N> } : { failure: "its answer is malformed" }
}
