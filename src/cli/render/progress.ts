/**
 * Progress of long commands on stderr. On a terminal, a line per step with a mark at its end; nothing in a pipe, with
 * `--quiet` or with `--json`. `--verbose` prints plain lines in a pipe too.
 */
import type { Settings } from "../context.ts"
import type { Io } from "../io/io.ts"
import type { Style } from "./style.ts"
import { escapeControls } from "./text.ts"

export interface Progress {
  /** Marks the current step as done and begins this one. */
  step(text: string): void
  /** Removes the line of the current step, so that other output can take its place. */
  clear(): void
  /** Waits for the work, then marks the last step as done, or as failed if the work rejects. */
  track<T>(work: Promise<T>): Promise<T>
}

const SILENT: Progress = { step: () => {}, clear: () => {}, track: (work) => work }

export function progressOf(context: { settings: Settings; io: Io; errorStyle: Style }): Progress {
  const { settings, io, errorStyle } = context
  if (settings.quiet || settings.json) return SILENT
  if (io.stderrIsTerminal) return new LiveProgress(io, errorStyle)
  return settings.verbose ? { ...SILENT, step: (text) => io.stderr(`${escapeControls(text)}\n`) } : SILENT
}

/** A wait that is shorter than this is not reported as a step. */
const SILENT_MS = 1_000

type ProgressContext = Parameters<typeof progressOf>[0] & { sleep(ms: number): Promise<void> }

/** Waits for work that is usually quick, and reports it as a step only if it takes longer than a second. */
export async function withProgress<T>(context: ProgressContext, work: Promise<T>, what: string): Promise<T> {
  const progress = progressOf(context)
  if (progress === SILENT) return work
  const ended = () => true
  const isQuick = await Promise.race([work.then(ended, ended), context.sleep(SILENT_MS)])
  if (isQuick !== true) progress.step(what)
  return progress.track(work)
}

class LiveProgress implements Progress {
  readonly #io: Io
  readonly #style: Style
  #present: string | null = null

  constructor(io: Io, style: Style) {
    this.#io = io
    this.#style = style
  }

  readonly step = (text: string): void => {
    this.#finish(this.#style.good("ok"))
    this.#present = escapeControls(text)
    this.#io.stderr(`${this.#style.dim("..")} ${this.#present}`)
  }

  clear(): void {
    if (this.#present !== null) this.#io.stderr(`\r${" ".repeat(`.. ${this.#present}`.length)}\r`)
    this.#present = null
  }

  async track<T>(work: Promise<T>): Promise<T> {
    try {
      const result = await work
      this.#finish(this.#style.good("ok"))
      return result
    } catch (error) {
      this.#finish(this.#style.bad("no"))
      throw error
    }
  }

  /** Rewrites the current line with its mark. */
  #finish(mark: string): void {
    if (this.#present !== null) this.#io.stderr(`\r${mark} ${this.#present}\n`)
    this.#present = null
  }
}
