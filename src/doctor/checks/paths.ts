/** Checks whether VXLAN passes between this node and every other one, in each direction. */
import { OvlError } from "../../base/errors.ts"
import { probeFaults, type ProbeView } from "../../model/diagnostics/probe.ts"
import { type Check, type Finding, failed, ok, skipped, warning } from "../check.ts"

export const paths: Check = {
  name: "ways",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError) return []
    const { paths: views } = answers
    if (views instanceof OvlError) return [warning(`not probed: ${views.message}`, views.hint)]
    if (views.length === 0) return answers.nodes.some(({ nat }) => nat) ? [] : [ok("no other node yet")]
    const alive = new Set(answers.nodes.filter(({ state }) => state === "alive").map(({ name }) => name))
    const firewalld = context.blockedByFirewalld
    const remedy = firewalld?.vxlan ? firewalld.remedy : null
    return views.flatMap((view) => pathFindings(answers.status.node.name, view, alive.has(view.node), remedy))
  },
}

/**
 * Exported for tests. Returns a finding for each direction between this node and another one. `remedy`: how to open this
 * host's firewall, if that is known to be the cause of blocked incoming VXLAN.
 */
export function pathFindings(self: string, view: ProbeView, isAlive: boolean, remedy: string | null = null): Finding[] {
  const faults = probeFaults(self, view)
  const [first] = faults
  if (first?.code === "probe_unanswered")
    return [(isAlive ? failed : warning)(first.message, first.hint, `way ${self} - ${view.node}`)]
  const directions = [
    { name: `way ${self} -> ${view.node}`, words: `from ${self} to ${view.node}`, passed: view.there },
    { name: `way ${view.node} -> ${self}`, words: `from ${view.node} to ${self}`, passed: view.back },
  ]
  return directions.map(({ name, words, passed }) => {
    const fault = faults.find(({ message }) => message.includes(words))
    if (fault) return failed(fault.message, (passed === view.back ? remedy : null) ?? fault.hint, name)
    if (passed.small !== true) return skipped("unknown: the probe had no result", "", name)
    if (passed.full === null) return ok("small frames pass; full-size frames were not probed", name)
    const time = view.ms === null ? "" : `, round trip ${Math.round(view.ms * 10) / 10} ms`
    return ok(`VXLAN passes, including full-size frames (MTU ${view.mtu})${time}`, name)
  })
}
