/** Small immutable sets of numbers, as ascending arrays. */

export type SortedSet = readonly number[]

export function has(set: SortedSet, number: number): boolean {
  return set.includes(number)
}

export function plus(set: SortedSet, number: number): SortedSet {
  const at = set.findIndex((other) => other >= number)
  if (at === -1) return [...set, number]
  return set[at] === number ? set : [...set.slice(0, at), number, ...set.slice(at)]
}

export function minus(set: SortedSet, number: number): SortedSet {
  return set.includes(number) ? set.filter((other) => other !== number) : set
}

export function isSubsetOf(part: SortedSet, superset: SortedSet): boolean {
  if (part === superset) return true
  if (part.length > superset.length) return false
  let at = 0
  for (const wanted of part) {
    while (at < superset.length && superset[at]! < wanted) at += 1
    if (superset[at] !== wanted) return false
    at += 1
  }
  return true
}
