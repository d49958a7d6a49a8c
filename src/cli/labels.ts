/** Parses the values of `--label`. */
import { LABEL_MAX_CHARS, LABELS_MAX } from "../base/limits.ts"
import { splitPair } from "./option.ts"
import { usageError } from "./usage-error.ts"

/**
 * Parses `--label` values. Returns undefined if there are none. `what` names the labelled object in errors. Errors:
 * labels_invalid.
 */
export function labelsOf(what: string, pairs: readonly string[]): Record<string, string> | undefined {
  if (pairs.length === 0) return undefined
  const labels = Object.fromEntries(pairs.map(splitPair))
  const texts = Object.entries(labels).flat()
  if (Object.hasOwn(labels, "__proto__"))
    throw usageError("labels_invalid", `${what}: labels: __proto__ is reserved`, "use another key")
  const tooLong = texts.some((text) => text.length > LABEL_MAX_CHARS)
  if (!tooLong && texts.length / 2 <= LABELS_MAX) return labels
  const why = tooLong ? `a key or a value is longer than ${LABEL_MAX_CHARS} characters` : `at most ${LABELS_MAX} labels`
  throw usageError("labels_invalid", `${what}: labels: ${why}`, "use fewer or shorter labels")
}
