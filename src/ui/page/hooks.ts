/** Replacements for those of Hono's hooks that go on working for a component that is gone. */
// biome-ignore lint/style/noRestrictedImports: this file wraps it
import { useCallback, useLayoutEffect, useRef, useState as useHonoState } from "hono/jsx/dom"

type SetState<Value> = (next: Value | ((current: Value) => Value)) => void

/** For work that ends after an `await`: whether the component is still on the page. */
export function useIsShown(): () => boolean {
  const isShown = useRef(true)
  useLayoutEffect(
    () => () => {
      isShown.current = false
    },
    [],
  )
  return () => isShown.current === true
}

/** Ignores changes once its component is gone. With Hono's `useState`, the second one puts it back on the page. */
export function useState<Value>(initial: Value | (() => Value)): [Value, SetState<Value>] {
  const [value, setValue] = useHonoState(initial)
  const isShown = useIsShown()
  const setWhileShown = useCallback<SetState<Value>>((next) => {
    if (isShown()) setValue(next)
  }, [])
  return [value, setWhileShown]
}

/**
 * An effect that starts with the browser's next frame. Hono's `useEffect` also starts one whose dependencies have
 * changed before the frame, or whose component is gone, and then never ends it.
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
