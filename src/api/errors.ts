/**
 * Errors as HTTP responses: JSON `{"error":{code,message,hint}}` for ovl's own routes, plain text for Consul's paths, which
 * Consul's clients search for known messages.
 */
import type { ZodError } from "zod"
import { AssertionError } from "../base/assert.ts"
import type { ErrorCode } from "../base/codes/codes.ts"
import { asOvlError, ERROR_CODE_HEADER, OvlError } from "../base/errors.ts"
import { UNKNOWN_FIELD } from "../base/matched-texts.ts"
import type { Log } from "../base/log.ts"
import { isUnanswered } from "../store/errors.ts"

export function errorAnswer(thrown: unknown, log: Log): Response {
  const error = asOvlError(thrown)
  reportInternal(error, log)
  return Response.json(error.toJSON(), { status: error.httpStatus })
}

/**
 * Turns an error into the plain-text response of Consul's paths. Consul uses 403 instead of 401, and 500 instead of
 * 503: its Go client retries after `Unexpected response code: 500` and gives up after a 503 (`IsRetryableError` in
 * api/lock.go).
 */
export function consulErrorAnswer(thrown: unknown, log: Log): Response {
  const error = asOvlError(thrown)
  reportInternal(error, log)
  const headers = { [ERROR_CODE_HEADER]: error.code }
  if (error.kind === "unauthorized")
    return consulText(403, `Permission denied: ${error.message}${error.hint ? `; hint: ${error.hint}` : ""}`, headers)
  if (error.kind === "unavailable")
    return consulText(500, NO_LEADER.has(error.code) ? "No cluster leader" : error.message, headers)
  // An `invalid` error is sent as 400, because Consul never returns 422.
  return consulText(error.kind === "invalid" ? 400 : error.httpStatus, error.message, headers)
}

/**
 * Errors that mean that nothing was changed because no leader could be reached: Consul's clients retry after the text
 * `No cluster leader`. When a server was lost during the request (`peer_closed`, `outcome_unknown`), the result is unknown
 * and the original message is sent.
 */
const NO_LEADER = new Set(["no_server", "not_leader", "no_leader", "leader_unreachable", "server_superseded"])

/**
 * Adds "it may have been done" to the error of a change if another node has not answered, and returns other errors
 * unchanged. The note is part of the message, because Consul's clients show nothing else. `code`, if given, replaces
 * the error's code.
 */
export function unansweredChange(thrown: unknown, code?: ErrorCode): unknown {
  if (!(thrown instanceof OvlError) || !isUnanswered(thrown)) return thrown
  const { kind, message } = thrown
  const hint = "check whether it was done before you try again"
  return OvlError.received({
    code: code ?? thrown.code,
    kind,
    message: `${message}; it may have been done`,
    hint,
    cause: thrown,
  })
}

/** An error in Consul's format: plain text without a line end. */
export function consulText(status: number, text: string, headers: Record<string, string> = {}): Response {
  return new Response(text, { status, headers: { ...headers, "Content-Type": "text/plain; charset=utf-8" } })
}

export function methodNotAllowed(method: string, path: string, allowed: string[]): Response {
  const error = {
    code: "method_not_allowed",
    message: `${method} ${path}: method not allowed`,
    hint: `allowed: ${allowed.join(", ")}`,
  }
  return Response.json({ error }, { status: 405, headers: { Allow: allowed.join(", ") } })
}

export function pathUnknown(method: string, path: string): OvlError {
  return new OvlError("path_unknown", `${method} ${path}: no such path`, { hint: "/openapi.json lists all paths" })
}

/** The first issue of a schema as one line that names the field: `request refused: subnets.0.subnet: expected string`. */
export function schemaError(
  error: ZodError,
  what: string,
  code: "request_invalid" | "query_invalid",
  kind: "usage" | "invalid",
): OvlError {
  const [first] = error.issues
  const field = first && first.path.length > 0 ? `${first.path.join(".")}: ` : ""
  const why = first ? whyInvalid(first) : "invalid"
  const more = error.issues.length > 1 ? ` (and ${error.issues.length - 1} more)` : ""
  return new OvlError(code, `${what} refused: ${field}${why}${more}`, { kind, hint: "/openapi.json has the schema" })
}

/** The message of an issue, without the terms of the schema library. */
function whyInvalid(issue: ZodError["issues"][number]): string {
  if (issue.code === "too_big" || issue.code === "too_small") {
    const [limit, bound] = issue.code === "too_big" ? [issue.maximum, "at most"] : [issue.minimum, "at least"]
    if (issue.origin === "array") return `${bound} ${limit} ${limit === 1 ? "entry" : "entries"}`
    if (issue.origin === "string") return `${bound} ${limit} ${limit === 1 ? "character" : "characters"}`
    return `must be ${bound} ${limit}`
  }
  return issue.message
    .replace(/^Invalid (input|option|string): /, "")
    .replace(/^expected .*, received undefined$/, "missing")
    .replace(/^Unrecognized key/, UNKNOWN_FIELD)
}

/** Logs internal errors with their stack. */
function reportInternal(error: OvlError, log: Log): void {
  if (error.code !== "internal") return
  const { cause } = error
  const stack = cause instanceof Error ? (cause.stack ?? cause.message) : String(cause)
  log.error(cause instanceof AssertionError ? "assertion failed in a request" : "request failed", { stack })
}
