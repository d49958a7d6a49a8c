/** Operations on maps and sorted lists that the language lacks. */

/** Deletes the entries whose key `kept` lacks. */
export function keepOnly<Key>(entries: Map<Key, unknown>, kept: { has(key: Key): boolean }): void {
  for (const key of entries.keys()) if (!kept.has(key)) entries.delete(key)
}

export function addToGroup<Key, Value>(groups: Map<Key, Set<Value>>, key: Key, value: Value): void {
  groups.getOrInsertComputed(key, () => new Set()).add(value)
}

/** Deletes a value from its group, and the group with its last value. */
export function deleteFromGroup<Key, Value>(groups: Map<Key, Set<Value>>, key: Key, value: Value): void {
  const group = groups.get(key)
  if (group?.delete(value) && group.size === 0) groups.delete(key)
}

/**
 * Returns the index of the first item for which `isBefore` is false, by binary search. All items for which it is true
 * must come first.
 */
export function partitionPoint<T>(items: readonly T[], isBefore: (item: T) => boolean): number {
  let low = 0
  let high = items.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (isBefore(items[middle]!)) low = middle + 1
    else high = middle
  }
  return low
}
