/** The interface of a check of `ovl doctor`, and helpers to build findings. A check never changes the host. */
import { asOvlError, OvlError } from "../base/errors.ts"
import type { CheckLevel, DoctorCheck } from "../model/diagnostics/doctor.ts"
import type { DoctorContext } from "./context.ts"

export interface Finding {
  /** Default: the name of the check. Set by checks that report several things. */
  name?: string
  level: CheckLevel
  detail: string
  hint?: string
}

export interface Check {
  name: string
  /** Returns no findings if the check does not apply to this host. An error is reported as a warning or as skipped. */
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

/** Never rejects: an error becomes a finding. */
export async function runCheck(check: Check, context: DoctorContext): Promise<DoctorCheck[]> {
  const findings = await Promise.try(() => check.run(context)).catch((thrown: unknown) => [findingOfError(thrown)])
  return findings.map(({ name = check.name, level, detail, hint = "" }) => ({
    name,
    ok: level !== "failed",
    level,
    detail,
    hint,
  }))
}

/** For a part of a check: an error becomes a finding, and those of the other parts stay. */
export function findingsOrError(run: () => Finding[]): Finding[] {
  try {
    return run()
  } catch (thrown) {
    return [findingOfError(thrown)]
  }
}

function findingOfError(thrown: unknown): Finding {
  const error = asOvlError(thrown)
  if (error instanceof OvlError && error.kind === "forbidden")
    return skipped("not checked: root is required", "run `ovl doctor` as root")
  return warning(`the check failed: ${error.message}`, error.hint)
}
