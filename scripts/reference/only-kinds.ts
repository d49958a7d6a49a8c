/** The source of the map from codes to kinds, with which an `OvlError` need not load the descriptions of the codes. */
import { CODE_SUBJECTS } from "../../src/base/codes/codes.ts"

export const ONLY_KINDS_FILE = "src/base/codes/only-kinds.json"

/** The codes that have exactly one kind, with that kind. The default, `failed`, is left out. */
export function onlyKindsText(): string {
  const rows = CODE_SUBJECTS.flatMap(({ codes }) => Object.entries(codes))
  const only = rows.filter(([, { kinds }]) => kinds.length === 1 && kinds[0] !== "failed")
  const sorted = only.map(([code, { kinds }]) => [code, kinds[0]]).sort()
  return `${JSON.stringify(Object.fromEntries(sorted), null, 2)}\n`
}
