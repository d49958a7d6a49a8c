/**
 * Hides tokens in text that is logged. A user may type a token in place of any name, so tokens are recognised by their
 * form: the whole form of `transport/tls/join-token.ts`, or its secret alone, which is 32 random characters of
 * base64url.
 */
const SECRET_CHARS = 32
const TOKEN = /ovl[12]\.[\w-]{43}\.([0-9a-f]{12})\.[\w-]+/gi
/** Matches a token of `transport/tls/preshared-token.ts`, whose text does not contain its id. */
const PRESHARED_TOKEN = /ovl3\.\d{8}T\d{6}Z\.[\w-]+/gi
/**
 * Captures the words that are long enough to be a secret. A percent-encoded character ends a word. A WireGuard key is
 * matched but not captured, because ovl shows only public keys.
 */
const WORD = /%[0-9A-Fa-f]{2}|(?<![\w+/])[A-Za-z0-9+/]{43}=|([\w-]{32,})/g
/** An upper-case letter that does not begin a word, as it does in `BackendServer`. */
const STRAY_CAPITAL = /[A-Z](?![a-z]{3})/g
/**
 * A word longer than a secret counts as random from this many stray capitals on. A secret has 12 on average, and a name
 * such as `MyWebServer...` only a few.
 */
const STRAY_CAPITALS_MIN = 4
/**
 * Matches a plain word in a name such as `MyApp_production_backend_network`. A secret has far fewer characters in such
 * parts.
 */
const PLAIN_PART = /^[A-Z]?[a-z]{3,}(?:[A-Z]?\d+)?$/
const PLAIN_CHARS_MIN = 16

/**
 * Replaces each token by `[token:ID]`, and each secret by `[secret]`. A long name that looks random is replaced too.
 */
export function withoutSecrets(text: string): string {
  if (text.length < SECRET_CHARS) return text
  const shown = (match: string, word?: string) => (word !== undefined && looksRandom(word) ? "[secret]" : match)
  return withoutTokens(text).replace(WORD, shown)
}

/** Hides only whole tokens, so it changes no valid name. */
export function withoutTokens(text: string): string {
  return text.replace(TOKEN, "[token:$1]").replace(PRESHARED_TOKEN, "[token]")
}

export function replaceTokens(text: string, replacement: (token: string) => string): string {
  return text.replace(TOKEN, replacement).replace(PRESHARED_TOKEN, replacement)
}

export function fieldsWithoutSecrets<Fields extends object>(fields: Fields): Fields {
  const shown = (value: unknown) => (typeof value === "string" ? withoutSecrets(value) : value)
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, shown(value)])) as Fields
}

function looksRandom(word: string): boolean {
  // Parts without a lower-case letter are ignored, so that the capitals of `PROD-EU-backend` do not count.
  const withLowerCase = word.split(/[-_]/).filter((part) => /[a-z]/.test(part))
  const strayCapitals = withLowerCase.join().match(STRAY_CAPITAL)?.length ?? 0
  const plainChars = withLowerCase.filter((part) => PLAIN_PART.test(part)).join("").length
  const mayBeAlone = word.length === SECRET_CHARS && plainChars < PLAIN_CHARS_MIN
  return strayCapitals >= (mayBeAlone ? 1 : STRAY_CAPITALS_MIN)
}
