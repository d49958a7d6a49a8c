/** Answers of the catalog as bytes. Each is rendered once for its index, in slices, and shared by all who ask for it. */
import { takeTurn } from "../../../linux/slices.ts"

const CACHE_MAX_BYTES = 33_554_432
/** Counted for each answer, or empty ones would accumulate. Its Blob alone takes about 1,300 bytes. */
const ANSWER_OVERHEAD_BYTES = 2_048

export interface Answer {
  index: number
  /** It shows all changes up to this revision of the store. */
  revision: number
  /** Responses share a Blob, where each would copy a buffer. */
  body: Blob
}

export class AnswerCache {
  /** By query, the oldest first. */
  readonly #answers = new Map<string, Answer>()
  readonly #rendering = new Map<string, Promise<unknown>>()
  #bytes = 0

  get(query: string): Answer | undefined {
    return this.#answers.get(query)
  }

  /** Resolves when the query's answer has been renewed, or at least an attempt has ended. Undefined if none is running. */
  pending(query: string): Promise<void> | undefined {
    return this.#rendering.get(query)?.then(takeTurn, takeTurn)
  }

  /** Call only while nothing is `pending`. */
  renew(query: string, render: () => Promise<Answer>): Promise<Answer> {
    const rendering = render()
      .then((answer) => this.#keep(query, answer))
      .finally(() => this.#rendering.delete(query))
    this.#rendering.set(query, rendering)
    return rendering
  }

  /** The newest answer is kept whatever its size, because other requests wait for it. */
  #keep(query: string, answer: Answer): Answer {
    this.#drop(query)
    this.#bytes += sizeOf(query, answer)
    for (const oldest of this.#answers.keys()) {
      if (this.#bytes <= CACHE_MAX_BYTES) break
      this.#drop(oldest)
    }
    this.#answers.set(query, answer)
    return answer
  }

  #drop(query: string): void {
    const answer = this.#answers.get(query)
    if (answer) this.#bytes -= sizeOf(query, answer)
    this.#answers.delete(query)
  }
}

function sizeOf(query: string, { body }: Answer): number {
  return ANSWER_OVERHEAD_BYTES + query.length + body.size
}
