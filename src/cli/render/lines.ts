/** Wraps text for help and other pages. */

/** Width of help pages, independent of the terminal. */
export const PAGE_COLUMNS = 80

/** Lines of at most `width` characters including `indent`, which is added to all but the first. Never splits a word. */
export function wrap(text: string, width: number, indent = 0): string {
  const available = Math.max(1, width - indent)
  const lines: string[] = []
  let line = ""
  for (const word of text.split(" ")) {
    if (line !== "" && line.length + 1 + word.length > available) {
      lines.push(line)
      line = word
    } else line = line === "" ? word : `${line} ${word}`
  }
  return [...lines, line].join(`\n${" ".repeat(indent)}`)
}
