/**
 * Hides tokens in text that is logged. A user may type one in place of any name, so they are recognised by their form:
 * that of `transport/tls/join-token.ts`, or its last part alone, which is 32 random characters of base64url.
 */
const SECRET_CHARS = 32
const TOKEN = /ovl[12]\.[\w-]{43}\.([0-9a-f]{12})\.[\w-]+/gi
/** A percent-encoded character ends a word. A WireGuard key, which is public where ovl shows one, is not a secret. */
const WORD = /%[0-9A-Fa-f]{2}|(?<![\w+/])[A-Za-z0-9+/]{43}=|([\w-]{32,})/g
/** An upper-case letter that does not begin a word, as it does in `BackendServer`. */
const STRAY_CAPITAL = /[A-Z](?![a-z]{3})/g
/** In a longer word: a secret has 12 on average, a name such as `MyWebServer...` only a few. */
const STRAY_CAPITALS_MIN = 4
/** A part of a name such as `MyApp_production_backend_network`. A secret has far fewer characters in such parts. */
const PLAIN_PART = /^[A-Z]?[a-z]{3,}(?:[A-Z]?\d+)?$/
const PLAIN_CHARS_MIN = 16

/** A token becomes `[token:ID]`, and a secret `[secret]`. So does a name of that length that looks as random. */
export function withoutSecrets(text: string): string {
  if (text.length < SECRET_CHARS) return text
  const shown = (match: string, word?: string) => (word !== undefined && looksRandom(word) ? "[secret]" : match)
  return withoutTokens(text).replace(WORD, shown)
}

/** Hides only whole tokens, so it changes no valid name. */
export function withoutTokens(text: string): string {
  return text.replace(TOKEN, "[token:$1]")
}

export function fieldsWithoutSecrets<Fields extends object>(fields: Fields): Fields {
  const shown = (value: unknown) => (typeof value === "string" ? withoutSecrets(value) : value)
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, shown(value)])) as Fields
}

function looksRandom(word: string): boolean {
  // Not the capitals of `PROD-EU-backend`.
  const withLowerCase = word.split(/[-_]/).filter((part) => /[a-z]/.test(part))
  const strayCapitals = withLowerCase.join().match(STRAY_CAPITAL)?.length ?? 0
  const plainChars = withLowerCase.filter((part) => PLAIN_PART.test(part)).join("").length
  const mayBeAlone = word.length === SECRET_CHARS && plainChars < PLAIN_CHARS_MIN
  return strayCapitals >= (mayBeAlone ? 1 : STRAY_CAPITALS_MIN)
}
