/** Polls data that changes without a new revision of the cluster state. */
import { useFrameEffect, useState } from "./hooks.ts"
import { type Failure, failureOf } from "./parts.tsx"

const PAUSE_MS = 2_000

/**
 * Loads a value repeatedly while the tab is visible, and at once when a dependency changes. The value is null before
 * the first answer.
 */
export function usePolled<Value>(
  load: () => Promise<Value>,
  dependencies: unknown[],
  pauseMs = PAUSE_MS,
): [Value | null, Failure | null] {
  const [value, setValue] = useState<Value | null>(null)
  const [failure, setFailure] = useState<Failure | null>(null)
  useFrameEffect(() => {
    let timer = 0
    let isEnded = false
    const loadOnce = async () => {
      const loaded = await load()
      if (!isEnded) setValue(loaded)
      return null
    }
    const repeat = async () => {
      const start = performance.now()
      if (!document.hidden) setFailure(await loadOnce().catch(failureOf))
      if (!isEnded) timer = window.setTimeout(repeat, pauseMs + performance.now() - start)
    }
    void repeat()
    return () => {
      isEnded = true
      clearTimeout(timer)
    }
  }, dependencies)
  return [value, failure]
}
