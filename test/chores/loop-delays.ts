/** The delays of the daemons' event loops during a walk, from their metrics. */
import type { Site } from "./site.ts"
import type { Step } from "./step.ts"

const STEPS_SHOWN = 5

interface Reading {
  longestMs: number
  stalls: number
}

export class LoopDelays {
  /** By daemon. */
  readonly #last = new WeakMap<object, Reading>()
  /** The steps during which a daemon's longest delay has grown. */
  readonly #peaks: { ms: number; host: string; step: Step }[] = []
  #stalls = 0

  /** Call after each step. Skips daemons without the metrics. */
  read(site: Site, step: Step): void {
    for (const node of site.cluster.nodes) {
      const reading = node.daemon?.running ? parseReading(node.try("metrics").stdout) : null
      if (reading === null) continue
      const before = this.#last.get(node.daemon!) ?? { longestMs: 0, stalls: 0 }
      this.#last.set(node.daemon!, reading)
      this.#stalls += reading.stalls - before.stalls
      if (reading.longestMs > before.longestMs) this.#peaks.push({ ms: reading.longestMs, host: node.name, step })
    }
  }

  describe(): string {
    const peaks = this.#peaks.toSorted((a, b) => b.ms - a.ms).slice(0, STEPS_SHOWN)
    if (peaks.length === 0) return "event loop: no daemon has reported its delay"
    const lines = peaks.map(({ ms, host, step }) => `  ${ms.toFixed(1)} ms on ${host}, at ${step.line}`)
    const summary = `event loop: longest delay ${peaks[0]!.ms.toFixed(1)} ms, ${this.#stalls} over 10 ms`
    return [summary, ...lines].join("\n")
  }
}

function parseReading(metrics: string): Reading | null {
  const read = (name: string) => new RegExp(`^ovl_event_loop_${name} (\\S+)$`, "m").exec(metrics)?.[1]
  const seconds = read("delay_max_seconds")
  const stalls = read("stalls_total")
  return seconds && stalls ? { longestMs: Number(seconds) * 1_000, stalls: Number(stalls) } : null
}
