/** Orders texts by their code units, so that the order does not depend on a locale. */

export function compareTexts(a: string, b: string): number {
  return a === b ? 0 : a < b ? -1 : 1
}

export function sortedBy<T>(items: Iterable<T>, keyOf: (item: T) => string): T[] {
  const keyed = Array.from(items, (item) => ({ item, key: keyOf(item) }))
  return keyed.sort((a, b) => compareTexts(a.key, b.key)).map(({ item }) => item)
}
