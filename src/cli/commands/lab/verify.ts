import type { LabVerify } from "../../../lab/verify/check.ts"
import { defineCommand, DEGRADED } from "../../command.ts"
import { LAB_OPTIONS, noticePage, requireRootForLab, tryNext } from "../../lab/options.ts"
import { progressOf } from "../../render/progress.ts"
import type { Style } from "../../render/style.ts"
import { escapeControls } from "../../render/text.ts"

export const labVerify = defineCommand({
  path: ["lab", "verify"],
  task: "Labs on this machine",
  summary: "Test a running lab: connectivity, isolation, kernel state, packets",
  details:
    "Exits 7 if a check fails. A check that cannot know its result is marked with ?, and neither passes nor fails.",
  examples: [
    { what: "All checks", line: "ovl lab verify" },
    { what: "With the evidence of each check", line: "ovl lab verify -v" },
    { what: "The failed checks, for a script", line: "ovl lab verify --json | jq '.checks[] | select(.ok | not)'" },
  ],
  options: LAB_OPTIONS,
  async run(context) {
    const { name } = context.options
    requireRootForLab(context.io, "verify")
    const { labVerify: verify } = await import("../../../lab/verify/verify.ts")
    const progress = progressOf(context)
    const result = await progress.track(verify(name, progress))
    const { io, settings } = context
    context.writeResult(result, () => verifyText(result, context.style, settings.verbose))
    if (settings.json) return result.failed > 0 ? DEGRADED : 0
    if (result.failed > 0) return DEGRADED
    const { LabPaths } = await import("../../../lab/paths.ts")
    const topology = new LabPaths(result.lab).loadTopology()
    if (topology) context.notice(await tryNext(topology, io.programName(), true))
    await noticePage(context, result.lab)
    return 0
  },
})

/** A line for each check, then the totals. With `evidence`, passed checks have their details too. */
export function verifyText(result: LabVerify, style: Style, evidence: boolean): string {
  const lines = result.checks.map(({ name, ok, detail, unknown }) => {
    if (unknown !== undefined) {
      const facts = evidence && detail ? `${unknown}; ${detail}` : unknown
      return `${style.warn("?   ")}  ${name}: ${escapeControls(facts)}`
    }
    const line = ok && !evidence ? name : `${name}: ${escapeControls(detail)}`
    return `${ok ? style.good("ok  ") : style.bad("FAIL")}  ${line}`
  })
  const { lab, passed, failed, unknown } = result
  const sum = `lab ${lab}: ${passed} passed, ${failed} failed${unknown > 0 ? `, ${unknown} unknown` : ""}`
  const colored = failed > 0 ? style.bad(sum) : unknown > 0 ? style.warn(sum) : style.good(sum)
  return `${[...lines, "", colored].join("\n")}\n`
}
