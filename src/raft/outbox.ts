/** Outgoing messages: those that may leave now, and answers that wait for a write. */

import type { Message } from "./messages.ts"

export class Outbox {
  private sendable: Message[] = []
  private afterRunningWrite: Message[] = []
  private afterNextWrite: Message[] = []

  send(message: Message): void {
    this.sendable.push(message)
  }

  holdForRunningWrite(answer: Message): void {
    hold(this.afterRunningWrite, answer)
  }

  holdForNextWrite(answer: Message): void {
    hold(this.afterNextWrite, answer)
  }

  /** Call it when the term changes: the next leader may replace the entries that a held acceptance attests. */
  dropHeld(): void {
    this.afterRunningWrite = []
    this.afterNextWrite = []
  }

  beginWrite(): void {
    this.afterRunningWrite = this.afterNextWrite
    this.afterNextWrite = []
  }

  endWrite(): void {
    for (const answer of this.afterRunningWrite) this.sendable.push(answer)
    this.afterRunningWrite = []
  }

  take(): Message[] {
    const messages = this.sendable
    this.sendable = []
    return messages
  }
}

/** Of consecutive acceptances for one server, keeps only the highest. */
function hold(held: Message[], answer: Message): void {
  const last = held.at(-1)
  if (answer.type === "appendAccepted" && last?.type === "appendAccepted" && last.to === answer.to) {
    if (answer.matchIndex > last.matchIndex) held[held.length - 1] = answer
  } else {
    held.push(answer)
  }
}
