/** The selectors `dns:NAME` and `dns:*.SUFFIX`, which name destinations of egress. */
import { OvlError } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { bareIp, parseIp } from "../addresses/ip.ts"
import { foldName } from "../name-rule.ts"
import { DNS_PREFIX } from "../services/selector.ts"
import { canonicalDomain, parentDomains, WILDCARD, whyNotDomain, withoutWildcard } from "../dns/domain.ts"

const USUAL_FORMS = "write dns:NAME or dns:*.SUFFIX, such as dns:api.example.com"
/** Matches a host with any of the other parts of a URL around it. */
const URL_PATTERN = /^(?:(?<scheme>[a-z][a-z\d+]*):\/\/)?(?:[^/@]*@)?(?<host>[^/:?#@]+)(?::(?<port>\d+))?(?:[/?#].*)?$/
/** Matches a URL, and a domain name or an IPv4 address with a port. */
const URL_OR_PORT_PATTERN = /^(?!label:)\w+:\/\/|^[\w-]+(\.[\w-]+)+:\d+$/
const PORTS_OF_SCHEMES = new Map([
  ["http", "80"],
  ["https", "443"],
  ["ssh", "22"],
])

/**
 * Returns the stored form of a selector that begins with `dns:`: in lower case, without a final dot, and with
 * international labels in Punycode, as clients ask for them. Errors: selector_invalid (usage).
 */
export function canonicalDnsSelector(text: string): string {
  const written = foldName(text.slice(DNS_PREFIX.length))
  if (parseIp(bareIp(written))) throw invalid(text, "an address is not a name", `write ${written} without dns:`)
  if (/^\*+\.?$/.test(written)) throw invalid(text, "a wildcard needs a suffix", "net:outside allows every public name")
  refuseUrl(text, written.startsWith("//") ? DNS_PREFIX + written : written)
  const name = canonicalDomain(written)
  const why = name.includes(",") ? "a rule has one name" : whyNotDomain(withoutWildcard(name))
  if (why) throw invalid(text, why, USUAL_FORMS)
  return DNS_PREFIX + name
}

/** Refuses a URL, a host with a port and a wildcard that lack `dns:`. Errors: selector_invalid (usage). */
export function refuseBareDomain(text: string): void {
  if (URL_OR_PORT_PATTERN.test(text)) refuseUrl(text, foldName(text))
  if (text.startsWith(WILDCARD))
    throw invalid(text, "a domain needs dns:", `write --to ${shellWord(DNS_PREFIX + text)}`)
}

/**
 * Refuses a selector whose `destination` is a URL or a domain name with a port, and says how to write it.
 * Errors: selector_invalid (usage).
 */
function refuseUrl(text: string, destination: string): void {
  const { scheme = "", host, port = PORTS_OF_SCHEMES.get(scheme) } = URL_PATTERN.exec(destination)?.groups ?? {}
  if (host === undefined || host === destination) return
  const selector = shellWord(parseIp(host) ? host : DNS_PREFIX + host)
  const correction = `write --to ${selector}${port ? ` --port ${port}` : ""}`
  throw invalid(text.replace(/[^/]*@/, ""), "a rule names a host, without scheme, port or path", correction)
}

/** Returns the name of the one host that a `dns:` selector stands for. Errors: selector_invalid (usage). */
export function hostNameOf(text: string): string {
  const name = canonicalDnsSelector(text).slice(DNS_PREFIX.length)
  if (name.startsWith(WILDCARD)) throw invalid(text, "a wildcard has no address", "write one name below its suffix")
  return name
}

/** Returns the selector that allows exactly this name, or null if no rule can have the name. */
export function selectorOfName(name: string): string | null {
  const plain = plainName(name)
  return whyNotDomain(plain) ? null : DNS_PREFIX + plain
}

/** Returns every selector that matches the name: the exact one, then the wildcards from the longest suffix on. */
export function selectorsMatching(name: string): string[] {
  const plain = plainName(name)
  const suffixes = parentDomains(plain).map((each) => WILDCARD + each)
  return [plain, ...suffixes].map((each) => DNS_PREFIX + each)
}

function plainName(name: string): string {
  return foldName(name).replace(/\.$/, "")
}

function invalid(text: string, why: string, correction: string): OvlError {
  return new OvlError("selector_invalid", `selector ${JSON.stringify(text.slice(0, 100))}: ${why}`, {
    hint: { correction },
  })
}
