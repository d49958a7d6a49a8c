/** Finds the members that `JSON.parse` drops: it keeps only the last one of a name. */

/** A string, or a character of JSON's structure. Numbers and literals lie between the matches. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]/g

interface Container {
  /** The text of each member's value, by name. */
  values: Map<string, string>
  /** The member that is being read, and the offset of its value. Null in an array, and before a member's colon. */
  member: { name: string; start: number } | null
}

/** The first name that an object has twice with different values, or null. `text` must be valid JSON. */
export function repeatedMember(text: string): string | null {
  const open: Container[] = []
  let previous = ""
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    const container = open.at(-1)
    if (token === "{" || token === "[") open.push({ values: new Map(), member: null })
    else if (token === ":") container!.member = { name: JSON.parse(previous) as string, start: index + 1 }
    else if (container?.member && (token === "," || token === "}")) {
      const { name, start } = container.member
      const value = text.slice(start, index).trim()
      if (container.values.getOrInsert(name, value) !== value) return name
      container.member = null
    }
    if (token === "}" || token === "]") open.pop()
    previous = token
  }
  return null
}
