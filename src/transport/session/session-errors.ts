/** Errors of sessions: their encoding in frames, and constructors that several files share. */
import { type ErrorKind, isErrorKind } from "../../base/error-kind.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import { type Recovery, type RecoveryHistory, recoveryHistorySchema } from "../../model/store/recovery.ts"

/** Length of code, message and hint in an error sent to another node; longer texts are truncated. */
const PEER_ERROR_MAX_CHARS = 4_096

interface WireError {
  code: string
  message: string
  kind: ErrorKind
  hint: string
  history?: RecoveryHistory
}

/** The error that refuses a node with another recovery history. `history` is the refusing node's history. */
export class HistoryRefusal extends OvlError<"wrong_recovery_epoch"> {
  constructor(
    message: string,
    hint: string,
    readonly history: RecoveryHistory,
  ) {
    super("wrong_recovery_epoch", message, { hint })
  }
}

/** The fields of an error that are sent to the peer; the cause is not. */
export function encodeError(error: OvlError): WireError {
  const short = (text: string) => text.slice(0, PEER_ERROR_MAX_CHARS)
  const fields = { code: short(error.code), message: short(error.message), kind: error.kind, hint: short(error.hint) }
  return error instanceof HistoryRefusal ? { ...fields, history: error.history } : fields
}

/** Decodes the error that the peer sent. An error kind that this version does not know becomes `failed`. */
export function decodeError(value: unknown): OvlError {
  const received = (typeof value === "object" && value !== null ? value : {}) as Partial<
    Record<keyof WireError, unknown>
  >
  const text = (field: unknown, fallback: string) => (typeof field === "string" ? field : fallback)
  const error = OvlError.received({
    code: text(received.code, "internal"),
    message: text(received.message, "the other node failed without a message"),
    kind: isErrorKind(received.kind) ? received.kind : "failed",
    hint: text(received.hint, ""),
  })
  if (error.code !== "wrong_recovery_epoch") return error
  const history = recoveryHistorySchema.safeParse(received.history).data
  return history ? new HistoryRefusal(error.message, error.hint, history) : error
}

/**
 * Returns the error of a server that a recovery has superseded. Its kind is unavailable, so that a client tries the
 * other servers.
 */
export function serverSuperseded({ name, address }: Recovery): OvlError {
  const message = `a former server has stopped serving: the cluster was recovered on ${name} (${address})`
  return new OvlError("server_superseded", message, { hint: `check that ${name} runs and that this node reaches it` })
}

export function peerClosed(address: string, why = "the connection was closed"): OvlError {
  return new OvlError("peer_closed", `connection to ${address}: ${why}`, {
    hint: "check that the daemon there is running",
  })
}

export function serverStarting(): OvlError {
  return new OvlError("server_starting", "this server is still starting", {
    hint: "try another server, or again in a moment",
  })
}

export function peerBusy(why: string): OvlError {
  return new OvlError("peer_busy", `connection between nodes: ${why}`, { hint: "try again later" })
}

export function answerDropped(cause: unknown): OvlError {
  const message = `the request may have been carried out, but its answer was not sent: ${messageOf(cause)}`
  return new OvlError("outcome_unknown", message, {
    hint: "repeat a request that only reads; before you repeat a change, check whether it was made",
    cause,
  })
}

export function protocolViolation(why: string): OvlError {
  return new OvlError("protocol_violation", `connection between nodes: ${why}`, {
    hint: "check that all nodes run compatible versions of ovl",
  })
}
