/** Reports what the daemon has observed of the node's functions, and what it has not. */
import { listOf } from "../../base/name-list.ts"
import type { ObservationView } from "../../model/nodes/observation.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import { type Finding, ok, skipped, warning, daemonCheck } from "../check.ts"

export const functions = daemonCheck("functions", (answers) => {
  const { observations } = answers.status
  if (observations === undefined) return [skipped("not checked: the daemon's version observes no functions")]
  return functionFindings(observations)
})

/**
 * Returns a finding for the working subjects of each function, and one for each symptom and each reason not to observe.
 * A failing function only warns, because another check reports its problem with the level. Exported for tests.
 */
export function functionFindings(observations: readonly ObservationView[]): Finding[] {
  const keyOf = (each: ObservationView) => [each.function, each.state, each.state === "working" ? "" : each.detail]
  const groups = Map.groupBy(observations, (each) => keyOf(each).join(" "))
  return [...groups.values()].flatMap((group) => {
    const [first] = group
    if (first === undefined) return []
    const name = `function: ${first.function}`
    const subjects = group.flatMap(({ subject, tenant = DEFAULT_TENANT }) => {
      if (subject === null) return []
      return tenant === DEFAULT_TENANT ? subject : `${subject} of tenant ${tenant}`
    })
    const which = subjects.length > 0 ? ` (${listOf(subjects)})` : ""
    if (first.state === "working") return ok(`works${which}`, name)
    if (first.state === "not_observed") return skipped(`not observed${which}: ${first.detail}`, "", name)
    return warning(`fails${which}: ${first.detail}`, "`ovl status` has the cause and the remedy", name)
  })
}
