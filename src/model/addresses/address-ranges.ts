/**
 * Sets of addresses as sorted ranges of plain numbers, which stay fast for 100,000 subnets. An IPv4 address is its own
 * number. An IPv6 address is the number of its /48, which is larger than that of any IPv4 address.
 */
import { partitionPoint } from "../../base/collections.ts"
import { bareIp, type Family, familyOf, parseIp, parseIpv4 } from "./ip.ts"

export type AddressRange = [first: number, last: number]

/** How many leading bits of an address make its number. */
export const RANGE_BITS: Record<Family, number> = { 4: 32, 6: 48 }
export const IPV6_DROPPED_BITS = 80n

/** Returns how many numbers a subnet with this prefix length covers. */
export function rangeSize(family: Family, prefix: number): number {
  return 2 ** Math.max(0, RANGE_BITS[family] - prefix)
}

/** Returns the range of a valid address or subnet. Host bits are ignored. */
export function rangeOf(text: string): AddressRange {
  const address = bareIp(text)
  const number = parseIpv4(address) ?? Number(parseIp(address)!.value >> IPV6_DROPPED_BITS)
  const size = address === text ? 1 : rangeSize(familyOf(text), Number(text.slice(address.length + 1)))
  const first = number - (number % size)
  return [first, first + size - 1]
}

/** Sorts the ranges, and joins those that overlap or touch. */
export function mergeRanges(ranges: readonly AddressRange[]): AddressRange[] {
  const merged: AddressRange[] = []
  for (const [first, last] of ranges.toSorted((a, b) => a[0] - b[0])) {
    const previous = merged.at(-1)
    if (previous && first <= previous[1] + 1) previous[1] = Math.max(previous[1], last)
    else merged.push([first, last])
  }
  return merged
}

/** Returns the first of the merged ranges that overlaps the given range. */
export function findOverlap(merged: readonly AddressRange[], [first, last]: AddressRange): AddressRange | undefined {
  const found = merged[partitionPoint(merged, (range) => range[1] < first)]
  return found && found[0] <= last ? found : undefined
}

/** Reduces merged ranges to at most `max` by closing the smallest gaps, so that every address stays covered. */
export function coarsenRanges(merged: AddressRange[], max: number): AddressRange[] {
  const gaps = merged.slice(1).map(([first], at): AddressRange => [merged[at]![1], first])
  const widestFirst = gaps.sort((a, b) => b[1] - b[0] - (a[1] - a[0]))
  return mergeRanges([...merged, ...widestFirst.slice(max - 1)])
}
