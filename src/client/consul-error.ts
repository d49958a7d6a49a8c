/** Translates errors of the Consul API, a status and a line of text, to ovl's codes. */
import type { ErrorCode } from "../base/codes/codes.ts"
import type { ErrorKind } from "../base/error-kind.ts"
import { OvlError } from "../base/errors.ts"
import { KEY_QUOTA, withoutSubject } from "../base/matched-texts.ts"

interface Meaning {
  status: number
  /** Without a pattern, the meaning applies if the daemon sends its error code in a header. */
  matches?: RegExp
  code: ErrorCode
  kind: ErrorKind
  hint?: string
}

/**
 * The translations of errors; the first match applies. Consul's API answers 500 even for the caller's mistakes and for
 * temporary conditions.
 */
const MEANINGS: readonly Meaning[] = [
  {
    status: 403,
    matches: /read-only/,
    code: "key_protected",
    kind: "forbidden",
    hint: "they follow the networks: `ovl network rm` deletes them only with the network itself, its rules and its routes",
  },
  { status: 403, matches: /^/, code: "permission_denied", kind: "forbidden" },
  {
    status: 404,
    matches: /^/,
    code: "path_unknown",
    kind: "not_found",
    hint: "check that the daemon has this version",
  },
  { status: 409, matches: /read-only/, code: "key_protected", kind: "forbidden" },
  {
    status: 409,
    matches: new RegExp(KEY_QUOTA),
    code: "quota_exceeded",
    kind: "conflict",
    hint: "delete some, or have an administrator raise it with `ovl tenant update`",
  },
  { status: 409, matches: /^/, code: "conflict", kind: "conflict" },
  { status: 413, matches: /^/, code: "value_too_large", kind: "too_large" },
  { status: 422, matches: /snapshot/, code: "snapshot_invalid", kind: "invalid", hint: "nothing was changed" },
  {
    status: 500,
    code: "outcome_unknown",
    kind: "unavailable",
    hint: "check whether it was done before you try again",
  },
  {
    status: 500,
    code: "store_replaced",
    kind: "unavailable",
    hint: "`ovl status` on the server says what to do",
  },
  {
    status: 500,
    matches: /no cluster leader|no server|no leader|try again|busy/i,
    code: "no_leader",
    kind: "unavailable",
    hint: "`ovl status` shows the problem",
  },
  { status: 500, matches: /invalid session/, code: "session_not_found", kind: "not_found", hint: "it may have ended" },
  { status: 500, matches: /missing session|ParseUint/, code: "request_refused", kind: "usage" },
  { status: 501, matches: /^/, code: "not_available", kind: "failed" },
]

interface ConsulFailure {
  status: number
  /** The value of the header `ERROR_CODE_HEADER`, or null if the answer lacks it. */
  code: string | null
  text: string
}

function applies(meaning: Meaning, { status, code, text }: ConsulFailure): boolean {
  if (meaning.status !== status) return false
  return meaning.matches?.test(text) ?? meaning.code === code
}

/**
 * Builds the error for a failed request to Consul's API. `what` is the beginning of the message, such as
 * `cannot write config/a`.
 */
export function consulError(what: string, failure: ConsulFailure): OvlError {
  const { status, text } = failure
  const line = withoutSubject(text.split("\n", 1)[0]!)
  const meaning = MEANINGS.find((each) => applies(each, failure))
  if (meaning)
    return new OvlError(meaning.code, `${what}: ${line || status}`, { kind: meaning.kind, hint: meaning.hint })
  const code = status >= 400 && status < 500 ? "request_refused" : "kv_failed"
  return new OvlError(code, `${what}: ${line || `the daemon answered ${status}`}`)
}
