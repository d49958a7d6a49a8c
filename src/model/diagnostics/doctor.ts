/** The result of `ovl doctor`. */
import * as z from "zod"

/** The outcome of a check. `skipped` means that the check could not run; its `detail` has the reason. */
const checkLevelSchema = z.enum(["ok", "warning", "failed", "skipped"])
export type CheckLevel = z.infer<typeof checkLevelSchema>

export const doctorCheckSchema = z.object({
  name: z.string(),
  /** False if `level` is `failed`, and true for every other level. */
  ok: z.boolean(),
  level: checkLevelSchema,
  detail: z.string(),
  /** What the user should do about the finding; empty if nothing. */
  hint: z.string(),
})
export type DoctorCheck = z.infer<typeof doctorCheckSchema>

const doctorViewSchema = z.object({
  checks: z.array(doctorCheckSchema),
  passed: z.int(),
  warnings: z.int(),
  failed: z.int(),
  skipped: z.int(),
  /** The objects that `--fix` has removed, one line each. */
  removed: z.array(z.string()),
})
export type DoctorView = z.infer<typeof doctorViewSchema>
