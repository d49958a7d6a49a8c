/** Formats an error for stderr: two lines of text, or with `--json` one document. */
import { jsonText } from "../../base/terminal-controls.ts"
import { AssertionError } from "../../base/assert.ts"
import { asOvlError, type ErrorBody, type OvlError } from "../../base/errors.ts"
import { fieldsWithoutSecrets, withoutSecrets } from "../../base/secrets.ts"
import type { Style } from "./style.ts"
import { escapeControls, escapeLines } from "./text.ts"

/**
 * Formats an error as `ovl: <what failed>: <why>` and `hint: <what to do>`. With `verbose`, also the code and the
 * causes. Tokens are hidden: stderr may be a log.
 */
export function errorText(
  thrown: unknown,
  json: boolean,
  verbose: boolean,
  style: Style,
  adaptHint = (hint: string) => hint,
): string {
  const error = withBugHint(thrown)
  const hint = adaptHint(error.hint)
  if (json) return `${jsonText({ error: { ...errorJson(error).error, hint: withoutSecrets(hint) } })}\n`
  const lines = [`${style.bad("ovl:")} ${(error.hasLines ? escapeLines : escapeControls)(error.message)}`]
  if (hint !== "") lines.push(`${style.dim("hint:")} ${escapeControls(hint)}`)
  if (verbose) lines.push(`${style.dim("more:")} \`ovl explain ${error.code}\``)
  if (verbose)
    for (let at: unknown = error.cause; at instanceof Error; at = at.cause)
      lines.push(`cause: ${escapeLines(at.message)}`)
  if (verbose && error.code === "internal" && thrown instanceof Error) lines.push(escapeLines(thrown.stack ?? ""))
  return `${withoutSecrets(lines.join("\n"))}\n`
}

/**
 * Returns the error as JSON without secrets. Secrets are hidden before the texts are encoded, since the letter of an
 * escape such as `\n` would count as part of a secret.
 */
export function errorJson(error: OvlError): ErrorBody {
  return { error: fieldsWithoutSecrets(error.toJSON().error) }
}

/** Adds a hint to unexpected errors. */
function withBugHint(thrown: unknown): OvlError {
  const error = asOvlError(thrown, thrown instanceof AssertionError ? "assertion failed" : "internal error")
  if (error.code !== "internal" || error.hint !== "") return error
  return error.reworded({ hint: "this is a bug in ovl; -v shows details" })
}
