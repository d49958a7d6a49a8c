/** Writes YAML in which every string is the same string for other readers too, such as PyYAML, Ansible and Ruby. */
import { Document, visit } from "yaml"
import { TERMINAL_CONTROLS, unicodeEscape } from "../../base/terminal-controls.ts"

/** The characters that stand only as escapes: those of a terminal, and those that YAML does not allow in a text. */
const ESCAPED = new RegExp(`${TERMINAL_CONTROLS.source}|[\ufeff\ufffe\uffff]`, "gu")

/** The strings that need quotes although the library's schema of YAML 1.1, which has `2222:22` and `no`, lacks them. */
const MISREAD = [
  ESCAPED,
  // PyYAML reads these two as the keys for a merge and for a default value.
  /^(<<|=)$/,
  // PyYAML ends a string in brackets at a question mark, and Ruby reads a symbol after a colon.
  /\?|^:/,
  // Ruby reads these words in any case, and numbers with commas.
  /^(yes|no|true|false|on|off|null|[-+]?\.(inf|nan)|[-+]?\d[\d_]*,[\d_,.]*)$/i,
  // The readers differ in the forms of a time that they accept.
  /^\d{4}-\d\d?-\d\d?[Tt ]/,
]

export function yamlDocument(value: unknown): Document {
  return new Document(value, { aliasDuplicateObjects: false, compat: "yaml-1.1" })
}

/** Formats a document of `yamlDocument`, with each string on one line. */
export function yamlText(document: Document): string {
  visit(document, {
    Scalar(_, scalar) {
      const { value } = scalar
      if (typeof value === "string" && MISREAD.some((form) => value.search(form) >= 0)) scalar.type = "QUOTE_DOUBLE"
    },
  })
  const text = document.toString({ lineWidth: 0, flowCollectionPadding: false, doubleQuotedAsJSON: true })
  // The library leaves some of these characters as they are. Each is between double quotes by now.
  return text.replace(/[^\n]+/g, (line) => line.replace(ESCAPED, unicodeEscape))
}
