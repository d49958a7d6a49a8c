/**
 * What a build offers, as a set of facts. `SUBJECT: DETAIL` says something of a command, a route or a metric. A later
 * build has all the facts of an earlier one, and may have more, except those that ask the caller for something.
 */

/** Ends a fact that says what the caller must give. */
export const REQUIRED = " (required)"

/** What a caller of the `released` build would miss in the `current` one, a line each. */
export function brokenPromises(released: readonly string[], current: readonly string[]): string[] {
  const before = new Set(released)
  const now = new Set(current)
  const missing = released.filter((fact) => !fact.endsWith(REQUIRED) && !now.has(fact))
  const demanded = current.filter((fact) => fact.endsWith(REQUIRED) && !before.has(fact) && before.has(subjectOf(fact)))
  return [...missing.map((fact) => `missing: ${fact}`), ...demanded.map((fact) => `new demand: ${fact}`)]
}

function subjectOf(fact: string): string {
  return fact.slice(0, fact.indexOf(": "))
}
