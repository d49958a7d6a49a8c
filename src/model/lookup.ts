/** Finding records by what a user types. */
import { OvlError } from "../base/errors.ts"
import { nameHint } from "../base/nearest.ts"

const NOT_FOUND_CODES = [
  "network_not_found",
  "endpoint_not_found",
  "node_not_found",
  "service_not_found",
  "rule_not_found",
  "route_not_found",
  "name_not_found",
  "tenant_not_found",
] as const

/**
 * Returns the error for a record that was not found. `known` are the names to suggest from. A kind without a code of
 * its own gets `record_not_found`.
 */
export function notFound(kind: string, reference: string, known: Iterable<string> = []): OvlError {
  const code = NOT_FOUND_CODES.find((each) => each === `${kind}_not_found`) ?? "record_not_found"
  const hint = nameHint(reference, known, `ovl ${kind} ls`)
  return new OvlError(code, `${kind} ${reference}: not found`, { hint })
}

/** True for the errors of `notFound`, and for a capture's target, which may be of several kinds. */
export function isRecordNotFound({ code }: OvlError): boolean {
  return [...NOT_FOUND_CODES, "record_not_found", "capture_target_unknown"].includes(code)
}

/**
 * Matches an id prefix. It needs at least four hex digits, so that a short name such as `db` does not select another
 * record by its id.
 */
const ID_PREFIX = /^[0-9a-f]{4,64}$/

/** Returns the record whose id begins with `prefix`, or undefined unless there is exactly one. */
export function findByIdPrefix<T extends { id: string }>(records: Iterable<T>, prefix: string): T | undefined {
  if (!ID_PREFIX.test(prefix)) return undefined
  const matches = [...records].filter(({ id }) => id.startsWith(prefix))
  return matches.length === 1 ? matches[0] : undefined
}
