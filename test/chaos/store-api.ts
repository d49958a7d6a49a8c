/** Requests to a store and their outcomes, and how the API of a particular store encodes them. */
import type { KvAnswer, KvCall } from "../linearize/kv.ts"
import type { HttpResponse, HttpRequest } from "../support/http-connection.ts"

export type Consistency = "default" | "consistent" | "stale"

/**
 * How a request is sent: as a plain operation, in a transaction (whose answer has the revision), or as a transaction on two
 * keys, which must always be equal and count as one.
 */
export type Form = "plain" | "transaction" | "pair"

export interface StoreRequest {
  call: KvCall
  form: Form
  /** Of a get; `stale` in the plain form only. */
  consistency: Consistency
}

export type Outcome =
  | { type: "ok"; answer: KvAnswer; index: number }
  /** The operation did not happen. */
  | { type: "fail"; note: string }
  /** Unknown outcome: it may have happened, or still happen. */
  | { type: "info"; note: string }

export interface StoreApi {
  readonly name: string
  encode(request: StoreRequest): HttpRequest
  /** `index` of the outcome is the revision of the state that answered, or 0. */
  decode(request: StoreRequest, answer: HttpResponse): Outcome
}

/** The two keys of a pair. */
export function pairOf(key: string): [string, string] {
  return [`${key}/left`, `${key}/right`]
}

/** Outcome of an unexpected status: unknown for a write. */
export function unexpected(request: StoreRequest, answer: HttpResponse): Outcome {
  const note = `status ${answer.status}: ${answer.body.slice(0, 200)}`
  return request.call.op === "get" ? { type: "fail", note } : { type: "info", note }
}
