/** Checks the token of a first join, for `join` and `install join`. */
import { isPresharedToken } from "../../model/nodes/tokens.ts"
import { type PresharedToken, parsePresharedToken, requireUnexpired } from "../../transport/tls/preshared-token.ts"
import { usageError } from "../usage-error.ts"

/**
 * Returns the parsed token if it is preshared, and null for another one.
 * Errors: token_malformed, token_expired, option_value_invalid.
 */
export function presharedTokenOf(text: string, founder: string | undefined, nowMs: number): PresharedToken | null {
  if (isPresharedToken(text)) {
    const token = parsePresharedToken(text)
    requireUnexpired(token, nowMs)
    return token
  }
  if (founder === undefined) return null
  throw usageError(
    "option_value_invalid",
    "--founder: the token is not a preshared one, which has the form ovl3.EXPIRY.SECRET",
    "`ovl token generate` prints one for a new cluster; with a token of `ovl token create`, leave --founder out",
  )
}
