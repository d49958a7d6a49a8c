/** Effects that start with the browser's next frame. */
import { useLayoutEffect } from "hono/jsx/dom"

/**
 * Replaces Hono's `useEffect`. That one also starts an effect whose dependencies have changed before the frame, or
 * whose component is gone, and then never ends it.
 */
export function useFrameEffect(effect: () => unknown, dependencies: readonly unknown[]): void {
  useLayoutEffect(() => {
    let end: unknown
    const frame = requestAnimationFrame(() => {
      end = effect()
    })
    return () => {
      cancelAnimationFrame(frame)
      if (typeof end === "function") end()
    }
  }, dependencies)
}
