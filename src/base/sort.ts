/** Orders texts by their code units, so that the order does not depend on a locale. */

export function compareTexts(a: string, b: string): number {
  return a === b ? 0 : a < b ? -1 : 1
}

export function sortedBy<T>(items: Iterable<T>, keyOf: (item: T) => string): T[] {
  return [...items].sort((a, b) => compareTexts(keyOf(a), keyOf(b)))
}
