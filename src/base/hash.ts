/** A hash for values that must be the same on every node and after every start. It is not cryptographic. */

const FNV_OFFSET_BASIS = 0x811c9dc5
const FNV_PRIME = 0x01000193

/** FNV-1a of 32 bits, over the text's UTF-16 code units. */
export function fnv1a(text: string, basis = FNV_OFFSET_BASIS): number {
  let hash = basis
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), FNV_PRIME)
  return hash >>> 0
}
