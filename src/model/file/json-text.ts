/** Reads JSON as editors accept it, with comments and trailing commas. */
// The package's main file loads its parts at run time, which the bundler cannot follow.
import { type JSONVisitor, printParseErrorCode, visit } from "jsonc-parser/lib/esm/main.js"
import type { TextPlace } from "../../base/excerpt.ts"

export type JsonMistake = TextPlace & { why: string }

const JSON_START = /^\s*(?:[{[]|\/[/*])/

/**
 * Returns the text with spaces in place of its comments and trailing commas, so that every position stays. Returns the
 * first syntax error if the text is not JSON.
 */
export function strictJson(text: string): string | JsonMistake {
  const skipped: { start: number; end: number }[] = []
  let mistake: JsonMistake | undefined
  let comma: number | null = null
  const onValue = () => {
    comma = null
  }
  const onEnd = () => {
    if (comma !== null) skipped.push({ start: comma, end: comma + 1 })
    comma = null
  }
  const visitor: JSONVisitor = {
    onComment: (start, length) => skipped.push({ start, end: start + length }),
    onSeparator: (separator, start) => {
      comma = separator === "," ? start : null
    },
    onLiteralValue: onValue,
    onObjectBegin: onValue,
    onArrayBegin: onValue,
    onObjectEnd: onEnd,
    onArrayEnd: onEnd,
    onError: (code, _start, length, line, column) => {
      const why = printParseErrorCode(code).replace(/\B[A-Z]/g, " $&")
      mistake ??= { line: line + 1, column: column + 1, length: Math.max(1, length), why: why.toLowerCase() }
    },
  }
  try {
    visit(text, visitor, { allowTrailingComma: true })
  } catch {
    // The parser is recursive, and overflows the stack for a deeply nested text.
    mistake ??= { line: 1, column: 1, length: 1, why: "nested too deeply" }
  }
  return mistake ?? blanked(text, skipped)
}

/** Prepares a text for a parser of YAML, which would read the comments of JSON as values. YAML is returned unchanged. */
export function withoutJsonComments(text: string): string {
  const json = JSON_START.test(text) ? strictJson(text) : text
  return typeof json === "string" ? json : text
}

/** Returns the first syntax error of a text that begins as a JSON object does, or null. */
export function jsonMistake(text: string): JsonMistake | null {
  const json = /^\s*(?:\/\/.*\n\s*)*\{\s*["/]/.test(text) ? strictJson(text) : text
  return typeof json === "string" ? null : { ...json, why: `invalid JSON: ${json.why}` }
}

function blanked(text: string, ranges: { start: number; end: number }[]): string {
  let result = ""
  for (const { start, end } of ranges.toSorted((a, b) => a.start - b.start))
    result += text.slice(result.length, start) + text.slice(start, end).replace(/[^\n]/g, " ")
  return result + text.slice(result.length)
}
