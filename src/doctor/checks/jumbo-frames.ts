/** Says where the underlay could have jumbo frames. That is advice, never a warning. */
import { jumboAdvice } from "../../agent/underlay/jumbo-frames.ts"
import { OvlError } from "../../base/errors.ts"
import { type Check, type Finding, ok } from "../check.ts"

export const jumboFrames: Check = {
  name: "jumbo frames",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError || answers.paths instanceof OvlError) return []
    const advice = jumboAdvice(context.facts, answers.status.node.address, answers.paths)
    return advice === null ? [] : [{ ...ok(advice.message), hint: advice.hint ?? "" }]
  },
}
