/** The seed of all property tests and fuzzing: fixed, so that every run tests the same input. `SEED=N` chooses another. */
import { SeededRandom } from "./seeded-random.ts"

const text = process.env.SEED || "1"
if (!/^-?\d{1,10}$/.test(text)) throw new Error(`SEED=${text}: not an integer`)

export const SEED = Number(text)

/** A new generator, for tests that draw their input themselves. fast-check gets the seed in `preload.ts`. */
export function seededRandom(): SeededRandom {
  return new SeededRandom(SEED)
}
