/** The result of `ovl doctor`. */
import * as z from "zod"

/** `skipped`: the check could not run; `detail` has the reason. */
const checkLevelSchema = z.enum(["ok", "warning", "failed", "skipped"])
export type CheckLevel = z.infer<typeof checkLevelSchema>

const doctorCheckSchema = z.object({
  name: z.string(),
  /** False only for the level `failed`. */
  ok: z.boolean(),
  level: checkLevelSchema,
  detail: z.string(),
  /** What to do, or empty. */
  hint: z.string(),
})
export type DoctorCheck = z.infer<typeof doctorCheckSchema>

const doctorViewSchema = z.object({
  checks: z.array(doctorCheckSchema),
  passed: z.int(),
  warnings: z.int(),
  failed: z.int(),
  skipped: z.int(),
  /** With --fix: what was removed, a line each. */
  removed: z.array(z.string()),
})
export type DoctorView = z.infer<typeof doctorViewSchema>
