/** Expressions of nf_tables that compare a number in host order with a lower bound. */
import { COMPARE, compare, type Field, hostOrder, load, REGISTER_0, toNetworkOrder } from "./nft-rules.ts"
import type { Attribute } from "./nf-attributes.ts"

const NS_PER_MS = 1_000_000n
/** The kernel's clock counts nanoseconds in 63 bits, and so ends in the year 2262. */
const KERNEL_TIME_MAX_MS = 9_223_372_036_854

/** Matches a packet of at least `bytes` bytes. */
export function hasLength(bytes: number): Attribute[] {
  return atLeast({ meta: "length" }, Uint8Array.from(hostOrder(bytes)).reverse())
}

/** Matches once the kernel's wall clock has reached this time, in milliseconds since the epoch. */
export function hasReachedTime(ms: number): Attribute[] {
  const bound = Buffer.alloc(8)
  bound.writeBigUInt64BE(BigInt(Math.min(ms, KERNEL_TIME_MAX_MS)) * NS_PER_MS)
  return atLeast({ meta: "time" }, bound)
}

/** The kernel compares bytes, so the field is put into network order, which `bound` has already. */
function atLeast(field: Field, bound: Uint8Array): Attribute[] {
  return [load(field, REGISTER_0), toNetworkOrder(bound.length), compare(COMPARE.atLeast, bound)]
}
