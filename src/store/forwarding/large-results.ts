/** Returns a result that may exceed a frame in pieces. The leader holds it until the caller has fetched the last piece. */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { perhapsWritten } from "../errors.ts"
import { STORE_METHODS } from "./codec.ts"

const PIECE_BYTES = 4_194_304
/** How long the leader holds a result whose next piece is not fetched. */
const HOLD_MS = 30_000

/** A result that fits into one piece, or the id and the number of the pieces to fetch. */
type Beginning = Uint8Array | { id: string; pieces: number }

export class LargeResults {
  readonly #held = new Map<string, { rest: Uint8Array; cancel: () => void }>()

  constructor(private readonly clock: Clock) {}

  begin(result: Uint8Array): Beginning {
    if (result.length <= PIECE_BYTES) return result
    const id = crypto.randomUUID()
    this.#hold(id, result)
    return { id, pieces: Math.ceil(result.length / PIECE_BYTES) }
  }

  nextPiece(id: string): Uint8Array {
    const held = this.#held.get(id)
    if (!held) throw new OvlError("peer_timeout", "the leader no longer has the result")
    held.cancel()
    this.#held.delete(id)
    if (held.rest.length > PIECE_BYTES) this.#hold(id, held.rest.subarray(PIECE_BYTES))
    return held.rest.subarray(0, PIECE_BYTES)
  }

  #hold(id: string, rest: Uint8Array): void {
    this.#held.set(id, { rest, cancel: this.clock.after(HOLD_MS, () => this.#held.delete(id)) })
  }
}

/** Fetches the pieces of a result. Every failure is `outcome_unknown`, because the request must not be repeated. */
export async function fetchResult(
  beginning: unknown,
  call: (method: string, params: unknown) => Promise<unknown>,
): Promise<unknown> {
  if (beginning instanceof Uint8Array) return beginning
  const { id, pieces } = beginning as Exclude<Beginning, Uint8Array>
  const fetched: Uint8Array[] = []
  try {
    while (fetched.length < pieces) fetched.push((await call(STORE_METHODS.resultPiece, { id })) as Uint8Array)
  } catch (error) {
    throw perhapsWritten(asOvlError(error))
  }
  return Buffer.concat(fetched)
}
