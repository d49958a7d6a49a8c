/** Four digits at least, so that a short name such as `db` does not select another record by its id. */
const ID_PREFIX = /^[0-9a-f]{4,64}$/

/** Undefined unless exactly one id begins with `prefix`. */
export function findByIdPrefix<T extends { id: string }>(records: Iterable<T>, prefix: string): T | undefined {
  if (!ID_PREFIX.test(prefix)) return undefined
  const matches = [...records].filter(({ id }) => id.startsWith(prefix))
  return matches.length === 1 ? matches[0] : undefined
}
