/** Colours for terminals, unless disabled by NO_COLOR (https://no-color.org) or --no-color. */

export interface Style {
  bold(text: string): string
  dim(text: string): string
  good(text: string): string
  bad(text: string): string
  warn(text: string): string
}

/**
 * A non-empty NO_COLOR and `TERM=dumb` disable colours. The escape codes are hard-coded (ECMA-48, SGR): packages for them load
 * Bun's `tty` module, which takes a third of the time of a short command.
 */
export function styleFor(isTerminal: boolean, noColor: boolean, env: Record<string, string | undefined>): Style {
  const isPlain = noColor || !isTerminal || (env.NO_COLOR ?? "") !== "" || env.TERM === "dumb"
  const style = (on: number, off: number) => (text: string) => (isPlain ? text : `\x1b[${on}m${text}\x1b[${off}m`)
  return { bold: style(1, 22), dim: style(2, 22), good: style(32, 39), bad: style(31, 39), warn: style(33, 39) }
}
