/** What an error means to the caller. The kind alone decides the HTTP status and the exit status. */
export type ErrorKind =
  "failed" | "usage" | "unauthorized" | "forbidden" | "not_found" | "conflict" | "too_large" | "invalid" | "unavailable"

interface Statuses {
  /** Status of the HTTP answer. */
  http: number
  /** Exit status of the command line. */
  exit: number
}

const STATUSES: Readonly<Record<ErrorKind, Statuses>> = {
  failed: { http: 500, exit: 1 },
  usage: { http: 400, exit: 2 },
  unauthorized: { http: 401, exit: 5 },
  forbidden: { http: 403, exit: 5 },
  not_found: { http: 404, exit: 3 },
  conflict: { http: 409, exit: 4 },
  too_large: { http: 413, exit: 2 },
  invalid: { http: 422, exit: 2 },
  unavailable: { http: 503, exit: 6 },
}

export function isErrorKind(value: unknown): value is ErrorKind {
  return typeof value === "string" && Object.hasOwn(STATUSES, value)
}

export function statusesOf(kind: ErrorKind): Statuses {
  return STATUSES[kind]
}

/** The kind that an HTTP status stands for; `failed` for a status that no kind has. */
export function kindOfHttpStatus(status: number): ErrorKind {
  return (Object.keys(STATUSES) as ErrorKind[]).find((kind) => STATUSES[kind].http === status) ?? "failed"
}
