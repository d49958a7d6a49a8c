/** Builds the problems of `ovl status` and the warnings of commands. A problem takes its level from its code's row. */
import type { ErrorCode, RowOf } from "../base/codes/codes.ts"
import errorLevelCodes from "../base/codes/error-level-codes.json"
import type { z } from "zod"
import type { problemSchema } from "./nodes/node.ts"
import { DEFAULT_TENANT } from "./name-rule.ts"

export type Problem = z.infer<typeof problemSchema>

/** The codes whose row has the level `error`. `make reference` generates the list, so that no command loads the rows. */
const ERROR_LEVEL_CODES: ReadonlySet<string> = new Set(errorLevelCodes)

/** The codes whose row has the level `warning`. */
export type WarningCode<Code = ErrorCode> = Code extends unknown
  ? RowOf<Code> extends { problem: "warning" }
    ? Code
    : never
  : never

type Details = Omit<Problem, "code" | "level">

/** A code whose row has no level needs `level`. Any other code states it only where a case differs from the row. */
type DetailsOf<Code extends ErrorCode> = Details &
  ([RowOf<Code>] extends [{ problem: string }] ? Partial<Pick<Problem, "level">> : Pick<Problem, "level">)

/** Returns a problem. A `tenant` that is present but undefined means the default tenant, as it does in records. */
export function newProblem<Code extends ErrorCode>(code: Code, details: DetailsOf<Code>): Problem {
  const { level = ERROR_LEVEL_CODES.has(code) ? "error" : "warning", ...rest }: Details & Partial<Problem> = details
  return { code, ...rest, level, ...("tenant" in rest && { tenant: rest.tenant ?? DEFAULT_TENANT }) }
}

/** Reports an error as a problem. The row of an error's code usually has no level, so the caller states it. */
export function problemFromError(
  { code, message, hint }: Pick<Problem, "code" | "message" | "hint">,
  level: Problem["level"],
): Problem {
  return { code, message, hint, level }
}
