/** Explains the usual mistakes in a line of YAML, for which the parser has only the terms of its grammar. */
import { Document, isCollection, parseDocument } from "yaml"
import { variableMistake } from "./variables.ts"

/** A longer line gets no advice, because advice repeats the line. */
export const ADVICE_MAX_CHARS = 200
/** Matches an entry of a list, or a key whose value is free text: a command, a description or a variable. */
const FREE_TEXT = /^(- |(?:command|exec|ready|description|[A-Z][A-Z\d_]*): )\s*(.+?)(?:\s+#[^"']*)?$/
/** Matches the start of a list, mapping or quoted text that is malformed, which quotes around it would not mend. */
const MALFORMED_VALUE = /^(?:\{|\[(?!.*\]\s*[&|;])|"[^"]*$|'[^']*$)/

/** Formats a value as YAML on one line. */
export function yamlText(value: unknown): string {
  const document = new Document(value)
  if (isCollection(document.contents)) document.contents.flow = true
  return document.toString({ lineWidth: 0, flowCollectionPadding: false, blockQuote: false }).trim()
}

export function quoted(text: string): string {
  return `'${text.replaceAll("'", "''")}'`
}

/** Returns the advice for `key:value` and `key = value`, or null for any other text. */
export function separatorAdvice(text: string): string | null {
  const [, key, value] = /^([A-Za-z_][\w.-]*)(?::(?=[^\s:])|\s*=\s*)(\S.*)$/.exec(text) ?? []
  return key ? `a colon and a space follow a key: write \`${key}: ${value}\`` : null
}

/** Returns the cause of a syntax error in this line with its remedy, or null if the cause is none of the usual ones. */
export function syntaxAdvice(sourceLine: string): string | null {
  const line = sourceLine.trim()
  if (line.length > ADVICE_MAX_CHARS) return null
  if (/^(\/[/*]|;)/.test(line)) return "a comment begins with #"
  if (/(^|[:-] )\{[{%]/.test(line)) return "the file is a template: render it first"
  const separator = separatorAdvice(line)
  if (separator) return separator
  if (/\b(from|to|select): \*\s*([,}]|$)/.test(line)) return "the selector for everything is any"
  const { errors } = parseDocument(line)
  if (errors.length === 0) return null
  const [, start, value = ""] = FREE_TEXT.exec(line) ?? []
  if (start && !MALFORMED_VALUE.test(value))
    return `the value needs single quotes: write \`${start}${quoted(value.replace(/^"([^"]*)"$/, "$1"))}\``
  if (errors[0]!.code === "BAD_DQ_ESCAPE") return "a text with a backslash needs single quotes"
  return line.includes("${") ? variableMistake(line) : null
}
