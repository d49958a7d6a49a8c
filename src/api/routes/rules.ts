/** `/api/v1/rules`. */
import * as z from "zod"
import { requireFeature } from "../../model/features.ts"
import { sortedRules } from "../../model/rules/resolve.ts"
import { describeRule, featureOfRule, ruleSettings } from "../../model/rules/settings.ts"
import { ruleView, ruleWarnings } from "../../model/rules/view.ts"
import { longJsonResponse } from "../render-json.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { settle, withProblems } from "./settle.ts"

const { list, create, get, remove } = standardRoutes("rules")

export const ruleRoutes: Route[] = [
  route({
    ...list,
    summary: "List the rules of all networks, or of one, oldest first",
    query: z.strictObject({ network: z.string().optional() }),
    isCostly: true,
    async handle({ node: { catalog }, query: { network } }) {
      const rules =
        network === undefined ? catalog.records("rules").values() : catalog.rulesOf(catalog.get("networks", network).id)
      return longJsonResponse(sortedRules(rules).map((rule) => ruleView(catalog, rule)))
    },
  }),
  route({
    ...create,
    summary: "Add a rule; an equal rule that exists is returned",
    change: "rule add",
    object: ({ body }) => `${body.network}: ${describeRule(ruleSettings(body))}`,
    async handle({ body: { network, ...request }, ...call }) {
      const { node } = call
      // The leader checks too, but an older one does not know the call.
      requireFeature(node.catalog, "rules", "rule add")
      const use = featureOfRule(request)
      if (use) requireFeature(node.catalog, use.feature, use.what)
      const networkId = node.catalog.get("networks", network).id
      const { rule, revision } = await node.cluster.addRule({ ...request, networkId })
      const problems = await settle(call, { what: `rule ${rule.id}`, revision, networkIds: [networkId] })
      const catalog = await node.completeCatalog([networkId])
      return withProblems(ruleView(catalog, rule), [...problems, ...ruleWarnings(catalog, rule)])
    },
  }),
  route({
    ...get,
    summary: "Show a rule by id or unique id prefix",
    handle: async ({ node: { catalog }, params }) => ruleView(catalog, catalog.get("rules", params.ref!)),
  }),
  route({
    ...remove,
    summary: "Remove a rule; the connections that only it allowed end",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const rule = call.node.catalog.get("rules", call.params.ref!)
      const { revision } = await call.node.cluster.removeRule({ id: rule.id })
      const ifUnconfirmed = "the rule is removed, but may still hold between workloads there; see `ovl status` there"
      return settle(call, { what: `rule ${rule.id}`, revision, networkIds: [rule.networkId], ifUnconfirmed })
    },
  }),
]
