/** Processes that use all the processor time they get, as other programs on a busy host do. */

/** Each has a session of its own, and so its own share where the scheduler groups by session. They end with this process. */
export function startBusyLoops(count: number): Disposable {
  const script = `while kill -0 ${process.pid} 2>/dev/null; do :; done`
  const loops = Array.from({ length: count }, () => Bun.spawn(["sh", "-c", script], { detached: true }))
  return {
    [Symbol.dispose]() {
      for (const loop of loops) loop.kill()
    },
  }
}
