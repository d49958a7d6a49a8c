/** Divides work on many entries into slices, between which the event loop gets a turn. */
import { DELETE_SLICE_KEYS } from "../limits.ts"
import type { Entry } from "../store.ts"

/** This many bytes of a value count as one additional key. */
const VALUE_BYTES_PER_KEY = 8_192

/** Returns a function that counts an entry, and returns true at the end of a slice. */
export function sliceCounter(): (entry: Entry) => boolean {
  let weight = 0
  return ({ value }) => {
    weight += 1 + Math.floor(value.length / VALUE_BYTES_PER_KEY)
    if (weight < DELETE_SLICE_KEYS) return false
    weight = 0
    return true
  }
}
