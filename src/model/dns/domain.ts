/** The syntax of domain names, for records, zones and `dns:` selectors. */
import { foldName } from "../name-rule.ts"

export const WILDCARD = "*."
/** The longest domain name as text, and its longest label (RFC 1035 2.3.4). */
const NAME_MAX_CHARS = 253
const LABEL_MAX_CHARS = 63

/** Returns a name or a wildcard as clients ask for it: in lower case, in Punycode, and without a final dot. */
export function canonicalDomain(text: string): string {
  const wildcard = text.startsWith(WILDCARD) ? WILDCARD : ""
  return wildcard + toAscii(foldName(withoutWildcard(text))).replace(/\.$/, "")
}

export function withoutWildcard(name: string): string {
  return name.startsWith(WILDCARD) ? name.slice(WILDCARD.length) : name
}

/** Returns the domains above a name, the longest first. */
export function parentDomains(name: string): string[] {
  return Array.from(name.matchAll(/\./g), ({ index }) => name.slice(index + 1))
}

/** Converts an international name as browsers do (UTS 46). A name that cannot be converted is returned as it is. */
function toAscii(name: string): string {
  const isInternational = /\P{ASCII}/u.test(name) && /^[\w.\P{ASCII}-]+$/u.test(name)
  return isInternational ? (URL.parse(`http://${name}`)?.hostname ?? name) : name
}

export function whyNotDomain(name: string): string | null {
  const labels = name.split(".")
  if (name === "") return "the name is missing"
  if (name.includes("*")) return "only the whole first label can be a wildcard"
  if (!/^[\w.-]+$/.test(name)) return "a name has only letters, digits, hyphens, underscores and dots"
  if (labels.includes("")) return "the name has an empty label"
  if (name.length > NAME_MAX_CHARS) return `the name is longer than ${NAME_MAX_CHARS} characters`
  if (labels.some(({ length }) => length > LABEL_MAX_CHARS))
    return `a label is longer than ${LABEL_MAX_CHARS} characters`
  return /^[\d.]+$/.test(name) ? "an address is not a name" : null
}
