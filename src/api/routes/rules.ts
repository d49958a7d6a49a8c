/** `/api/v1/rules`: lists, adds, shows and removes the rules that allow traffic on closed networks. */
import { sortedRules } from "../../model/rules/resolve.ts"
import { describeRule, ruleSettings } from "../../model/rules/settings.ts"
import { ruleView, ruleWarnings } from "../../model/rules/view.ts"
import { longJsonResponse } from "../render-json.ts"
import { type ApiRoute, route } from "../route.ts"
import { listedParts, networkQuery, standardRoutes } from "./resource.ts"
import { settle, withProblems } from "./settle.ts"
import { OvlError } from "../../base/errors.ts"

const { list, create, get, remove } = standardRoutes("rules")

export const ruleRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List the rules of all networks, or of one, oldest first",
    query: networkQuery,
    isCostly: true,
    async handle({ node: { clusterState }, query: { network } }) {
      const rules = listedParts(clusterState, "rules", network)
      return longJsonResponse(sortedRules(rules).map((rule) => ruleView(clusterState, rule)))
    },
  }),
  route({
    ...create,
    summary: "Add a rule; an equal rule that exists is returned",
    change: "rule add",
    object: ({ body }) => `${body.network}: ${describeRule(ruleSettings(body))}`,
    async handle({ body: { network, ...request }, ...call }) {
      const { node } = call
      const networkId = node.clusterState.get("networks", network).id
      const { rule, revision } = await node.cluster.addRule({ ...request, networkId, author: call.author() })
      const problems = await settle(call, { what: `rule ${rule.id}`, revision, networkIds: [networkId] })
      const clusterState = await node.completeClusterState([networkId])
      return withProblems(ruleView(clusterState, rule), [...problems, ...ruleWarnings(clusterState, rule)])
    },
  }),
  route({
    ...get,
    summary: "Show a rule by id or unique id prefix",
    handle: async ({ node: { clusterState }, params }) =>
      ruleView(clusterState, clusterState.get("rules", params.ref!)),
  }),
  route({
    ...remove,
    summary: "Remove a rule; the connections that only it allowed end",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const rule = call.node.clusterState.get("rules", call.params.ref!)
      if (rule.fromLabels)
        throw new OvlError("rule_from_labels", `rule ${rule.id}: defined by the labels of its clients`, {
          hint: "change the labels ovl.rule.*; the rule is removed with the last container that has them",
        })
      const { revision } = await call.node.cluster.removeRule({ id: rule.id, author: call.author() })
      const ifUnconfirmed = "the rule is removed, but may still apply to the workloads there; see `ovl status` there"
      return settle(call, { what: `rule ${rule.id}`, revision, networkIds: [rule.networkId], ifUnconfirmed })
    },
  }),
]
