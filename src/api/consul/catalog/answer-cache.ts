/**
 * Caches the catalog's answers as bytes. Each is rendered once per index, in slices, and shared by all its requests.
 */
import { takeTurn } from "../../../linux/runtime/slices.ts"

const CACHE_MAX_BYTES = 33_554_432
/**
 * The bytes that each cached answer counts against the cache's size limit besides its body, so that empty answers
 * cannot pile up. A Blob takes about 1,300 bytes.
 */
const ANSWER_OVERHEAD_BYTES = 2_048

export interface Answer {
  index: number
  /** The revision of the store up to which the answer shows all changes. */
  revision: number
  /** The rendered answer. It is a Blob because responses can share one, whereas each would copy a buffer. */
  body: Blob
}

export class AnswerCache {
  /** The cached answers by query, the oldest first. */
  readonly #answers = new Map<string, Answer>()
  readonly #rendering = new Map<string, Promise<unknown>>()
  #bytes = 0

  get(query: string): Answer | undefined {
    return this.#answers.get(query)
  }

  /**
   * Resolves when the running renewal of the query's answer has ended, even in failure. Undefined if none is running.
   */
  pending(query: string): Promise<void> | undefined {
    return this.#rendering.get(query)?.then(takeTurn, takeTurn)
  }

  /** Renders and caches a new answer to the query. Call it only while `pending` returns undefined for the query. */
  renew(query: string, render: () => Promise<Answer>): Promise<Answer> {
    const rendering = render()
      .then((answer) => this.#keep(query, answer))
      .finally(() => this.#rendering.delete(query))
    this.#rendering.set(query, rendering)
    return rendering
  }

  /** Caches an answer and evicts the oldest. The new answer is kept whatever its size, because requests wait for it. */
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
