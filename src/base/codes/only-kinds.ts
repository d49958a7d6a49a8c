/** A macro: the bundler puts its result in place of the call, so that no command loads the descriptions of the codes. */
import type { ErrorKind } from "../error-kind.ts"
import { CODE_SUBJECTS } from "./codes.ts"

/** The kind of each code that has only one. The default, `failed`, is left out. */
export function onlyKinds(): Record<string, ErrorKind> {
  const rows = CODE_SUBJECTS.flatMap(({ codes }) => Object.entries(codes))
  return Object.fromEntries(
    rows.flatMap(([code, { kinds }]) => (kinds.length === 1 && kinds[0] !== "failed" ? [[code, kinds[0]!]] : [])),
  )
}
