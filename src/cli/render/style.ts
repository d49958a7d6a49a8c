/** Colours for terminals, unless disabled by NO_COLOR (https://no-color.org) or --no-color. */
import { escapeLines } from "./text.ts"

export interface Style {
  bold(text: string): string
  dim(text: string): string
  good(text: string): string
  bad(text: string): string
  warn(text: string): string
  /** Escapes the control characters of a text for a terminal, except the codes that this style has produced. */
  escape(text: string): string
}

/** Matches what may be a code of a style. The group makes `split` keep it. */
const STYLE_CODE = /(\p{Cc}\[\d\d?m)/u

/**
 * A non-empty NO_COLOR and `TERM=dumb` disable colours. The escape codes are hard-coded (ECMA-48, SGR): packages for them load
 * Bun's `tty` module, which takes a third of the time of a short command.
 */
export function styleFor(isTerminal: boolean, noColor: boolean, env: Record<string, string | undefined>): Style {
  const isPlain = noColor || !isTerminal || (env.NO_COLOR ?? "") !== "" || env.TERM === "dumb"
  const produced = new Set<string>()
  const style = (on: number, off: number) => (text: string) => {
    if (isPlain) return text
    const start = `\x1b[${on}m`
    const end = `\x1b[${off}m`
    produced.add(start).add(end)
    return start + text + end
  }
  const escapeOthers = (text: string) =>
    text
      .split(STYLE_CODE)
      .map((part) => (produced.has(part) ? part : escapeLines(part)))
      .join("")
  return {
    bold: style(1, 22),
    dim: style(2, 22),
    good: style(32, 39),
    bad: style(31, 39),
    warn: style(33, 39),
    escape: escapeOthers,
  }
}
