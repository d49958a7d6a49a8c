/** The interface of a check of `ovl doctor`, and helpers to build findings. A check never changes the host. */
import { asOvlError, OvlError } from "../base/errors.ts"
import type { CheckLevel, DoctorCheck } from "../model/diagnostics/doctor.ts"
import type { DoctorContext, DaemonAnswers } from "./context.ts"

export interface Finding {
  /** The finding's name, set by checks that report several things. It defaults to the name of the check. */
  name?: string
  level: CheckLevel
  detail: string
  hint?: string
}

export interface Check {
  name: string
  /** Returns a skipped finding with the reason if the check cannot be made. An error becomes a finding too. */
  run(context: DoctorContext): Finding[] | Promise<Finding[]>
}

export const ok = (detail: string, name?: string): Finding => ({ level: "ok", detail, name })
export const warning = (detail: string, hint: string, name?: string): Finding => ({
  level: "warning",
  detail,
  hint,
  name,
})
export const failed = (detail: string, hint: string, name?: string): Finding => ({
  level: "failed",
  detail,
  hint,
  name,
})
export const skipped = (detail: string, hint = "", name?: string): Finding => ({ level: "skipped", detail, hint, name })

/** Returns the finding of a check that needs the daemon's answers, and has got this error instead. */
export function withoutDaemon(error: OvlError): Finding {
  if (error.kind === "forbidden") return NEEDS_ROOT
  return skipped("not checked: no daemon answers")
}

/** Returns a check that is skipped unless the daemon answers. */
export function daemonCheck(
  name: string,
  judge: (answers: DaemonAnswers, context: DoctorContext) => Finding[] | Promise<Finding[]>,
): Check {
  return {
    name,
    async run(context) {
      const answers = await context.daemonAnswers()
      return answers instanceof OvlError ? [withoutDaemon(answers)] : judge(answers, context)
    },
  }
}

export const NEEDS_ROOT = skipped("not checked: root is required", "run `ovl doctor` as root")

/** Runs a check, and returns at least one finding. It never rejects, because an error becomes a finding. */
export async function runCheck(check: Check, context: DoctorContext): Promise<DoctorCheck[]> {
  const findings = await Promise.try(() => check.run(context)).catch((thrown: unknown) => [findingOfError(thrown)])
  const reported = findings.length > 0 ? findings : [skipped("not checked: it does not apply to this host now")]
  return reported.map(({ name = check.name, level, detail, hint = "" }) => ({
    name,
    ok: level !== "failed",
    level,
    detail,
    hint,
  }))
}

/** Runs one part of a check. An error becomes a finding, so that the findings of the other parts are kept. */
export function findingsOrError(run: () => Finding[]): Finding[] {
  try {
    return run()
  } catch (thrown) {
    return [findingOfError(thrown)]
  }
}

function findingOfError(thrown: unknown): Finding {
  const error = asOvlError(thrown)
  if (error.kind === "forbidden") return NEEDS_ROOT
  return warning(`the check failed: ${error.message}`, error.hint)
}
