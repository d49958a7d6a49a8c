/**
 * Operations of clients, built from the events of a history: a process invokes an operation, which is later answered, fails, or
 * has an unknown outcome.
 *
 * Positions are line numbers. One operation is before another if its answer is above the other's invocation; otherwise they
 * overlap, and may have happened in either order.
 */

/** The file is not a valid history. */
export class HistoryError extends Error {
  constructor(line: number, why: string) {
    super(`line ${line}: ${why}`)
  }
}

export interface Operation<Call, Answer> {
  /** The client; it has one operation at a time. */
  process: string
  call: Call
  /** Null for an unknown outcome: it took effect once, at any time after `invokedAt`, or never. */
  answer: Answer | null
  invokedAt: number
  /** Infinity for an unknown outcome. */
  returnedAt: number
}

/** Matches invocations with their answers. */
export class Recorder<Call, Answer> {
  private readonly operations: Operation<Call, Answer>[] = []
  private readonly waiting = new Map<string, Operation<Call, Answer>>()

  /** Throws HistoryError if the process still waits for an answer. */
  invoke(line: number, process: string, call: Call): void {
    const before = this.waiting.get(process)
    if (before !== undefined) {
      throw new HistoryError(line, `process ${process} still waits for the answer to line ${before.invokedAt}`)
    }
    const operation = { process, call, answer: null, invokedAt: line, returnedAt: Number.POSITIVE_INFINITY }
    this.operations.push(operation)
    this.waiting.set(process, operation)
  }

  /** The pending call of a process. Throws HistoryError if there is none. */
  pending(line: number, process: string): Call {
    const operation = this.waiting.get(process)
    if (operation === undefined) throw new HistoryError(line, `process ${process} has no pending operation`)
    return operation.call
  }

  answer(line: number, process: string, answer: Answer): void {
    const operation = this.end(line, process)
    operation.answer = answer
    operation.returnedAt = line
  }

  /** The operation did not happen. */
  fail(line: number, process: string): void {
    const operation = this.end(line, process)
    this.operations.splice(this.operations.lastIndexOf(operation), 1)
  }

  /** The outcome of the operation is unknown. */
  unknown(line: number, process: string): void {
    this.end(line, process)
  }

  /** All operations in the order of invocation; those without an end have an unknown outcome. */
  history(): Operation<Call, Answer>[] {
    return this.operations
  }

  private end(line: number, process: string): Operation<Call, Answer> {
    this.pending(line, process)
    const operation = this.waiting.get(process)!
    this.waiting.delete(process)
    return operation
  }
}
