/**
 * Delays appends without entries. They carry the commit index and check the follower's log, as the next append does. While
 * there are writes the next one follows soon: this saves up to half of all messages between servers.
 */
import type { Clock } from "../../base/clock.ts"
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"

const DELAY_MS = 2
/**
 * After a delay that ended without another append, this many are sent undelayed, because a write through a follower
 * waits for them.
 */
const UNDELAYED_AFTER_TIMEOUT = 64

export class CommitAppends {
  readonly #clock: Clock
  readonly #send: (messages: readonly Message[]) => void
  /** The delayed append of each follower. */
  readonly #delayed = new Map<NodeId, Message>()
  #undelayed = 0
  #cancel: (() => void) | null = null

  constructor(clock: Clock, send: (messages: readonly Message[]) => void) {
    this.#clock = clock
    this.#send = send
  }

  send(messages: readonly Message[]): void {
    const now = messages.filter((message) => !this.#delay(message))
    if (now.length > 0) this.#send(now)
  }

  /** Drops what is delayed: Raft allows messages to be lost. */
  close(): void {
    this.#stopTimer()
    this.#delayed.clear()
  }

  #stopTimer(): void {
    this.#cancel?.()
    this.#cancel = null
  }

  #delay(message: Message): boolean {
    if (message.type !== "appendEntries") return false
    if (message.entries.length > 0) {
      this.#delayed.delete(message.to)
      // Otherwise the timer would cut the next delay short, which would then count as one in vain.
      if (this.#delayed.size === 0) this.#stopTimer()
      return false
    }
    if (this.#undelayed > 0) {
      this.#undelayed--
      return false
    }
    this.#delayed.set(message.to, message)
    this.#cancel ??= this.#clock.after(DELAY_MS, () => this.#timeout())
    return true
  }

  #timeout(): void {
    this.#cancel = null
    this.#undelayed = UNDELAYED_AFTER_TIMEOUT
    const messages = [...this.#delayed.values()]
    this.#delayed.clear()
    this.#send(messages)
  }
}
