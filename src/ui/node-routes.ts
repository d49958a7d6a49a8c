/** What the page shows of any node: traffic, events, problems and kernel rows. Nodes are asked only while a page is open. */
import type { NodeQueries } from "../agent/queries/node-queries.ts"
import { type Route, route } from "../api/route.ts"
import { findNetwork, findNode } from "../api/routes/find.ts"
import { QUERIES, QUERY_NODES_MAX } from "../model/diagnostics/node-queries.ts"

/** A node that has just failed delays the others by this time. */
const ACTIVITY_TIMEOUT_MS = 1_000

/** Each node's part of an answer is `{answer}` or `{failure}`. */
export function nodeRoutes(queries: Pick<NodeQueries, "ask">): Route[] {
  return [
    route({
      method: "POST",
      path: "/ui/activity",
      summary: "Traffic, events and problems of nodes, by id",
      requirement: "read",
      body: QUERIES.activity.params.refine((nodes) => Object.keys(nodes).length <= QUERY_NODES_MAX, {
        error: `at most ${QUERY_NODES_MAX} nodes`,
      }),
      answer: { status: 200 },
      handle: async ({ body }) =>
        Object.fromEntries(await queries.ask(Object.keys(body), "activity", body, ACTIVITY_TIMEOUT_MS)),
    }),
    route({
      method: "GET",
      path: "/ui/kernel/:node/:network",
      summary: "The kernel objects of a network on a node",
      requirement: "read",
      answer: { status: 200 },
      async handle({ node, params }) {
        const { id } = findNode(node, params.node!)
        return (await queries.ask([id], "kernel", findNetwork(node, params.network!).id)).get(id)
      },
    }),
  ]
}
