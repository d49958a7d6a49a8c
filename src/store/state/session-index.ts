/** The ids of sessions by the name of their node, without regard to case. In memory only. */
import { foldName } from "../../model/name-rule.ts"
import type { Session } from "../store.ts"

export class SessionIndex {
  readonly #nodeOf = new Map<string, string>()
  readonly #idsOf = new Map<string, Set<string>>()

  constructor(sessions: Iterable<Session>) {
    for (const session of sessions) this.set(session.id, session)
  }

  /** `session`: undefined if it has ended. */
  set(id: string, session: Session | undefined): void {
    const before = this.#nodeOf.get(id)
    if (before !== undefined) {
      const ids = this.#idsOf.get(before)!
      ids.delete(id)
      if (ids.size === 0) this.#idsOf.delete(before)
      this.#nodeOf.delete(id)
    }
    if (session === undefined) return
    const node = foldName(session.node)
    this.#nodeOf.set(id, node)
    this.#idsOf.set(node, (this.#idsOf.get(node) ?? new Set<string>()).add(id))
  }

  /** In byte order. */
  idsOf(node: string): string[] {
    return [...(this.#idsOf.get(foldName(node)) ?? [])].sort()
  }
}
