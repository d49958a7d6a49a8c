/** The ids of sessions by a name, such as that of their node, without regard to case. In memory only. */
import { addToGroup, deleteFromGroup } from "../../base/collections.ts"
import { foldName } from "../../model/name-rule.ts"
import type { Session } from "../store.ts"

export class SessionIndex {
  readonly #nameOfId = new Map<string, string>()
  readonly #idsOf = new Map<string, Set<string>>()
  readonly #nameOf: (session: Session) => string

  constructor(sessions: Iterable<Session>, nameOf: (session: Session) => string) {
    this.#nameOf = nameOf
    for (const session of sessions) this.set(session.id, session)
  }

  /** Updates the index for one session. `session` is undefined if it has ended. */
  set(id: string, session: Session | undefined): void {
    const before = this.#nameOfId.get(id)
    if (before !== undefined) {
      deleteFromGroup(this.#idsOf, before, id)
      this.#nameOfId.delete(id)
    }
    if (session === undefined) return
    const name = foldName(this.#nameOf(session))
    this.#nameOfId.set(id, name)
    addToGroup(this.#idsOf, name, id)
  }

  countOf(name: string): number {
    return this.#idsOf.get(foldName(name))?.size ?? 0
  }

  /** Returns the ids of the sessions with this name, in byte order. */
  idsOf(name: string): string[] {
    return [...(this.#idsOf.get(foldName(name)) ?? [])].sort()
  }
}
