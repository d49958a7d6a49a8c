/** Generates the tables from which errors take their kinds and problems their levels, without the codes' descriptions. */
import { CODE_SUBJECTS } from "../../src/base/codes/codes.ts"

/** Returns the text of each table, by its path in the repository. */
export function codeTables(): Map<string, string> {
  const rows = CODE_SUBJECTS.flatMap(({ codes }) => Object.entries(codes))
  // The default kind, `failed`, and the default level, `warning`, are left out.
  const withOneKind = rows.filter(([, { kinds }]) => kinds.length === 1 && kinds[0] !== "failed")
  const onlyKinds = Object.fromEntries(withOneKind.map(([code, { kinds }]) => [code, kinds[0]]).sort())
  const errorLevelCodes = rows.flatMap(([code, { problem }]) => (problem === "error" ? code : [])).sort()
  return new Map([
    ["src/base/codes/only-kinds.json", `${JSON.stringify(onlyKinds, null, 2)}\n`],
    ["src/base/codes/error-level-codes.json", `${JSON.stringify(errorLevelCodes, null, 2)}\n`],
  ])
}
