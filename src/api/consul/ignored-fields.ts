/**
 * Reports the fields of a request that had no effect. Consul refuses unknown fields, but releases of ovl accepted them.
 */
import { dropOldest } from "../../base/drop-oldest.ts"
import type { Log } from "../../base/log.ts"

const HEADER = "X-Ovl-Ignored-Fields"
const NAMES_MAX = 16
const NAME_MAX_CHARS = 64
/**
 * The most lists of ignored fields that are remembered as logged. Clients repeat their registrations, so each list is
 * logged only once.
 */
const LOGGED_LISTS_MAX = 256

export function withIgnoredFields(response: Response, names: readonly string[]): Response {
  const encode = (name: string) => encodeURIComponent(name.slice(0, NAME_MAX_CHARS).toWellFormed())
  const shown = [...new Set(names)].slice(0, NAMES_MAX).map(encode)
  if (shown.length > 0) response.headers.set(HEADER, shown.join(", "))
  return response
}

/** Logs the ignored fields of requests, because many clients do not show the response's headers. */
export class IgnoredFieldsLog {
  readonly #logged = new Set<string>()

  note(response: Response, path: string, log: Log): void {
    const fields = response.headers.get(HEADER)
    if (fields === null || this.#logged.has(fields)) return
    dropOldest(this.#logged.add(fields), LOGGED_LISTS_MAX)
    log.warn("fields of a request to Consul's API were ignored", { path, fields })
  }
}
