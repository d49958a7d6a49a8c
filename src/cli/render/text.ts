/** Text formatting that commands share: tables, aligned values, relative times, and escaped control characters. */
import { foreignByte } from "../../base/byte-text.ts"
import { plural } from "../../base/name-list.ts"
import { TERMINAL_CONTROLS, unicodeEscape } from "../../base/terminal-controls.ts"

/**
 * The cell of a row for each column's title, in the order of the columns. A cell without a value is shown as `-`. A
 * column that is `false` is left out.
 */
export type Columns<Row> = Readonly<Record<string, ((row: Row) => string | number | null | undefined) | false>>

const GAP = "   "

/** Aligned columns with a heading line, like docker's. */
export function table<Row>(columns: Columns<Row>, rows: readonly Row[]): string {
  const titles = Object.keys(columns).filter((title) => columns[title])
  const cells = Object.values(columns).filter((cell) => cell !== false)
  const lines = [titles, ...rows.map((row) => cells.map((cell) => escapeControls(String(cell(row) ?? "-"))))]
  const widths = titles.map((_, at) => Math.max(...lines.map((line) => Bun.stringWidth(line[at]!))))
  const padded = lines.map((line) => line.map((cell, at) => padCell(cell, widths[at]!)))
  return padded.map((line) => `${line.join(GAP).trimEnd()}\n`).join("")
}

/** Pads by a terminal's columns, of which a wide character takes two and a combining mark none. */
function padCell(text: string, width: number): string {
  return text + " ".repeat(width - Bun.stringWidth(text))
}

/** Formats `name   value` lines with the values aligned. */
export function alignedFacts(pairs: readonly (readonly [string, string])[]): string {
  const width = Math.max(...pairs.map(([name]) => Bun.stringWidth(name)))
  return pairs.map(([name, value]) => `${padCell(name, width)}${GAP}${value}\n`).join("")
}

/** Makes text from users safe for a terminal: control characters become escapes such as `\x1b`. */
export function escapeControls(text: string): string {
  return text.replace(TERMINAL_CONTROLS, (character) => SHORT_ESCAPES[character] ?? hexEscape(character))
}

/** Ends each line with a line feed. The lines may have users' text, whose own line breaks are escaped. */
export function linesText(lines: readonly string[]): string {
  return lines.map((line) => `${escapeControls(line)}\n`).join("")
}

const SHORT_ESCAPES: Record<string, string> = { "\n": "\\n", "\t": "\\t" }

/** Escapes control characters in a text of several lines, and keeps line ends and tabs. */
export function escapeLines(text: string): string {
  return text.replaceAll("\r\n", "\n").replace(/[^\n\t]+/g, escapeControls)
}

function hexEscape(character: string): string {
  const code = character.charCodeAt(0)
  const byte = foreignByte(character)
  if (byte !== null) return `\\${byte.slice(1)}`
  return code < 0x100 ? `\\x${code.toString(16).padStart(2, "0")}` : unicodeEscape(character)
}

const DOTS = "..."

/** Shortens the text to at most `width` characters, ending in `...` if shortened. */
export function truncate(text: string, width: number): string {
  const characters = [...text]
  return characters.length <= width ? text : `${characters.slice(0, Math.max(0, width - DOTS.length)).join("")}${DOTS}`
}

const STEPS = [
  ["second", 60],
  ["minute", 60],
  ["hour", 24],
  ["day", 365],
] as const

/** Formats a time as `3 minutes ago` or `in 23 hours`. Returns `time` unchanged if it is not a date. */
export function relativeTime(time: string, nowMs: number): string {
  const ms = nowMs - Date.parse(time)
  if (Number.isNaN(ms)) return time
  let count = Math.round(Math.abs(ms) / 1_000)
  let unit = "year"
  for (const [name, perNext] of STEPS) {
    if (count < perNext) {
      unit = name
      break
    }
    count = Math.round(count / perNext)
  }
  if (unit === "second" && count < 2) return "just now"
  const text = plural(count, unit)
  return ms >= 0 ? `${text} ago` : `in ${text}`
}

/** The first 12 digits, as docker shows identifiers. */
export function shortId(id: string): string {
  return id.slice(0, 12)
}

/** Width of help pages, independent of the terminal. */
export const PAGE_COLUMNS = 80

/**
 * Wraps the text into lines of at most `width` characters, including the `indent` of all lines but the first. Never
 * splits a word.
 */
export function wrap(text: string, width: number, indent = 0): string {
  const wrapped = Bun.wrapAnsi(text, Math.max(1, width - indent))
  return wrapped.replaceAll("\n", `\n${" ".repeat(indent)}`)
}
