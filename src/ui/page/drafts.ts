/** Typed text outlives a change of screen, a reload and a new login: it is in this tab's sessionStorage. */
import { useState } from "hono/jsx/dom"

const PREFIX = "ovl-draft-"
/** Also holds what is too large for sessionStorage. */
const drafts = new Map<string, unknown>()

/** `change` receives the current value, which may be newer than the one that a request started with. */
export type ChangeDraft<Draft> = (change: (current: Draft) => Draft) => void

/** `Draft` must survive JSON. */
export function useDraft<Draft>(name: string, empty: Draft): [Draft, ChangeDraft<Draft>] {
  const current = (): Draft => {
    if (!drafts.has(name)) drafts.set(name, JSON.parse(sessionStorage.getItem(PREFIX + name) ?? "null") ?? empty)
    return drafts.get(name) as Draft
  }
  const [, redraw] = useState(current)
  const update: ChangeDraft<Draft> = (change) => {
    const next = change(current())
    drafts.set(name, next)
    redraw(next)
    try {
      sessionStorage.setItem(PREFIX + name, JSON.stringify(next))
    } catch {
      // Over the quota: a reload must not bring back an older text.
      sessionStorage.removeItem(PREFIX + name)
    }
  }
  return [current(), update]
}

export function forgetDrafts(): void {
  drafts.clear()
  for (const key of Object.keys(sessionStorage)) if (key.startsWith(PREFIX)) sessionStorage.removeItem(key)
}
